//! Reading a driver's `config` block, with all errors in it reported at once.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::Nanos;
use serde_json::{Map, Value};

use crate::error::Error;

/// Reads the values of a `config` block by key and collects their errors.
///
/// Job files may quote numbers and booleans or leave out the quotes of strings, so every value that has one possible
/// meaning is accepted. `null` counts as absent. So does an invalid value, for which [`finish`](Self::finish) then
/// returns an error.
#[derive(Debug)]
pub struct ConfigReader<'a> {
    config: BTreeMap<&'a str, &'a Value>,
    /// Path of this block in the whole `config`, put before each key in errors: `mount[1].`.
    prefix: String,
    problems: Vec<String>,
}

impl<'a> ConfigReader<'a> {
    /// Creates a reader that accepts only the keys in `known`.
    pub fn new(config: &'a BTreeMap<String, Value>, known: &[&str]) -> Self {
        Self::of(config.iter().map(|(key, value)| (key.as_str(), value)).collect(), String::new(), known)
    }

    fn of(config: BTreeMap<&'a str, &'a Value>, prefix: String, known: &[&str]) -> Self {
        let unknown = config.keys().filter(|key| !known.contains(key));
        let problems = unknown.map(|key| format!("{prefix}{}", unknown_key(key, known))).collect();
        Self { config, prefix, problems }
    }

    /// Returns `value` if no error was found, otherwise one [`Error::InvalidConfig`] with all of them.
    pub fn finish<T>(self, value: T) -> Result<T, Error> {
        if self.problems.is_empty() {
            Ok(value)
        } else {
            Err(Error::InvalidConfig { message: self.problems.join("; ") })
        }
    }

    /// Adds an error about the value of `key`. The message is the key followed by `problem`: `"{key} {problem}"`.
    pub fn refuse(&mut self, key: &str, problem: impl std::fmt::Display) {
        self.problems.push(format!("{}{key} {problem}", self.prefix));
    }

    /// Whether `key` has a value.
    pub fn has(&self, key: &str) -> bool {
        self.value(key).is_some()
    }

    /// Reads a nested block, which accepts only the keys in `known`; `None` if it is absent.
    ///
    /// HCL makes a list of a block, so a list with one element is accepted too. Errors that `read` finds are added to
    /// this reader's.
    pub fn block<T>(&mut self, key: &str, known: &[&str], read: impl FnOnce(&mut ConfigReader<'a>) -> T) -> Option<T> {
        let value = match self.value(key)? {
            Value::Array(items) if items.is_empty() => return None,
            Value::Array(items) if items.len() > 1 => {
                self.refuse(key, format_args!("may appear only once, not {} times", items.len()));
                return None;
            }
            Value::Array(items) => items.first()?,
            one => one,
        };
        let Value::Object(entries) = value else {
            self.refuse(key, format_args!("must be a block, not {}", kind(value)));
            return None;
        };
        let prefix = format!("{}{key}.", self.prefix);
        Some(self.nested(entries, prefix, known, read))
    }

    /// Reads repeated blocks, which accept only the keys in `known`; empty if there are none.
    ///
    /// A single block need not be in a list. Errors that `read` finds are added to this reader's.
    pub fn blocks<T>(&mut self, key: &str, known: &[&str], read: impl Fn(&mut ConfigReader<'a>) -> T) -> Vec<T> {
        let items: &'a [Value] = match self.value(key) {
            None => &[],
            Some(Value::Array(items)) => items,
            Some(one) => std::slice::from_ref(one),
        };
        let mut blocks = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let Value::Object(entries) = item else {
                self.problems.push(format!("{}{key}[{index}] must be a block, not {}", self.prefix, kind(item)));
                continue;
            };
            let prefix = format!("{}{key}[{index}].", self.prefix);
            blocks.push(self.nested(entries, prefix, known, &read));
        }
        blocks
    }

    fn nested<T>(
        &mut self,
        entries: &'a Map<String, Value>,
        prefix: String,
        known: &[&str],
        read: impl FnOnce(&mut ConfigReader<'a>) -> T,
    ) -> T {
        let entries = entries.iter().map(|(key, value)| (key.as_str(), value)).collect();
        let mut reader = Self::of(entries, prefix, known);
        let block = read(&mut reader);
        self.problems.append(&mut reader.problems);
        block
    }

    /// A string.
    pub fn text(&mut self, key: &str) -> Option<String> {
        let value = self.value(key)?;
        let text = as_text(value);
        if text.is_none() {
            self.refuse(key, format_args!("must be a string, not {}", kind(value)));
        }
        text
    }

    /// A string that must be present and not empty; empty after an error.
    pub fn required_text(&mut self, key: &str) -> String {
        let before = self.problems.len();
        let text = self.text(key).unwrap_or_default();
        if text.is_empty() && self.problems.len() == before {
            self.refuse(key, "is required");
        }
        text
    }

    /// A list of strings; empty if it is absent.
    pub fn texts(&mut self, key: &str) -> Vec<String> {
        let Some(value) = self.value(key) else { return Vec::new() };
        let Value::Array(items) = value else {
            self.refuse(key, format_args!("must be a list of strings, not {}", kind(value)));
            return Vec::new();
        };
        let mut texts = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            match as_text(item) {
                Some(text) => texts.push(text),
                None => {
                    self.problems.push(format!("{}{key}[{index}] must be a string, not {}", self.prefix, kind(item)));
                }
            }
        }
        texts
    }

