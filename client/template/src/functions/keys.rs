//! Functions for the keys of Consul, or those of `orch kv`.

use orch_go_template::functions::{exactly, text};
use orch_go_template::{EvalError, Record, Value};
use orch_model::kv::{KeyQuery, KeyValues};

use super::TaskFunctions;
use crate::context::TaskContext;
use crate::data::Dependency;

pub(super) const TABLE: TaskFunctions = &[
    ("key", |ctx, args| {
        let [name] = exactly(args)?;
        let query = KeyQuery::key(text(name)?);
        let found = value(ctx, &query)?;
        if found.is_none() && !query.name.is_empty() {
            ctx.reads.missing.insert(Dependency::Keys(query));
        }
        Ok(Value::bytes(found.unwrap_or_default()))
    }),
    ("keyExists", |ctx, args| {
        let [name] = exactly(args)?;
        Ok(Value::Bool(value(ctx, &KeyQuery::key(text(name)?))?.is_some()))
    }),
    ("keyOrDefault", |ctx, args| {
        let [name, default] = exactly(args)?;
        let found = value(ctx, &KeyQuery::key(text(name)?))?;
        let default = text(default)?;
        Ok(found.filter(|value| !value.is_empty()).map_or_else(|| Value::text(default), Value::bytes))
    }),
    ("ls", |ctx, args| pairs(ctx, args, is_child, IfEmpty::Render)),
    ("safeLs", |ctx, args| pairs(ctx, args, is_child, IfEmpty::Wait)),
    ("tree", |ctx, args| pairs(ctx, args, is_descendant, IfEmpty::Render)),
    ("safeTree", |ctx, args| pairs(ctx, args, is_descendant, IfEmpty::Wait)),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum IfEmpty {
    Render,
    Wait,
}

fn read(ctx: &mut TaskContext<'_>, query: &KeyQuery) -> Result<KeyValues, EvalError> {
    let answer = ctx.data.keys(query);
    Ok(ctx.resolve(Dependency::Keys(query.clone()), answer)?.unwrap_or_default())
}

fn value(ctx: &mut TaskContext<'_>, query: &KeyQuery) -> Result<Option<Vec<u8>>, EvalError> {
    // A name is often the value of another key, which is empty until that has arrived.
    if query.name.is_empty() { Ok(None) } else { Ok(read(ctx, query)?.into_values().next()) }
}

fn is_child(key: &str) -> bool {
    !key.is_empty() && !key.contains('/')
}

fn is_descendant(key: &str) -> bool {
    !key.is_empty() && !key.ends_with('/')
}

/// The keys of a folder whose names within it `is_listed` accepts.
fn pairs(
    ctx: &mut TaskContext<'_>,
    args: &[Value],
    is_listed: fn(&str) -> bool,
    if_empty: IfEmpty,
) -> Result<Value, EvalError> {
    let [folder] = exactly(args)?;
    if text(folder)?.is_empty() {
        return Value::list(Vec::new());
    }
    let query = KeyQuery::folder(text(folder)?);
    let mut listed = Vec::new();
    for (path, value) in read(ctx, &query)? {
        let Some(key) = path.strip_prefix(&query.name).filter(|key| is_listed(key)) else { continue };
        let fields = [("Path", Value::text(path.as_str())), ("Key", Value::text(key)), ("Value", Value::bytes(value))];
        listed.push(Value::record(Record::with_fields(&["Path", "Key", "Value"]), fields)?);
    }
    if listed.is_empty() && if_empty == IfEmpty::Wait {
        ctx.reads.missing.insert(Dependency::Keys(query));
    }
    let list = Value::list(listed)?;
    ctx.render.allocate(list.weight())?;
    Ok(list)
}
