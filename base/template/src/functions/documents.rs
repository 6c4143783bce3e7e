//! Parsing and writing of JSON, YAML and TOML.

use std::fmt::Write;

use super::{FunctionList, exactly, expected, text, yaml};
use crate::context::RenderContext;
use crate::display;
use crate::time_layout;
use crate::value::{Entries, EvalError, Value};

pub(super) const CONSUL_TEMPLATE: FunctionList = &[
    ("parseJSON", |ctx, args| parse_json(ctx, args)),
    ("parseYAML", |ctx, args| {
        let [document] = exactly(args)?;
        let document = text(document)?;
        if document.is_empty() {
            return Value::map(Entries::new());
        }
        let mut parsed = orch_documents::yaml(document, ctx.values_left()).map_err(refused)?;
        parsed.apply_merge().map_err(|error| EvalError(format!("invalid YAML: {error}")))?;
        count_against_limits(ctx, from_yaml(parsed)?)
    }),
    ("toJSON", |ctx, args| json(ctx, args, JsonStyle { escaped: true, pretty: false })),
    ("toJSONPretty", |ctx, args| json(ctx, args, JsonStyle { escaped: true, pretty: true })),
    ("toUnescapedJSON", |ctx, args| json(ctx, args, JsonStyle { escaped: false, pretty: false })),
    ("toUnescapedJSONPretty", |ctx, args| json(ctx, args, JsonStyle { escaped: false, pretty: true })),
    ("toYAML", |ctx, args| {
        let [value] = exactly(args)?;
        ctx.check_text_size(value.weight())?;
        Ok(Value::text(yaml::document(ctx, value)?.trim()))
    }),
    ("toTOML", |ctx, args| {
        let [value] = exactly(args)?;
        ctx.check_text_size(value.weight())?;
        let entries = value.as_map().ok_or_else(|| expected("a map", value))?;
        let table = to_table(entries).ok_or_else(|| EvalError::from("TOML has no null"))?;
        let document = toml::to_string(&table).map_err(|error| EvalError(error.to_string()))?;
        Ok(Value::text(document.trim()))
    }),
];

pub(super) const SPRIG: FunctionList = &[
    ("fromJson", |ctx, args| parse_json(ctx, args)),
    ("toJson", |ctx, args| json(ctx, args, JsonStyle { escaped: true, pretty: false })),
    ("toPrettyJson", |ctx, args| json(ctx, args, JsonStyle { escaped: true, pretty: true })),
    ("toRawJson", |ctx, args| json(ctx, args, JsonStyle { escaped: false, pretty: false })),
];

fn parse_json(ctx: &mut RenderContext, args: &[Value]) -> Result<Value, EvalError> {
    let [document] = exactly(args)?;
    let document = text(document)?;
    if document.is_empty() {
        return Value::map(Entries::new());
    }
    let parsed = orch_documents::json(document, ctx.values_left()).map_err(refused)?;
    count_against_limits(ctx, from_json(parsed)?)
}

fn refused(error: orch_documents::Error) -> EvalError {
    EvalError(match error {
        orch_documents::Error::Json(error) => format!("invalid JSON: {error}"),
        orch_documents::Error::Yaml(error) => format!("invalid YAML: {error}"),
        orch_documents::Error::TooLarge(_) => format!("the document {error}"),
    })
}

/// Counts the whole document against the limits. The executor counts only the outermost list or map.
fn count_against_limits(ctx: &mut RenderContext, value: Value) -> Result<Value, EvalError> {
    ctx.allocate(value.weight())?;
    Ok(value)
}

/// All JSON numbers become floats, as in Go.
fn from_json(value: serde_json::Value) -> Result<Value, EvalError> {
    Value::from_json(value, |_| None)
}

fn from_yaml(value: serde_yaml_ng::Value) -> Result<Value, EvalError> {
    use serde_yaml_ng::Value as Yaml;
    match value {
        Yaml::Null => Ok(Value::Nil),
        Yaml::Bool(value) => Ok(Value::Bool(value)),
        Yaml::Number(number) => {
            Ok(number.as_i64().map_or_else(|| Value::Float(number.as_f64().unwrap_or(f64::NAN)), Value::Int))
        }
        Yaml::String(text) => Ok(Value::text(text)),
        Yaml::Sequence(items) => Value::list(items.into_iter().map(from_yaml).collect::<Result<_, _>>()?),
        Yaml::Mapping(entries) => {
            let entries = entries
                .into_iter()
                .map(|(key, value)| Ok((display::to_text(&from_yaml(key)?).into(), from_yaml(value)?)));
            Value::map(entries.collect::<Result<_, EvalError>>()?)
        }
        Yaml::Tagged(tagged) => from_yaml(tagged.value),
    }
}

