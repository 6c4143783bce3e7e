//! Reads the descriptions of metrics from the sources, because an agent shows a metric only after its first value.
//!
//! A file that records a metric describes it too, in one of two forms:
//!
//! - `describe_gauge!(NAME, Unit::Bytes, "Meaning")`, where `NAME` is a string, a constant or `format!("…{part}…")`;
//! - a row `("name", Unit::Bytes, "Meaning")` of a constant `COUNTERS`, `GAUGES` or `HISTOGRAMS`; without a unit it
//!   is a count.
//!
//! A meaning ends with the names of the labels: `, by method and status`. A constant `LABELS` has those of a whole file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Macro, table and Prometheus type of each kind of metric.
const KINDS: [(&str, &str, &str); 3] =
    [("counter!", "COUNTERS", "counter"), ("gauge!", "GAUGES", "gauge"), ("histogram!", "HISTOGRAMS", "summary")];

pub(super) struct Metric {
    /// As Prometheus shows it. A part in braces varies.
    pub(super) name: String,
    pub(super) kind: &'static str,
    pub(super) unit: String,
    pub(super) labels: BTreeSet<String>,
    /// The whole description, as in the `HELP` line.
    pub(super) help: String,
    /// The description without the labels.
    pub(super) meaning: String,
}

/// All metrics by name. Panics if one is recorded but not described, or the reverse.
pub(super) fn metrics(root: &Path) -> BTreeMap<String, Metric> {
    let mut metrics = BTreeMap::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with('.') || ["target", "tests", "tests.rs", "benches"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            metrics.extend(self::metrics(&path));
        } else if name.ends_with(".rs") {
            metrics.extend(of_file(&path).into_iter().map(|metric| (metric.name.clone(), metric)));
        }
    }
    metrics
}

fn of_file(path: &Path) -> Vec<Metric> {
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests").next().unwrap();
    if !KINDS.iter().any(|(call, table, _)| code.contains(call) || code.contains(&format!("const {table}:"))) {
        return Vec::new();
    }
    let tokens = with_constants_replaced(&tokens(code));
    let metrics = descriptions(&tokens);
    let mut mentions: BTreeMap<String, usize> = metrics.iter().map(|metric| (metric.name.clone(), 0)).collect();
    for name in tokens.iter().filter_map(|token| string(token)).filter(|text| text.starts_with("nomad")) {
        let count = mentions.get_mut(&name.replace('.', "_"));
        *count.unwrap_or_else(|| panic!("{}: {name} has no description", path.display())) += 1;
    }
    for (name, count) in mentions {
        assert!(count > 1, "{}: {name} is never recorded", path.display());
    }
    check_recordings(&tokens, &metrics);
    metrics
}

fn descriptions(tokens: &[&str]) -> Vec<Metric> {
    let of_file = constant(tokens, "LABELS").iter().filter_map(|token| string(token));
    let mut metrics = Vec::new();
    for (call, table, kind) in KINDS {
        let rows = constant(tokens, table).split(|token| *token == ")");
        for arguments in calls(tokens, &format!("describe_{call}")).into_iter().chain(rows) {
            // A call without strings registers the rows of a table.
            let strings: Vec<&str> = arguments.iter().filter_map(|token| string(token)).collect();
            let [name, help] = strings[..] else { continue };
            let unit = arguments.iter().skip_while(|token| **token != "Unit").nth(3).unwrap_or(&"Count");
            let (meaning, labels) = help.rsplit_once(", by ").unwrap_or((help, ""));
            let labels = labels.split([',', ' ']).filter(|word| !["", "and"].contains(word));
            metrics.push(Metric {
                name: name.replace('.', "_"),
                kind,
                unit: unit.to_lowercase(),
                labels: labels.chain(of_file.clone()).map(str::to_owned).collect(),
                help: help.to_owned(),
                meaning: meaning.to_owned(),
            });
        }
    }
    metrics
}

/// Compares type and labels with those calls that spell them out, such as `counter!("name", "label" => value)`.
fn check_recordings(tokens: &[&str], metrics: &[Metric]) {
    for (call, _, kind) in KINDS {
        for arguments in calls(tokens, call) {
            let Some(name) = arguments.iter().find_map(|token| string(token)) else { continue };
            let metric = metrics.iter().find(|metric| metric.name == name.replace('.', "_"));
            let metric = metric.unwrap_or_else(|| panic!("{name} has no description"));
            assert_eq!(metric.kind, kind, "the type of {name}");
            let pairs = arguments.windows(3).filter(|window| window[1..] == ["=", ">"]);
            let labels: BTreeSet<String> = pairs.filter_map(|window| string(window[0])).map(str::to_owned).collect();
            let has_computed_labels = labels.is_empty() && arguments.contains(&",");
            assert!(has_computed_labels || labels == metric.labels, "{name} has the labels {labels:?}");
        }
    }
}

/// Splits code into words, strings with their quotes, and single other characters. Comments are dropped.
fn tokens(code: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '!';
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '\'' if rest.starts_with("'\"'") => 3,
            '"' => string_length(rest),
            _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        tokens.extend(Some(token).filter(|token| !token.starts_with("//")));
        rest = after.trim_start();
    }
    tokens
}

fn string_length(code: &str) -> usize {
    let mut at = 1;
    while code.as_bytes()[at] != b'"' {
        at += if code.as_bytes()[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

fn string(token: &str) -> Option<&str> {
    token.strip_prefix('"')?.strip_suffix('"')
}

/// Replaces the uses of string constants by their values, and drops the values from the definitions.
fn with_constants_replaced<'c>(tokens: &[&'c str]) -> Vec<&'c str> {
    let mut constants = BTreeMap::new();
    let mut replaced = Vec::new();
    let mut rest = tokens;
    loop {
        rest = match rest {
            ["const", name, ":", "&", "str", "=", value, after @ ..] => {
                constants.insert(*name, *value);
                after
            }
            [token, after @ ..] => {
                replaced.push(*token);
                after
            }
            [] => return replaced.iter().map(|token| *constants.get(token).unwrap_or(token)).collect(),
        };
    }
}

/// The tokens of a constant's value; empty if there is no such constant.
fn constant<'t, 'c>(tokens: &'t [&'c str], name: &str) -> &'t [&'c str] {
    let Some(start) = tokens.windows(2).position(|pair| pair == ["const", name]) else { return &[] };
    let value = tokens[start..].splitn(2, |token| *token == "=").nth(1).unwrap();
    value.split(|token| *token == ";").next().unwrap()
}

/// The tokens between the parentheses of each call of a macro.
fn calls<'t, 'c>(tokens: &'t [&'c str], name: &str) -> Vec<&'t [&'c str]> {
    let calls = tokens.split(|token| *token == name).skip(1).map(|after| {
        let mut depth = 0;
        let end = after.iter().position(|token| {
            depth += i32::from(*token == "(") - i32::from(*token == ")");
            depth == 0
        });
        &after[1..end.unwrap()]
    });
    calls.collect()
}
