//! Access to the task's environment and files.

use orch_go_template::functions::{exactly, text};
use orch_go_template::{EvalError, Value};

use super::TaskFunctions;

pub(super) const TABLE: TaskFunctions = &[
    ("env", |ctx, args| {
        let [name] = exactly(args)?;
        Ok(Value::text(ctx.data.env(text(name)?).unwrap_or_default()))
    }),
    ("mustEnv", |ctx, args| {
        let [name] = exactly(args)?;
        let name = text(name)?;
        ctx.data
            .env(name)
            .map(Value::text)
            .ok_or_else(|| EvalError(format!("the environment variable {name} is not set")))
    }),
    ("envOrDefault", |ctx, args| {
        let [name, default] = exactly(args)?;
        Ok(ctx.data.env(text(name)?).map_or_else(|| default.clone(), Value::text))
    }),
    ("file", |ctx, args| {
        let [path] = exactly(args)?;
        match text(path)? {
            "" => Ok(Value::text("")),
            path => ctx.read_file(path),
        }
    }),
];
