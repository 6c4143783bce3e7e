//! Built-in functions of Go's `text/template`, except `and` and `or`.

use std::cmp::Ordering;

use super::printf::printf;
use super::{FunctionList, at_least, exactly, expected, int, text};
use crate::context::RenderContext;
use crate::display;
use crate::value::{EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("not", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Bool(!value.is_true()))
    }),
    ("eq", |_, args| {
        let [first, others @ ..] = at_least(args, 2)? else { return Ok(Value::Nil) };
        for other in others {
            if equal(first, other)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
    ("ne", |_, args| {
        let [a, b] = exactly(args)?;
        Ok(Value::Bool(!equal(a, b)?))
    }),
    ("lt", |_, args| compare(args, |order| order == Ordering::Less)),
    ("le", |_, args| compare(args, |order| order != Ordering::Greater)),
    ("gt", |_, args| compare(args, |order| order == Ordering::Greater)),
    ("ge", |_, args| compare(args, |order| order != Ordering::Less)),
    ("len", |_, args| {
        let [value] = exactly(args)?;
        length(value).map(Value::int).ok_or_else(|| expected("a string, list or map", value))
    }),
    ("index", |_, args| {
        let [value, keys @ ..] = at_least(args, 1)? else { return Ok(Value::Nil) };
        keys.iter().try_fold(value.clone(), |value, key| index(&value, key))
    }),
    ("slice", |_, args| slice(args)),
    ("call", |_, _| Err("values cannot be functions".into())),
    ("print", |ctx, args| print(ctx, args).map(Value::text)),
    ("println", |ctx, args| {
        ctx.check_text_size(weight(args))?;
        let texts: Vec<_> = args.iter().map(display::to_text).collect();
        Ok(Value::text(texts.join(" ") + "\n"))
    }),
    ("printf", |ctx, args| printf(ctx, args)),
    ("html", |ctx, args| escaped(ctx, args, gotmpl::html_escape)),
    ("js", |ctx, args| escaped(ctx, args, gotmpl::js_escape)),
    ("urlquery", |ctx, args| escaped(ctx, args, gotmpl::url_encode)),
];

/// The printed size of values in bytes, at most.
pub(super) fn weight(values: &[Value]) -> usize {
    values.iter().map(Value::weight).fold(0, usize::saturating_add)
}

/// The length of a string in bytes, or the number of entries of a list or map.
pub(super) fn length(value: &Value) -> Option<usize> {
    match value {
        Value::Text(text) | Value::Numeral(text) => Some(text.len()),
        Value::Item(item) => Some(item.value.len()),
        Value::Bytes(bytes) => Some(bytes.len()),
        Value::List(list) => Some(list.items.len()),
        Value::Map(map) | Value::Object(map, _) => Some(map.entries.len()),
        Value::Nil | Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Time(_) | Value::Scratch => None,
    }
}

fn incomparable(a: &Value, b: &Value) -> EvalError {
    EvalError(format!("cannot compare {} with {}", a.kind(), b.kind()))
}

fn equal(a: &Value, b: &Value) -> Result<bool, EvalError> {
    match (a, b) {
        (Value::Nil, _) | (_, Value::Nil) => Ok(matches!((a, b), (Value::Nil, Value::Nil))),
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        (a, b) if a.as_int().is_some() && b.as_int().is_some() => Ok(a.as_int() == b.as_int()),
        (Value::Float(a), Value::Float(b)) => Ok(a == b),
        (Value::Time(a), Value::Time(b)) => Ok(a == b),
        (a, b) => match (a.as_text(), b.as_text()) {
            (Some(a), Some(b)) => Ok(a == b),
            _ => Err(incomparable(a, b)),
        },
    }
}

fn compare(args: &[Value], holds: fn(Ordering) -> bool) -> Result<Value, EvalError> {
    let [a, b] = exactly(args)?;
    let order = match (a, b) {
        (a, b) if a.as_int().is_some() && b.as_int().is_some() => Some(a.as_int().cmp(&b.as_int())),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (a, b) => a.as_text().zip(b.as_text()).map(|(a, b)| a.cmp(b)),
    };
    order.map(|order| Value::Bool(holds(order))).ok_or_else(|| incomparable(a, b))
}

/// An item of a list, an entry of a map (nil if missing) or a byte of a string.
pub(super) fn index(value: &Value, key: &Value) -> Result<Value, EvalError> {
    if let Value::Nil = value {
        return Err("cannot index nil".into());
    }
    if let Some(entries) = value.as_map() {
        let missing = || match value {
            Value::Object(..) => Value::missing_item(),
            Value::Map(map) if map.has_text_values => Value::text(""),
            _ => Value::Nil,
        };
        return Ok(entries.get(text(key)?).cloned().unwrap_or_else(missing));
    }
    let out_of_range = || EvalError(format!("index {} is out of range", display::to_text(key)));
    let position = usize::try_from(int(key)?).map_err(|_| out_of_range())?;
    if let Some(items) = value.as_list() {
        return items.get(position).cloned().ok_or_else(out_of_range);
    }
    if let Some(text) = value.as_text() {
        return text.as_bytes().get(position).map(|byte| Value::Int(i64::from(*byte))).ok_or_else(out_of_range);
    }
    Err(expected("a list, a map or a string", value))
}

fn slice(args: &[Value]) -> Result<Value, EvalError> {
    let [value, bounds @ ..] = at_least(args, 1)? else { return Ok(Value::Nil) };
    let whole =
        length(value).filter(|_| value.as_map().is_none()).ok_or_else(|| expected("a list or a string", value))?;
    let bound = |position: usize, default: usize| match bounds.get(position) {
        None => Ok(default),
        Some(bound) => {
            let number = int(bound)?;
            usize::try_from(number)
                .ok()
                .filter(|number| *number <= whole)
                .ok_or_else(|| EvalError(format!("index {number} is out of range")))
        }
    };
    let from = bound(0, 0)?;
    let to = bound(1, whole)?;
    let capacity = bound(2, whole)?;
    if bounds.len() > 3 || from > to || to > capacity {
        return Err(EvalError(format!("invalid slice from {from} to {to}")));
    }
    match (value.as_list(), value.as_text()) {
        (Some(items), _) => Value::list(items[from..to].to_vec()),
        (None, Some(text)) => text
            .get(from..to)
            .map(Value::text)
            .ok_or_else(|| EvalError(format!("the slice from {from} to {to} splits a character"))),
        (None, None) => Err(expected("a list or a string", value)),
    }
}

fn escaped(ctx: &mut RenderContext, args: &[Value], escape: fn(&str) -> String) -> Result<Value, EvalError> {
    let plain = if let [Value::Nil] = args { "<no value>".to_owned() } else { print(ctx, args)? };
    Ok(Value::text(escape(&plain)))
}

/// Joins values, with a space between two of which neither is a string.
fn print(ctx: &RenderContext, args: &[Value]) -> Result<String, EvalError> {
    ctx.check_text_size(weight(args))?;
    let mut out = String::new();
    for (position, value) in args.iter().enumerate() {
        if position > 0 && value.as_text().is_none() && args[position - 1].as_text().is_none() {
            out.push(' ');
        }
        out.push_str(&display::to_text(value));
    }
    Ok(out)
}
