//! Defaults of attributes, found by comparing admitted jobs with and without the attribute.

use orch_jobspec::{KeyKind, ParseOptions, Source, parse_lenient};
use orch_model::admission::canonicalize;
use orch_model::time::Nanos;
use serde_json::Value;

use super::grammar::Block;
use crate::context;

/// Values that no default has. They show which field of the job an attribute sets.
const TEXT_MARK: &str = "marked";
const NUMBER_MARK: i64 = 7717;

/// The default of `key` as Markdown, with those of the job types that differ from `service`; empty if it has none.
///
/// `places` are all places of the block. At some, the attribute has no visible effect, such as `vault` in a job without
/// tasks.
pub(super) fn of_attribute(places: &[&Block], key: &str) -> String {
    let usual = places.iter().find_map(|block| observe(block, "", key)).unwrap_or_default();
    // Only defaults inside groups depend on the type. The job's own `update` is zeroed in types that have no updates.
    let in_groups = || places.iter().filter(|block| block.path.len() > 2);
    let mut others: Vec<(Vec<&str>, String)> = Vec::new();
    for job_type in ["batch", "sysbatch", "system"] {
        let in_job = format!("type = {job_type:?}");
        let default = in_groups().find_map(|block| observe(block, &in_job, key)).unwrap_or_default();
        match others.iter_mut().find(|(_, other)| *other == default) {
            Some((types, _)) => types.push(job_type),
            None if default.is_empty() || default == usual => {}
            None => others.push((vec![job_type], default)),
        }
    }
    others.iter().fold(usual, |text, (types, default)| format!("{text}; {}: {default}", types.join(", ")))
}

/// The default at one place; `None` if the attribute does not show in the job.
fn observe(block: &Block, in_job: &str, key: &str) -> Option<String> {
    let with = |value: &str| admitted(&block.job_file(in_job, &format!("{key} = {value}")));
    let without = admitted(&block.job_file(in_job, ""));
    let kind = block.keys[key];
    let marked = match kind {
        KeyKind::Flag => {
            return match (with("true") == without, with("false") == without) {
                (true, true) => None,
                (false, false) => Some(String::new()),
                (is_true, _) => Some(format!("`{is_true}`")),
            };
        }
        KeyKind::Text => format!("{TEXT_MARK:?}"),
        KeyKind::Int => NUMBER_MARK.to_string(),
        KeyKind::Duration => format!("\"{NUMBER_MARK}ns\""),
        KeyKind::Texts => format!("[{TEXT_MARK:?}]"),
        KeyKind::Ints => format!("[{NUMBER_MARK}]"),
        KeyKind::TextMap | KeyKind::Values => format!("{{ key = {TEXT_MARK:?} }}"),
        KeyKind::TextLists => format!("{{ key = [{TEXT_MARK:?}] }}"),
        KeyKind::Presence | KeyKind::Block | KeyKind::Blocks | KeyKind::Labelled(_) => panic!("{key} has no value"),
    };
    let fields = values_at_marks(&with(&marked), &without);
    fields.into_iter().map(|value| shown(&value, kind)).max_by_key(String::len)
}

fn admitted(text: &str) -> Value {
    let partial = parse_lenient(Source::new("probe.hcl", text), &ParseOptions::default());
    let mut job = partial.parsed.unwrap_or_else(|| panic!("{text}\n{}", partial.errors)).job;
    canonicalize(&mut job, &context());
    serde_json::to_value(job).unwrap()
}

/// The values of `plain` in those fields in which `marked` has a mark.
fn values_at_marks(marked: &Value, plain: &Value) -> Vec<Value> {
    match marked {
        _ if is_mark(marked) => vec![plain.clone()],
        Value::Array(items) => items.iter().enumerate().flat_map(|(i, it)| values_at_marks(it, &plain[i])).collect(),
        Value::Object(fields) => fields.iter().flat_map(|(name, it)| values_at_marks(it, &plain[name])).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

fn is_mark(value: &Value) -> bool {
    match value {
        Value::String(text) => text.eq_ignore_ascii_case(TEXT_MARK),
        Value::Number(number) => number.as_i64() == Some(NUMBER_MARK),
        Value::Array(items) => items.first().is_some_and(is_mark),
        Value::Object(fields) => fields.get("key").is_some_and(is_mark),
        Value::Null | Value::Bool(_) => false,
    }
}

/// A value as a job file has it.
fn shown(value: &Value, kind: KeyKind) -> String {
    match value.as_i64() {
        Some(nanos) if kind == KeyKind::Duration => {
            format!("`\"{}\"`", Nanos(nanos).to_string().replace("m0s", "m").replace("h0m", "h"))
        }
        _ if ["null", "\"\"", "[]", "{}"].contains(&value.to_string().as_str()) => String::new(),
        _ => format!("`{value}`"),
    }
}
