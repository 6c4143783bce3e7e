//! JSON output, for scripts.

use anyhow::Context as _;
use orch_go_json::Layout;
use serde::Serialize;

/// Renders `value` as JSON, indented by four spaces and ending with a newline.
pub(crate) fn to_json(value: &impl Serialize) -> anyhow::Result<String> {
    let bytes = orch_go_json::to_vec(value, Layout::Indented).context("cannot write the result as JSON")?;
    String::from_utf8(bytes).context("cannot write the result as JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_by_four_spaces() {
        assert_eq!(to_json(&serde_json::json!({"a": [1]})).unwrap(), "{\n    \"a\": [\n        1\n    ]\n}\n");
    }
}
