//! Functions of Sprig for defaults, types and numbers.

use super::numbers::float;
use super::sprig_text::split_first;
use super::{FunctionList, exactly, expected, text};
use crate::display;
use crate::value::{EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("default", |_, args| match args {
        [default] => Ok(default.clone()),
        [default, value] => Ok(if value.is_true() { value.clone() } else { default.clone() }),
        _ => Err("takes a default and a value".into()),
    }),
    ("empty", |_, args| exactly(args).map(|[value]| Value::Bool(!value.is_true()))),
    ("coalesce", |_, args| Ok(args.iter().find(|value| value.is_true()).cloned().unwrap_or(Value::Nil))),
    ("ternary", |_, args| {
        let [yes, no, condition] = exactly(args)?;
        match condition {
            Value::Bool(condition) => Ok(if *condition { yes.clone() } else { no.clone() }),
            other => Err(expected("a bool", other)),
        }
    }),
    ("all", |_, args| Ok(Value::Bool(args.iter().all(Value::is_true)))),
    ("any", |_, args| Ok(Value::Bool(args.iter().any(Value::is_true)))),
    ("fail", |_, args| {
        let [message] = exactly(args)?;
        Err(EvalError(text(message)?.to_owned()))
    }),
    ("kindOf", |_, args| exactly(args).map(|[value]| Value::text(kind(value)))),
    ("kindIs", |_, args| {
        let [name, value] = exactly(args)?;
        Ok(Value::Bool(text(name)? == kind(value)))
    }),
    ("add", |_, args| if args.is_empty() { Ok(Value::Int(0)) } else { fold_ints(args, i64::checked_add) }),
    ("mul", |_, args| fold_ints(args, i64::checked_mul)),
    ("max", |_, args| fold_ints(args, |a, b| Some(a.max(b)))),
    ("min", |_, args| fold_ints(args, |a, b| Some(a.min(b)))),
    ("add1", |_, args| {
        let [value] = exactly(args)?;
        as_int(value)?.checked_add(1).map(Value::Int).ok_or_else(too_large)
    }),
    ("sub", |_, args| int_operation(args, i64::checked_sub)),
    ("div", |_, args| int_operation(args, i64::checked_div)),
    ("mod", |_, args| int_operation(args, i64::checked_rem)),
    ("int", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Int(as_int(value).unwrap_or(0)))
    }),
    ("int64", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Int(as_int(value).unwrap_or(0)))
    }),
    ("atoi", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Int(text(value)?.parse().unwrap_or(0)))
    }),
    ("float64", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Float(as_float(value).unwrap_or(0.0)))
    }),
    ("typeOf", |_, args| exactly(args).map(|[value]| Value::text(type_of(value)))),
    ("typeIs", |_, args| is_type(args)),
    ("typeIsLike", |_, args| is_type(args)),
    ("deepEqual", |_, args| exactly(args).map(|[a, b]| Value::Bool(a == b))),
    ("addf", |_, args| fold_floats(args, add_decimals)),
    ("subf", |_, args| fold_floats(args, |a, b| add_decimals(a, -b))),
    ("mulf", |_, args| fold_floats(args, |a, b| with_places(a * b, places(a) + places(b)))),
    ("divf", |_, args| fold_floats(args, divide_decimals)),
    ("maxf", |_, args| fold_floats(args, f64::max)),
    ("minf", |_, args| fold_floats(args, f64::min)),
    ("add1f", |_, args| {
        let [value] = exactly(args)?;
        Ok(Value::Float(add_decimals(as_float(value)?, 1.0)))
    }),
    ("floor", |_, args| rounded(args, f64::floor)),
    ("ceil", |_, args| rounded(args, f64::ceil)),
    ("round", |_, args| {
        let (value, places, up_from) = match args {
            [value, places] => (value, places, None),
            [value, places, up_from] => (value, places, Some(as_float(up_from)?)),
            _ => return Err("takes a number, its places, and optionally the fraction from which to round up".into()),
        };
        let factor = 10_f64.powi(i32::try_from(as_int(places)?).map_err(|_| too_large())?);
        let scaled = as_float(value)? * factor;
        let rounded = match up_from {
            None => scaled.round(),
            Some(up_from) if scaled.fract() >= up_from => scaled.ceil(),
            Some(_) => scaled.floor(),
        };
        Ok(Value::Float(rounded / factor))
    }),
];

fn too_large() -> EvalError {
    "the result is too large".into()
}

