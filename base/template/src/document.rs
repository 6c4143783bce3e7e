//! Templates that format a JSON document, as the flag `-t` of commands does.

use std::path::Path;

use crate::error::{Error, LineError};
use crate::execute::{Options, execute};
use crate::functions;
use crate::parse::parse;
use crate::value::{EvalError, Value};

const NAME: &str = "of the output";

/// Checks the syntax and the names of functions in a template for [`format_document`].
pub fn check_document_template(template: &str) -> Result<(), Error> {
    let parsed = parse(template, "", "", functions::document).map(drop);
    parsed.map_err(|error| error.in_template(Path::new(NAME)))
}

/// Renders `template` with `document` as its dot.
///
/// It has the functions of Go, and those of Sprig with or without their prefix.
pub fn format_document(template: &str, document: serde_json::Value) -> Result<Vec<u8>, Error> {
    let formatted = parse(template, "", "", functions::document).and_then(|parsed| {
        let dot = to_value(document).map_err(|EvalError(cause)| LineError::without_line(cause))?;
        // The JSON omits empty fields, which Go would print as their zero value.
        execute(&parsed, &dot, Options { nil_text: "", ..Options::default() }, None)
    });
    formatted.map_err(|error| error.in_template(Path::new(NAME)))
}

/// Unlike `parseJSON`, it keeps integers: they stand for typed fields, such as indexes and times.
fn to_value(document: serde_json::Value) -> Result<Value, EvalError> {
    Value::from_json(document, |number| number.as_i64().map(Value::Int))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn formatted(template: &str) -> Result<String, String> {
        let document = json!([{"ID": "web", "Time": 1_893_456_000_100_000_001_i64, "Tags": ["a", "b"]}]);
        format_document(template, document)
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn integers_stay_whole_and_functions_of_sprig_need_no_prefix() {
        let template = r#"{{range .}}{{upper .ID}} {{.Time}} {{join "," .Tags}} {{and true (len .Tags)}}{{end}}"#;
        assert_eq!(formatted(template).unwrap(), "WEB 1893456000100000001 a,b 2");
    }

    #[test]
    fn functions_of_tasks_are_not_defined() {
        assert_eq!(
            formatted(r#"{{file "a"}}"#).unwrap_err(),
            r#"template of the output line 1: function "file" is not defined"#
        );
    }

    #[test]
    fn an_omitted_field_is_empty() {
        let template =
            r#"{{range .}}[{{.Next}}{{index .Meta "a"}}] {{len .Meta}} {{eq .Next ""}} {{ne 0 .Count}}{{end}}"#;
        assert_eq!(formatted(template).unwrap(), "[] 0 true false");
    }

    #[test]
    fn the_refusal_of_env_does_not_advise_env() {
        let error = formatted(r#"{{env "HOME"}}"#).unwrap_err();
        assert!(error.ends_with(r#""env" is denied: this template reads only the command's result"#), "{error}");
    }
}