/// Entries that are nil are left out. `None` if a list has one.
fn to_table(entries: &Entries) -> Option<toml::Table> {
    let entries = entries.iter().filter(|(_, value)| !matches!(value, Value::Nil));
    entries.map(|(key, value)| Some((key.to_string(), to_toml(value)?))).collect()
}

fn to_toml(value: &Value) -> Option<toml::Value> {
    Some(match value {
        Value::Nil => return None,
        Value::Bool(value) => toml::Value::Boolean(*value),
        Value::Int(number) => toml::Value::Integer(*number),
        Value::Float(number) => toml::Value::Float(*number),
        Value::Numeral(text) => {
            value.as_int().map_or_else(|| toml::Value::String(text.to_string()), toml::Value::Integer)
        }
        Value::List(list) => toml::Value::Array(list.items.iter().map(to_toml).collect::<Option<_>>()?),
        Value::Map(map) | Value::Object(map, _) => toml::Value::Table(to_table(&map.entries)?),
        Value::Text(_) | Value::Item(_) | Value::Bytes(_) | Value::Time(_) | Value::Scratch => {
            toml::Value::String(display::to_text(value))
        }
    })
}

/// Output format of JSON.
#[derive(Clone, Copy)]
struct JsonStyle {
    /// Escape `<`, `>` and `&`, as Go does by default.
    escaped: bool,
    /// Indent by two spaces.
    pretty: bool,
}

fn json(ctx: &mut RenderContext, args: &[Value], style: JsonStyle) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    ctx.check_text_size(value.weight())?;
    let mut out = String::new();
    write_json(&mut out, value, style, 0)?;
    ctx.check_text_size(out.len())?;
    Ok(Value::text(out))
}

/// Writes JSON like Go's `encoding/json`, whose escapes and numbers differ from those of `serde_json`.
fn write_json(out: &mut String, value: &Value, style: JsonStyle, depth: usize) -> Result<(), EvalError> {
    match value {
        Value::Nil => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Int(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Map(_) if value.as_int().is_some() => write!(out, "{}", value.as_int().unwrap_or(0)).unwrap_or_default(),
        Value::Float(number) => out.push_str(&json_number(*number)?),
        Value::Numeral(text) => out.push_str(text),
        Value::Time(at) => write_text(out, &time_layout::rfc3339(at), style.escaped),
        Value::Text(_) | Value::Item(_) | Value::Bytes(_) | Value::Scratch => {
            write_text(out, &display::to_text(value), style.escaped);
        }
        Value::List(list) if list.items.is_empty() => out.push_str("[]"),
        Value::List(list) => {
            for (index, item) in list.items.iter().enumerate() {
                out.push(if index == 0 { '[' } else { ',' });
                new_line(out, style, depth + 1);
                write_json(out, item, style, depth + 1)?;
            }
            new_line(out, style, depth);
            out.push(']');
        }
        Value::Map(map) | Value::Object(map, _) if map.entries.is_empty() => out.push_str("{}"),
        Value::Map(map) | Value::Object(map, _) => {
            for (index, (key, item)) in map.visible().into_iter().enumerate() {
                out.push(if index == 0 { '{' } else { ',' });
                new_line(out, style, depth + 1);
                write_text(out, key, style.escaped);
                out.push_str(if style.pretty { ": " } else { ":" });
                write_json(out, item, style, depth + 1)?;
            }
            new_line(out, style, depth);
            out.push('}');
        }
    }
    Ok(())
}

fn new_line(out: &mut String, style: JsonStyle, depth: usize) {
    if style.pretty {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    }
}

pub(super) fn json_number(number: f64) -> Result<String, EvalError> {
    if !number.is_finite() {
        return Err(EvalError(format!("JSON has no {}", display::float_text(number))));
    }
    if number != 0.0 && !(1e-6..1e21).contains(&number.abs()) {
        let text = format!("{number:e}");
        return Ok(if text.contains("e-") { text } else { text.replace('e', "e+") });
    }
    Ok(format!("{number}"))
}

fn write_text(out: &mut String, text: &str, escaped: bool) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '<' | '>' | '&' if escaped => write!(out, "\\u{:04x}", u32::from(c)).unwrap_or_default(),
            c if u32::from(c) < 0x20 || matches!(c, '\u{2028}' | '\u{2029}') => {
                write!(out, "\\u{:04x}", u32::from(c)).unwrap_or_default();
            }
            c => out.push(c),
        }
    }
    out.push('"');
}