/// Go's name for the kind of a value.
fn kind(value: &Value) -> &'static str {
    match value {
        Value::Nil => "invalid",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int",
        Value::Float(_) => "float64",
        Value::Text(_) | Value::Numeral(_) | Value::Item(_) | Value::Bytes(_) => "string",
        Value::List(_) => "slice",
        Value::Map(_) | Value::Object(..) => "map",
        Value::Time(_) | Value::Scratch => "struct",
    }
}

/// Go's name for the type of a value.
pub(super) fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Nil => "<nil>",
        Value::List(_) => "[]interface {}",
        Value::Map(_) | Value::Object(..) => "map[string]interface {}",
        Value::Time(_) => "time.Time",
        Value::Numeral(_) => "json.Number",
        Value::Bool(_) | Value::Int(_) | Value::Float(_) => kind(value),
        Value::Text(_) | Value::Item(_) | Value::Bytes(_) | Value::Scratch => kind(value),
    }
}

fn is_type(args: &[Value]) -> Result<Value, EvalError> {
    let [name, value] = exactly(args)?;
    Ok(Value::Bool(text(name)?.trim_start_matches('*') == type_of(value)))
}

fn fold_floats(args: &[Value], join: fn(f64, f64) -> f64) -> Result<Value, EvalError> {
    let (value, others) = split_first(args)?;
    let result = others.iter().try_fold(as_float(value)?, |sum, other| as_float(other).map(|other| join(sum, other)));
    result.map(Value::Float)
}

/// Converts an argument to an integer: parses strings and truncates floats.
#[expect(clippy::cast_possible_truncation, reason = "truncation is intended; values out of range saturate")]
fn as_int(value: &Value) -> Result<i64, EvalError> {
    match value {
        Value::Int(number) => Ok(*number),
        Value::Float(number) => Ok(*number as i64),
        Value::Bool(value) => Ok(i64::from(*value)),
        empty if !empty.is_true() => Ok(0),
        value => {
            let text = text(value)?;
            parse_int(text).ok_or_else(|| EvalError(format!("{text:?} is not an integer")))
        }
    }
}

/// Parses a decimal or hexadecimal integer, which may end in `.0`.
fn parse_int(text: &str) -> Option<i64> {
    let whole = text.split_once('.').filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
    let text = whole.map_or(text, |(whole, _)| whole);
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => i64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

/// Digits after the point in the shortest form of a number. Sprig calculates in decimal, so that 0.1 + 0.2 is 0.3;
/// rounding a result to the digits that it can have gives the same.
fn places(number: f64) -> usize {
    number.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len())
}

fn with_places(number: f64, places: usize) -> f64 {
    format!("{number:.places$}").parse().unwrap_or(number)
}

fn add_decimals(a: f64, b: f64) -> f64 {
    with_places(a + b, places(a).max(places(b)))
}

/// The quotient, rounded to 16 places.
fn divide_decimals(a: f64, b: f64) -> f64 {
    let places = places(a).max(places(b));
    let digits = |number: f64| format!("{number:.places$}").replace('.', "").parse::<i128>().ok();
    let in_decimal = || {
        let with_17_places = digits(a)?.checked_mul(10_i128.pow(17))?.checked_div(digits(b)?)?;
        format!("{}e-16", with_17_places.checked_add(5 * with_17_places.signum())? / 10).parse().ok()
    };
    in_decimal().unwrap_or(a / b)
}

fn as_float(value: &Value) -> Result<f64, EvalError> {
    if let Value::Bool(value) = value {
        return Ok(f64::from(u8::from(*value)));
    }
    match value.as_text() {
        Some(text) => text.parse().map_err(|_| EvalError(format!("{text:?} is not a number"))),
        None => float(value),
    }
}

fn rounded(args: &[Value], round: fn(f64) -> f64) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    Ok(Value::Float(round(as_float(value)?)))
}

fn fold_ints(args: &[Value], join: fn(i64, i64) -> Option<i64>) -> Result<Value, EvalError> {
    let (value, others) = split_first(args)?;
    let result = others.iter().try_fold(as_int(value)?, |sum, other| join(sum, as_int(other)?).ok_or_else(too_large));
    result.map(Value::Int)
}

fn int_operation(args: &[Value], join: fn(i64, i64) -> Option<i64>) -> Result<Value, EvalError> {
    let [a, b] = exactly(args)?;
    let failed = || {
        EvalError(format!(
            "no result for {} and {}: division by zero or overflow",
            display::to_text(a),
            display::to_text(b)
        ))
    };
    join(as_int(a)?, as_int(b)?).map(Value::Int).ok_or_else(failed)
}
