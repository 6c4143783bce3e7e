//! The form of a JSON document, without the values that differ from run to run.

use std::collections::BTreeMap;

use serde_json::Value;

/// Fields whose keys or elements depend on the machine or on timing. Only their type is compared.
const OPAQUE: [&str; 12] = [
    "Attributes",
    "Details",
    "Drivers",
    "Environment",
    "Gauges",
    "Counters",
    "Samples",
    "Pids",
    "Scores",
    "ClassEligibility",
    "config",
    "stats",
];

/// By the path of each field: its type, or its value.
pub(super) type Shape = BTreeMap<String, String>;

/// How much of a document is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Types, and of each list the first element.
    Types,
    /// All elements and values, except IDs, indexes and times.
    Values,
}

pub(super) fn of(document: &Value, depth: Depth) -> Shape {
    let mut shape = Shape::new();
    add(&mut shape, "$".to_owned(), document, depth);
    shape
}

fn add(shape: &mut Shape, path: String, value: &Value, depth: Depth) {
    let name = path.rsplit('.').next().unwrap_or_default();
    // Jobs have cases of their own.
    let is_opaque = OPAQUE.contains(&name) || depth == Depth::Types && ["Job", "Versions"].contains(&name);
    let is_volatile = ["Index", "SubmitTime", "CreateTime", "ModifyTime"].iter().any(|end| name.ends_with(end));
    let is_shown = depth == Depth::Values && !is_volatile;
    let described = match value {
        Value::Null => "null".to_owned(),
        Value::Object(fields) => {
            for (key, field) in fields.iter().filter(|_| !is_opaque) {
                add(shape, format!("{path}.{}", if is_id(key) { "ID" } else { key }), field, depth);
            }
            "object".to_owned()
        }
        Value::Array(_) if is_opaque => "list".to_owned(),
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate().take(if is_shown { usize::MAX } else { 1 }) {
                add(shape, format!("{path}.{position}"), item, depth);
            }
            if is_shown || items.is_empty() { format!("list of {}", items.len()) } else { "list".to_owned() }
        }
        Value::String(text) if !is_shown || is_id(text) => "text".to_owned(),
        Value::Number(_) if !is_shown => "number".to_owned(),
        Value::Bool(_) if !is_shown => "boolean".to_owned(),
        Value::String(_) | Value::Number(_) | Value::Bool(_) => value.to_string(),
    };
    shape.insert(path, described);
}

fn is_id(text: &str) -> bool {
    text.len() >= 16 && text.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-')
}
