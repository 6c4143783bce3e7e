//! A message of the log, in the formats of Nomad's monitor.

use std::fmt::{self, Write as _};

use jiff::Timestamp;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// Maximum bytes of a value; the rest is cut off.
const VALUE_BYTES: usize = 4096;

/// One message, with its fields.
#[derive(Debug)]
pub(super) struct LogLine {
    time: Timestamp,
    level: Level,
    module: String,
    location: String,
    message: String,
    fields: Vec<(String, String)>,
}

impl LogLine {
    pub(super) fn new(level: Level, module: &str, message: String) -> Self {
        let time = Timestamp::now();
        let module = module.to_owned();
        Self { time, level, module, location: String::new(), message, fields: Vec::new() }
    }

    pub(super) fn of(event: &Event<'_>) -> Self {
        let metadata = event.metadata();
        let mut line = Self::new(*metadata.level(), metadata.target(), String::new());
        if let (Some(file), Some(number)) = (metadata.file(), metadata.line()) {
            line.location = format!("{file}:{number}");
        }
        event.record(&mut line);
        line
    }

    pub(super) fn add(&mut self, name: &str, mut value: String) {
        if value.len() > VALUE_BYTES {
            let end = (0..=VALUE_BYTES).rev().find(|end| value.is_char_boundary(*end));
            value.truncate(end.unwrap_or_default());
            value.push('…');
        }
        match name {
            "message" => self.message = value,
            // Libraries that use the crate `log` have their origin in fields.
            "log.target" => self.module = value,
            "log.module_path" | "log.file" | "log.line" => {}
            _ => self.fields.push((name.to_owned(), value)),
        }
    }

    /// A line such as `2030-01-01T00:00:00.000Z [INFO]  orch_server: leader changed: term=2`.
    pub(super) fn to_text(&self, with_location: bool) -> String {
        let mut text = format!("{:.3} {:<7} ", self.time, format!("[{}]", self.level));
        if with_location && !self.location.is_empty() {
            text.push_str(&self.location);
            text.push_str(": ");
        }
        text.push_str(&self.module);
        text.push_str(": ");
        // Messages of libraries may have line breaks, or codes for terminals.
        text.extend(self.message.chars().map(|letter| if letter.is_control() { ' ' } else { letter }));
        if !self.fields.is_empty() {
            text.push(':');
        }
        for (name, value) in &self.fields {
            let is_word = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
            let written = if is_word { write!(text, " {name}={value}") } else { write!(text, " {name}={value:?}") };
            written.expect("writing to a string cannot fail");
        }
        text + "\n"
    }

    /// An object with `@level`, `@message`, `@module`, `@timestamp` and the fields, as one line.
    pub(super) fn to_json(&self, with_location: bool) -> String {
        let mut object = Map::new();
        let mut put = |name: &str, value: String| object.insert(name.to_owned(), Value::String(value));
        if with_location && !self.location.is_empty() {
            put("@caller", self.location.clone());
        }
        put("@level", self.level.as_str().to_ascii_lowercase());
        put("@message", self.message.clone());
        put("@module", self.module.clone());
        put("@timestamp", format!("{:.6}", self.time));
        for (name, value) in &self.fields {
            put(name, value.clone());
        }
        format!("{}\n", Value::Object(object))
    }
}

impl Visit for LogLine {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_of_text_or_json() {
        let message = LogLine::new(Level::INFO, "orch_client", "task\nfailed".into());
        let mut line = LogLine { time: Timestamp::UNIX_EPOCH, location: "a.rs:7".into(), ..message };
        line.add("task", "web".into());
        line.add("error", "no \"x\"\n".into());
        let text = r#"1970-01-01T00:00:00.000Z [INFO]  orch_client: task failed: task=web error="no \"x\"\n""#;
        assert_eq!(line.to_text(false), format!("{text}\n"));
        assert!(line.to_text(true).contains("[INFO]  a.rs:7: orch_client: "));
        let json = serde_json::json!({
            "@caller": "a.rs:7", "@level": "info", "@message": "task\nfailed", "@module": "orch_client",
            "@timestamp": "1970-01-01T00:00:00.000000Z", "task": "web", "error": "no \"x\"\n",
        });
        assert_eq!(serde_json::from_str::<Value>(&line.to_json(true)).unwrap(), json);
    }

    #[test]
    fn a_long_value_is_cut_between_characters() {
        let mut line = LogLine::new(Level::WARN, "a", String::new());
        line.add("message", "€".repeat(VALUE_BYTES));
        assert_eq!(line.message, "€".repeat(VALUE_BYTES / 3) + "…");
    }
}
