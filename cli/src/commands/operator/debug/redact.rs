//! Removes secrets from the documents and logs of a debug archive.

use serde_json::Value;

const REDACTED: &str = "<redacted>";

/// Parts of the names of fields that may hold a secret.
const SECRET_NAMES: [&str; 9] = ["auth", "credential", "encrypt", "headers", "hmac", "key", "passw", "secret", "token"];

/// Replaces all texts below a field with the name of a secret, and cleans the URLs in other texts.
pub(super) fn document(value: &mut Value) {
    visit(value, &text);
}

fn visit(value: &mut Value, clean: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) if !text.is_empty() => *text = clean(text),
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, clean)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let name = name.to_ascii_lowercase();
                let is_secret = SECRET_NAMES.iter().any(|part| name.contains(part));
                visit(field, if is_secret { &|_| REDACTED.to_owned() } else { clean });
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Replaces the user, password and query of each URL. Errors of downloads quote them.
pub(super) fn text(text: &str) -> String {
    let is_end = |letter: char| letter.is_whitespace() || letter == '"';
    let clean = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        let (rest, end) = rest.split_at(rest.find(is_end).unwrap_or(rest.len()));
        let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?<redacted>"));
        let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("<redacted>@", rest));
        format!("{scheme}://{user}{rest}{query}{end}")
    };
    text.split_inclusive(is_end).map(clean).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_found_by_their_names_and_in_urls() {
        let mut found = json!([{"Meta": {"API_KEY": ["a"], "rack": "b"}, "Error": "get \"https://u:p@h/f?s=1\": 403"}]);
        document(&mut found);
        let error = "get \"https://<redacted>@h/f?<redacted>\": 403";
        assert_eq!(found, json!([{"Meta": {"API_KEY": [REDACTED], "rack": "b"}, "Error": error}]));
    }
}