    /// A map of strings, written as one block or as a list of blocks; empty if it is absent.
    pub fn text_map(&mut self, key: &str) -> BTreeMap<String, String> {
        let mut map = BTreeMap::new();
        let parts: &[Value] = match self.value(key) {
            None => &[],
            Some(Value::Array(parts)) => parts,
            Some(one) => std::slice::from_ref(one),
        };
        for part in parts {
            let Value::Object(entries) = part else {
                self.refuse(key, format_args!("must be a map of strings, not {}", kind(part)));
                continue;
            };
            for (name, value) in entries {
                match as_text(value) {
                    Some(text) => drop(map.insert(name.clone(), text)),
                    None => {
                        self.problems.push(format!(
                            "{}{key}.{name} must be a string, not {}",
                            self.prefix,
                            kind(value)
                        ));
                    }
                }
            }
        }
        map
    }

    /// A map of port numbers by label; empty if it is absent.
    pub fn port_map(&mut self, key: &str) -> BTreeMap<String, u16> {
        let mut ports = BTreeMap::new();
        for (label, port) in self.text_map(key) {
            match port.parse::<u16>() {
                Ok(port) if port > 0 => drop(ports.insert(label, port)),
                _ => self.refuse(key, format_args!("{label} must be a port number, not {port:?}")),
            }
        }
        ports
    }

    /// A whole number; `3.0` is one.
    pub fn integer(&mut self, key: &str) -> Option<i64> {
        let value = self.value(key)?;
        let integer = match value {
            Value::Number(number) => number.as_i64().or_else(|| whole(number.as_f64()?)),
            Value::String(text) => text.trim().parse().ok(),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        };
        if integer.is_none() {
            self.refuse(key, format_args!("must be a whole number, not {}", kind(value)));
        }
        integer
    }

    /// A whole number in the range of `i32`.
    pub fn small_integer(&mut self, key: &str) -> Option<i32> {
        let integer = self.integer(key)?;
        let small = i32::try_from(integer).ok();
        if small.is_none() {
            self.refuse(key, format_args!("is out of range: {integer}"));
        }
        small
    }

    /// A boolean; `false` if it is absent.
    pub fn boolean(&mut self, key: &str) -> bool {
        self.boolean_or(key, false)
    }

    /// A boolean; `default` if it is absent.
    pub fn boolean_or(&mut self, key: &str, default: bool) -> bool {
        let Some(value) = self.value(key) else { return default };
        match value {
            Value::Bool(boolean) => *boolean,
            Value::String(text) if text == "true" => true,
            Value::String(text) if text == "false" => false,
            Value::Null | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Object(_) => {
                self.refuse(key, format_args!("must be true or false, not {}", kind(value)));
                default
            }
        }
    }

    /// A duration: a string such as `"1m30s"`, or a number of nanoseconds. Never negative.
    pub fn duration(&mut self, key: &str) -> Option<Duration> {
        let value = self.value(key)?;
        let nanos = match value {
            Value::String(text) => text.parse::<Nanos>().ok(),
            Value::Number(number) => number.as_i64().map(Nanos),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        };
        let duration = nanos.filter(|nanos| *nanos >= Nanos::ZERO).map(Nanos::to_std);
        if duration.is_none() {
            self.refuse(key, format_args!("must be a duration such as \"30s\", not {}", kind(value)));
        }
        duration
    }

    fn value(&self, key: &str) -> Option<&'a Value> {
        self.config.get(key).copied().filter(|value| !value.is_null())
    }
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(boolean) => Some(boolean.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn whole(number: f64) -> Option<i64> {
    #[expect(clippy::cast_possible_truncation, reason = "checked to be whole and in range")]
    (number.fract() == 0.0 && number.abs() < 9.0e15).then_some(number as i64)
}

/// Describes an invalid value at the end of an error message. Strings are quoted in full, because the mistake is
/// usually visible in them.
fn kind(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(boolean) => boolean.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => format!("{text:?}"),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a map".to_owned(),
    }
}

