//! Writes YAML that means the same to readers of versions 1.1 and 1.2.
//!
//! `serde_yaml_ng` leaves strings such as `no` and `22:22` unquoted, which most programs read as `false` and 1342.

use std::fmt::Write;
use std::sync::LazyLock;

use regex::RegexSet;

use super::documents::json_number;
use crate::context::RenderContext;
use crate::display;
use crate::value::{EvalError, Value};

/// Strings that would be read as something else: null or a boolean, a number, a number in base 60, a date.
static AMBIGUOUS: LazyLock<RegexSet> = LazyLock::new(|| {
    let patterns = [
        r"^(|~|null|Null|NULL|[yYnN]|yes|Yes|YES|no|No|NO|on|On|ON|off|Off|OFF|true|True|TRUE|false|False|FALSE)$",
        r"^[-+]?(0[xX][0-9a-fA-F_]+|0[ob][0-9_]+|([0-9][0-9_]*\.?|\.[0-9])[0-9_]*([eE][-+]?[0-9]+)?)$",
        r"^[-+]?\.(inf|Inf|INF|nan|NaN|NAN)$",
        r"^[-+]?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?$",
        r"^[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}([Tt ][0-9]{1,2}:[-+0-9:.Z ]+)?$",
    ];
    RegexSet::new(patterns).expect("the patterns are valid")
});

/// Longest key that YAML allows before a colon.
const MAX_SIMPLE_KEY: usize = 1024;

pub(super) fn document(ctx: &RenderContext, value: &Value) -> Result<String, EvalError> {
    let mut writer = YamlWriter { ctx, out: String::new() };
    writer.node(value, 0)?;
    Ok(writer.out)
}

struct YamlWriter<'a> {
    ctx: &'a RenderContext,
    out: String,
}

impl YamlWriter<'_> {
    /// Writes a value from the current position. Its further lines begin at `indent`.
    fn node(&mut self, value: &Value, indent: usize) -> Result<(), EvalError> {
        match value {
            Value::Nil => self.out.push_str("null"),
            Value::Bool(_) | Value::Int(_) | Value::Numeral(_) => self.out.push_str(&display::to_text(value)),
            Value::Float(number) if number.is_nan() => self.out.push_str(".nan"),
            Value::Float(number) if number.is_infinite() => {
                self.out.push_str(if *number > 0.0 { ".inf" } else { "-.inf" })
            }
            Value::Float(number) => self.out.push_str(&json_number(*number)?),
            Value::List(list) if list.items.is_empty() => self.out.push_str("[]"),
            Value::List(list) => {
                for (position, item) in list.items.iter().enumerate() {
                    if position > 0 {
                        self.new_line(indent)?;
                    }
                    self.out.push_str("- ");
                    self.node(item, indent + 2)?;
                }
            }
            Value::Map(_) if value.as_int().is_some() => self.text(&display::to_text(value), indent)?,
            Value::Map(map) | Value::Object(map, _) if map.entries.is_empty() => self.out.push_str("{}"),
            Value::Map(map) | Value::Object(map, _) => {
                for (position, (key, item)) in map.visible().into_iter().enumerate() {
                    if position > 0 {
                        self.new_line(indent)?;
                    }
                    self.entry(key, item, indent)?;
                }
            }
            Value::Text(_) | Value::Item(_) | Value::Bytes(_) | Value::Time(_) | Value::Scratch => {
                self.text(&display::to_text(value), indent.max(2))?;
            }
        }
        Ok(())
    }

    fn entry(&mut self, key: &str, item: &Value, indent: usize) -> Result<(), EvalError> {
        let key = one_line(key);
        if key.len() > MAX_SIMPLE_KEY {
            self.out.extend(["? ", key.as_str()]);
            self.new_line(indent)?;
        } else {
            self.out.push_str(&key);
        }
        self.out.push(':');
        let is_list = item.as_list().is_some_and(|items| !items.is_empty());
        let inner = if is_list { indent } else { indent + 2 };
        if is_list || item.as_map().is_some_and(|entries| !entries.is_empty()) {
            self.new_line(inner)?;
        } else {
            self.out.push(' ');
        }
        self.node(item, inner)
    }

    /// Writes a string, as a block if it has several lines that a block can hold.
    fn text(&mut self, text: &str, indent: usize) -> Result<(), EvalError> {
        let has_special = text.contains(|c| c != '\n' && needs_escape(c));
        if !text.contains('\n') || has_special || text.contains(" \n") || text.ends_with(' ') {
            self.out.push_str(&one_line(text));
            return Ok(());
        }
        self.out.push_str(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
        let lines = text.strip_suffix('\n');
        self.out.push_str(lines.map_or("-", |lines| if lines.is_empty() || lines.ends_with('\n') { "+" } else { "" }));
        for line in lines.unwrap_or(text).split('\n') {
            self.new_line(if line.is_empty() { 0 } else { indent })?;
            self.out.push_str(line);
        }
        Ok(())
    }

    fn new_line(&mut self, indent: usize) -> Result<(), EvalError> {
        self.out.push('\n');
        self.out.extend(std::iter::repeat_n(' ', indent));
        self.ctx.check_text_size(self.out.len())
    }
}

fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// A string in the simplest style that keeps its meaning: plain, in single quotes or in double quotes.
fn one_line(text: &str) -> String {
    if text.contains(needs_escape) || AMBIGUOUS.is_match(text) {
        return double_quoted(text);
    }
    let is_indicator = ["-", "?", ":"].contains(&text.split(' ').next().unwrap_or_default())
        || text.starts_with(|c| " #,[]{}&*!|>'\"%@`".contains(c))
        || text.starts_with("---")
        || text.starts_with("...");
    if is_indicator || text.ends_with([' ', ':']) || text.contains(": ") || text.contains(" #") {
        return format!("'{}'", text.replace('\'', "''"));
    }
    text.to_owned()
}

fn double_quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if needs_escape(c) => write!(out, "\\u{:04X}", u32::from(c)).unwrap_or_default(),
            c => out.push(c),
        }
    }
    out + "\""
}
