//! Parses JSON and YAML within a limit on memory.
//!
//! A parsed document can be far larger than its text: `{"a":0}` takes 100 times its size, and a YAML alias any amount. So a
//! first pass, which keeps nothing, estimates the memory. [`tree`] is a second reader of YAML, whose values know their lines.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod brackets;
mod estimate;
pub mod tree;

use serde::Deserialize as _;

use self::estimate::exceeds;

/// Why a document is refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("is not JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("is not YAML: {0}")]
    Yaml(#[from] serde_yaml_ng::Error),
    #[error("has too many elements: they would exceed {} MiB of memory", .0 >> 20)]
    TooLarge(usize),
}

/// Parses the first value in `text`, and ignores what follows it.
///
/// # Errors
/// The rest of a sentence that begins with the document.
pub fn first_json(text: &[u8], max_bytes: usize) -> Result<serde_json::Value, Error> {
    check_json(text, max_bytes)?;
    Ok(serde_json::Value::deserialize(&mut serde_json::Deserializer::from_slice(text))?)
}

/// Parses a text that is one value.
///
/// # Errors
/// The rest of a sentence that begins with the document.
pub fn json(text: &str, max_bytes: usize) -> Result<serde_json::Value, Error> {
    check_json(text.as_bytes(), max_bytes)?;
    Ok(serde_json::from_slice(text.as_bytes())?)
}

fn check_json(text: &[u8], max_bytes: usize) -> Result<(), Error> {
    // Most requests are too short to reach the limit, and are spared the first pass.
    let may_exceed = text.len().saturating_mul(estimate::MAX_PER_JSON_BYTE) > max_bytes;
    if may_exceed && exceeds(&mut serde_json::Deserializer::from_slice(text), max_bytes)? {
        return Err(Error::TooLarge(max_bytes));
    }
    Ok(())
}

/// Parses a text that is one document.
///
/// # Errors
/// The rest of a sentence that begins with the document.
pub fn yaml(text: &str, max_bytes: usize) -> Result<serde_yaml_ng::Value, Error> {
    if brackets::are_too_deep(text) {
        return Err(Error::Yaml(serde::de::Error::custom("recursion limit exceeded")));
    }
    // The parser keeps all events of the document before the first pass sees one.
    let events = text.bytes().filter(|byte| b",:-\n[{".contains(byte)).count();
    if events.saturating_mul(estimate::YAML_EVENT) > max_bytes
        || exceeds(serde_yaml_ng::Deserializer::from_str(text), max_bytes)?
    {
        return Err(Error::TooLarge(max_bytes));
    }
    Ok(serde_yaml_ng::from_str(text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1 << 20;

    #[test]
    fn many_small_objects_count_as_the_memory_that_they_take() {
        let objects = |count: usize| format!("[{}0]", r#"{"a":0},"#.repeat(count));
        assert_eq!(json(&objects(1_000), LIMIT).unwrap().as_array().unwrap().len(), 1_001);
        assert!(matches!(json(&objects(2_000), LIMIT), Err(Error::TooLarge(_))));
        assert!(matches!(first_json(objects(2_000).as_bytes(), LIMIT), Err(Error::TooLarge(_))));
    }

    #[test]
    fn no_text_that_skips_the_first_pass_exceeds_the_limit() {
        for element in ["{},", "[],", "0,", r#"{"":{"":{"":{}}}},"#] {
            let text = format!("[{}0]", element.repeat(1_000));
            let limit = text.len() * estimate::MAX_PER_JSON_BYTE;
            assert!(!exceeds(&mut serde_json::Deserializer::from_str(&text), limit).unwrap(), "{element}");
        }
    }

    #[test]
    fn an_alias_counts_as_what_it_stands_for() {
        let aliases = |count: usize| format!("a: &a {}\nb: !tagged [{}]", "x".repeat(100_000), "*a,".repeat(count));
        assert!(yaml(&aliases(9), LIMIT).is_ok());
        assert!(matches!(yaml(&aliases(10), LIMIT), Err(Error::TooLarge(_))));
    }

    #[test]
    fn deep_documents_are_refused() {
        let deep = "[".repeat(10_000);
        for error in [yaml(&deep, usize::MAX).unwrap_err(), json(&deep, usize::MAX).unwrap_err()] {
            assert!(error.to_string().contains("recursion limit exceeded"), "{error}");
        }
    }

    #[test]
    fn errors_of_syntax_name_their_place() {
        assert!(json("[1,", 500).unwrap_err().to_string().contains("line 1 column 3"));
        assert!(json("1 2", LIMIT).is_err() && first_json(b"1 2", LIMIT).is_ok());
        assert!(yaml("a: [", LIMIT).unwrap_err().to_string().starts_with("is not YAML"));
    }
}
