//! Functions of Go for a JSON document. There, nil stands for an empty field, which in Go has the zero of its type.

use super::{FunctionList, basics, find};
use crate::context::RenderContext;
use crate::value::{EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("len", |ctx, args| if let [Value::Nil] = args { Ok(Value::Int(0)) } else { call_go("len", ctx, args) }),
    ("index", |ctx, args| match args {
        [Value::Nil, Value::Text(_), ..] => Ok(Value::Nil),
        _ => call_go("index", ctx, args),
    }),
    ("eq", |ctx, args| call_go("eq", ctx, &with_zeros(args))),
    ("ne", |ctx, args| call_go("ne", ctx, &with_zeros(args))),
];

fn call_go(name: &str, ctx: &mut RenderContext, args: &[Value]) -> Result<Value, EvalError> {
    find(basics::TABLE, name).ok_or("is no function of Go")?(ctx, args)
}

/// Replaces nil by the zero of what it is compared with.
fn with_zeros(args: &[Value]) -> Vec<Value> {
    let zeros = [Value::text(""), Value::Int(0), Value::Bool(false)];
    let zero = zeros.iter().find(|zero| args.iter().any(|value| value.kind() == zero.kind()));
    args.iter().map(|value| zero.filter(|_| *value == Value::Nil).unwrap_or(value).clone()).collect()
}