fn unknown_key(key: &str, known: &[&str]) -> String {
    let nearest = known.iter().map(|candidate| (strsim::osa_distance(key, candidate), *candidate)).min();
    match nearest {
        Some((distance, candidate)) if distance <= 1 + key.len() / 3 => {
            format!("{key} is not a known key: did you mean {candidate}?")
        }
        _ => format!("{key} is not a known key: there are {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(json: serde_json::Value) -> BTreeMap<String, Value> {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn quoted_and_unquoted_values_are_accepted() {
        let config = config(serde_json::json!({
            "text": 80, "integer": "7", "float": 3.0, "texts": ["a", 8080, true], "yes": "true",
            "nanos": 5, "duration": "1.5s", "none": null, "map": [{"a": "1"}, {"b": 2}],
        }));
        let known: Vec<&str> = config.keys().map(String::as_str).collect();
        let mut reader = ConfigReader::new(&config, &known);
        assert_eq!(reader.text("text").as_deref(), Some("80"));
        assert_eq!(reader.integer("integer"), Some(7));
        assert_eq!(reader.integer("float"), Some(3));
        assert_eq!(reader.texts("texts"), ["a", "8080", "true"]);
        assert!(reader.boolean("yes"));
        assert_eq!(reader.duration("nanos"), Some(Duration::from_nanos(5)));
        assert_eq!(reader.duration("duration"), Some(Duration::from_millis(1500)));
        assert_eq!(reader.text("none"), None);
        assert_eq!(reader.text_map("map").len(), 2);
        reader.finish(()).unwrap();
    }

    #[test]
    fn every_error_names_its_key() {
        let config = config(serde_json::json!({
            "run_fro": "1s", "zzz": 1, "args": ["ok", []], "code": 1.5, "wait": "-1s", "on": "perhaps",
        }));
        let mut reader = ConfigReader::new(&config, &["run_for", "command", "args", "code", "wait", "on"]);
        reader.required_text("command");
        reader.texts("args");
        reader.integer("code");
        reader.duration("wait");
        reader.boolean("on");
        let message = reader.finish(()).unwrap_err().to_string();
        for part in [
            "run_fro is not a known key: did you mean run_for?",
            "zzz is not a known key: there are run_for, command",
            "command is required",
            "args[1] must be a string, not a list",
            "code must be a whole number, not 1.5",
            "wait must be a duration such as \"30s\", not \"-1s\"",
            "on must be true or false, not \"perhaps\"",
        ] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }

    #[test]
    fn nested_blocks_have_their_own_keys() {
        let config = config(serde_json::json!({
            "auth": [{"username": "alice"}], "mount": [{"target": "/a"}, {"target": 7}], "device": {"path": "/dev/x"},
            "none": [], "null": null,
        }));
        let mut reader = ConfigReader::new(&config, &["auth", "mount", "device", "none", "null"]);
        assert_eq!(reader.block("auth", &["username"], |auth| auth.text("username")), Some(Some("alice".to_owned())));
        assert_eq!(reader.blocks("mount", &["target"], |mount| mount.required_text("target")), ["/a", "7"]);
        assert_eq!(reader.blocks("device", &["path"], |device| device.required_text("path")), ["/dev/x"]);
        assert_eq!(reader.block("none", &[], |_| ()), None);
        assert_eq!(reader.block("null", &[], |_| ()), None);
        assert!(reader.has("none") && !reader.has("null") && !reader.has("absent"));
        reader.finish(()).unwrap();
    }

    #[test]
    fn errors_in_nested_blocks_name_the_whole_path() {
        let config = config(serde_json::json!({
            "auth": [{}, {}], "tls": "x",
            "mount": [{"target": "/a"}, {"targte": 1, "bind": {"size": "much", "labels": {"a": []}}}, 3],
        }));
        let mut reader = ConfigReader::new(&config, &["auth", "tls", "mount"]);
        reader.block("auth", &[], |_| ());
        reader.block("tls", &[], |_| ());
        reader.blocks("mount", &["target", "bind"], |mount| {
            mount.required_text("target");
            mount.block("bind", &["size", "labels"], |bind| (bind.integer("size"), bind.text_map("labels")));
        });
        let message = reader.finish(()).unwrap_err().to_string();
        for part in [
            "auth may appear only once, not 2 times",
            "tls must be a block, not \"x\"",
            "mount[1].targte is not a known key: did you mean target?",
            "mount[1].target is required",
            "mount[1].bind.size must be a whole number, not \"much\"",
            "mount[1].bind.labels.a must be a string, not a list",
            "mount[2] must be a block, not 3",
        ] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }
}
