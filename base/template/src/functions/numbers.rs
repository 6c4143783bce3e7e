//! Functions of consul-template for arithmetic and parsing numbers.

use super::{FunctionList, exactly, expected, text};
use crate::value::{EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("add", |_, args| calculate(args, i64::checked_add, |a, b| a + b)),
    ("subtract", |_, args| calculate(args, i64::checked_sub, |a, b| a - b)),
    ("multiply", |_, args| calculate(args, i64::checked_mul, |a, b| a * b)),
    ("divide", |_, args| {
        not_zero(args)?;
        calculate(args, i64::checked_div, |a, b| a / b)
    }),
    ("modulo", |_, args| {
        not_zero(args)?;
        calculate(args, i64::checked_rem, |a, b| a % b)
    }),
    ("minimum", |_, args| calculate(args, |a, b| Some(a.min(b)), f64::min)),
    ("maximum", |_, args| calculate(args, |a, b| Some(a.max(b)), f64::max)),
    ("parseBool", |_, args| match text_argument(args)? {
        "" => Ok(Value::Bool(false)),
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
        other => Err(EvalError(format!("{other:?} is not a boolean"))),
    }),
    ("parseInt", |_, args| parse(args, "an integer", |s| s.parse().ok().map(Value::Int))),
    ("parseUint", |_, args| {
        parse(args, "a non-negative integer", |s| s.parse().ok().filter(|number| *number >= 0).map(Value::Int))
    }),
    ("parseFloat", |_, args| match text_argument(args)? {
        "" => Ok(Value::Float(0.0)),
        s => s.parse().map(Value::Float).map_err(|_| EvalError(format!("{s:?} is not a number"))),
    }),
];

fn text_argument(args: &[Value]) -> Result<&str, EvalError> {
    let [s] = exactly(args)?;
    text(s)
}

fn parse(args: &[Value], what: &str, read: impl Fn(&str) -> Option<Value>) -> Result<Value, EvalError> {
    match text_argument(args)? {
        "" => Ok(Value::Int(0)),
        s => read(s).ok_or_else(|| EvalError(format!("{s:?} is not {what}"))),
    }
}

fn not_zero(args: &[Value]) -> Result<(), EvalError> {
    let [by, _] = exactly(args)?;
    match by {
        Value::Int(_) | Value::Numeral(_) if by.as_int() == Some(0) => Err("division by zero".into()),
        Value::Float(number) if *number == 0.0 => Err("division by zero".into()),
        _ => Ok(()),
    }
}

/// Applies an operation with the arguments swapped, so that `5 | subtract 3` is 2.
fn calculate(
    args: &[Value],
    on_ints: fn(i64, i64) -> Option<i64>,
    on_floats: fn(f64, f64) -> f64,
) -> Result<Value, EvalError> {
    let [b, a] = exactly(args)?;
    if let (Some(a), Some(b)) = (a.as_int(), b.as_int()) {
        return on_ints(a, b).map(Value::Int).ok_or_else(|| "the result is too large".into());
    }
    Ok(Value::Float(on_floats(float(a)?, float(b)?)))
}

/// The number of an argument as a float.
#[expect(clippy::cast_precision_loss, reason = "expected when integers and floats are mixed")]
pub(super) fn float(value: &Value) -> Result<f64, EvalError> {
    match value {
        Value::Int(number) => Ok(*number as f64),
        Value::Float(number) => Ok(*number),
        Value::Numeral(text) => text.parse().map_err(|_| expected("a number", value)),
        value => Err(expected("a number", value)),
    }
}
