//! Text of values, formatted as Go does it.

use std::fmt::Write;

use crate::time_layout;
use crate::value::{Map, Value};

/// Power of ten from which `%v` uses an exponent.
const EXPONENT_FROM: i32 = 6;

/// Appends the output of an action such as `{{ .name }}`.
pub(crate) fn write_action(value: &Value, nil_text: &str, out: &mut Vec<u8>) {
    match value {
        Value::Nil => out.extend_from_slice(nil_text.as_bytes()),
        Value::Bytes(bytes) => out.extend_from_slice(bytes),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Float(_)
        | Value::Text(_)
        | Value::Numeral(_)
        | Value::List(_)
        | Value::Map(_)
        | Value::Time(_)
        | Value::Item(_)
        | Value::Object(..)
        | Value::Scratch => out.extend_from_slice(to_text(value).as_bytes()),
    }
}

/// Formats a value like `%v`.
pub fn to_text(value: &Value) -> String {
    let mut out = String::new();
    write_value(value, &mut out);
    out
}

fn write_value(value: &Value, out: &mut String) {
    match value {
        Value::Nil => out.push_str("<nil>"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Int(number) => write!(out, "{number}").unwrap_or_default(),
        Value::Float(number) => out.push_str(&float_text(*number)),
        Value::Text(text) | Value::Numeral(text) => out.push_str(text),
        Value::Item(item) => out.push_str(&item.value),
        Value::Bytes(bytes) => out.push_str(&String::from_utf8_lossy(bytes)),
        Value::Time(at) => out.push_str(&time_layout::default_text(at)),
        Value::Scratch => out.push_str("scratch"),
        Value::List(list) => {
            out.push('[');
            for (index, item) in list.items.iter().enumerate() {
                if index > 0 {
                    out.push(' ');
                }
                write_value(item, out);
            }
            out.push(']');
        }
        Value::Map(map) | Value::Object(map, _) => write_map(map, out),
    }
}

fn write_map(map: &Map, out: &mut String) {
    if let Some(text) = map.record.as_ref().and_then(|record| record.text.as_ref()) {
        return out.push_str(text);
    }
    let is_record = map.record.is_some();
    out.push_str(if is_record { "{" } else { "map[" });
    for (index, (key, item)) in map.visible().into_iter().enumerate() {
        if index > 0 {
            out.push(' ');
        }
        if !is_record {
            out.push_str(key);
            out.push(':');
        }
        write_value(item, out);
    }
    out.push(if is_record { '}' } else { ']' });
}

/// Formats a number like `%v`: the shortest digits that represent it, with an exponent below 10^-4 and from 10^6.
pub(crate) fn float_text(number: f64) -> String {
    if number.is_nan() {
        return "NaN".into();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf".into() } else { "-Inf".into() };
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if number != 0.0 && !(-4..EXPONENT_FROM).contains(&exponent) {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{digits}e{sign}{:02}", exponent.abs());
    }
    format!("{number}")
}
