//! Functions for variables of the cluster, and the fields of their results.

use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use orch_go_template::functions::{exactly, text};
use orch_go_template::{EvalError, ObjectFields, Record, Value, to_text};

use super::TaskFunctions;
use crate::context::TaskContext;
use crate::data::{Dependency, Lookup, Variable, VariablePath, VariableRevision};

pub(super) const TABLE: TaskFunctions = &[
    ("nomadVar", |ctx, args| {
        let Some(path) = variable_path(ctx, args)? else { return Ok(Value::Nil) };
        let answer = ctx.data.variable(&path);
        let Some(variable) = ctx.resolve(Dependency::Variable(path), answer)? else { return Ok(Value::Nil) };
        // Unlike other maps, it is made of new strings.
        let value = object(&Arc::new(variable))?;
        ctx.render.allocate(value.weight())?;
        Ok(value)
    }),
    ("nomadVarExists", |ctx, args| {
        let Some(path) = variable_path(ctx, args)? else { return Ok(Value::Bool(false)) };
        let answer = ctx.data.variable_exists(&path);
        Ok(Value::Bool(ctx.resolve(Dependency::VariableExists(path), answer)?.unwrap_or(false)))
    }),
    ("nomadVarList", |ctx, args| variables(ctx, args, false)),
    ("nomadVarListSafe", |ctx, args| variables(ctx, args, true)),
];

/// The fields of a variable's `.Parent`. All but the last are those of its `.Metadata`.
const PARENT_FIELDS: &[&str] =
    &["Namespace", "Path", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime", "Items"];

/// Fails unless `region` is empty or the node's region.
pub(super) fn check_region(ctx: &TaskContext<'_>, region: &str) -> Result<(), EvalError> {
    if region.is_empty() || ctx.data.env("node.region").is_some_and(|own| own == region) {
        return Ok(());
    }
    Err(EvalError(format!("cannot read from the region {region:?}: regions are not joined")))
}

/// Parses `path`, `path@namespace` or `path@namespace.region`.
fn parse(ctx: &TaskContext<'_>, given: &Value) -> Result<VariablePath, EvalError> {
    let VariablePath { namespace, path } = VariablePath::parse(text(given)?.trim());
    let (namespace, region) = namespace.split_once('.').unwrap_or((&namespace, ""));
    check_region(ctx, region)?;
    Ok(VariablePath { namespace: namespace.to_owned(), path })
}

/// The variable that the only argument names; `None` if its path is empty.
fn variable_path(ctx: &mut TaskContext<'_>, args: &[Value]) -> Result<Option<VariablePath>, EvalError> {
    let [given] = exactly(args)?;
    let given = parse(ctx, given)?;
    let trimmed = VariablePath { path: given.path.trim_matches('/').to_owned(), ..given.clone() };
    // Slashes at the ends are ignored, unless a variable has exactly this path.
    if trimmed != given {
        let exists = ctx.data.variable_exists(&given);
        if !matches!(exists, Lookup::Unavailable(_))
            && ctx.resolve(Dependency::VariableExists(given.clone()), exists)? == Some(true)
        {
            return Ok(Some(given));
        }
    }
    Ok(Some(trimmed).filter(|trimmed| !trimmed.path.is_empty()))
}

/// The variables below a prefix. `safe` makes an empty list a missing dependency.
fn variables(ctx: &mut TaskContext<'_>, args: &[Value], safe: bool) -> Result<Value, EvalError> {
    let mut prefix = match args {
        [] => VariablePath::default(),
        args => exactly(args).and_then(|[prefix]| parse(ctx, prefix))?,
    };
    prefix.path = prefix.path.trim_start_matches('/').to_owned();
    let answer = ctx.data.variables(&prefix);
    let dependency = Dependency::Variables(prefix);
    let found = ctx.resolve(dependency.clone(), answer)?.unwrap_or_default();
    if safe && found.is_empty() {
        ctx.reads.missing.insert(dependency);
    }
    let list = Value::list(found.iter().map(metadata).collect::<Result<_, _>>()?)?;
    ctx.render.allocate(list.weight())?;
    Ok(list)
}

fn object(variable: &Arc<Variable>) -> Result<Value, EvalError> {
    Value::object(&variable.items, variable.clone())
}

impl ObjectFields for Variable {
    fn field(self: Arc<Self>, name: &str) -> Option<Result<Value, EvalError>> {
        field(&self, name)
    }

    fn item_field(self: Arc<Self>, name: &str) -> Option<Result<Value, EvalError>> {
        if matches!(name, "Metadata" | "Parent") { field(&self, name) } else { None }
    }
}

/// A field that a variable has besides its items.
fn field(variable: &Arc<Variable>, name: &str) -> Option<Result<Value, EvalError>> {
    let items = variable.items.iter().map(|(key, value)| (Arc::<str>::from(key.as_str()), Value::text(value.as_str())));
    let tuple = |(key, value): (Arc<str>, Value)| {
        let key = Value::Text(key);
        Value::record(
            Record::with_fields(&["K", "V"]),
            [("K", key.clone()), ("V", value.clone()), ("Key", key), ("Value", value)],
        )
    };
    Some(match name {
        "Keys" => Value::texts(variable.items.keys().map(String::as_str)),
        "Values" => Value::texts(variable.items.values().map(String::as_str)),
        "Tuples" => items.map(tuple).collect::<Result<_, _>>().and_then(Value::list),
        "ItemsMap" => Value::map(items.collect()),
        "Metadata" => metadata(variable),
        "Parent" => parent(variable),
        _ => return None,
    })
}

fn metadata(variable: &Variable) -> Result<Value, EvalError> {
    Value::record(
        Record::with_fields(PARENT_FIELDS).printed_as(variable.path.path.as_str()),
        metadata_fields(variable)?,
    )
}

fn parent(variable: &Arc<Variable>) -> Result<Value, EvalError> {
    let more = [("Items", object(variable)?), ("Metadata", metadata(variable)?)];
    Value::record(Record::with_fields(PARENT_FIELDS), metadata_fields(variable)?.into_iter().chain(more))
}

fn metadata_fields(variable: &Variable) -> Result<[(&'static str, Value); 6], EvalError> {
    let VariableRevision { create_index, modify_index, create_time, modify_time } = variable.revision;
    let index = |index: u64| Value::Int(i64::try_from(index).unwrap_or(i64::MAX));
    Ok([
        ("Namespace", Value::text(variable.path.namespace.as_str())),
        ("Path", Value::text(variable.path.path.as_str())),
        ("CreateIndex", index(create_index)),
        ("ModifyIndex", index(modify_index)),
        ("CreateTime", nanoseconds(create_time)?),
        ("ModifyTime", nanoseconds(modify_time)?),
    ])
}

/// A number of nanoseconds since 1970 that is printed as a time, and has that time in its field `Time`.
fn nanoseconds(number: i64) -> Result<Value, EvalError> {
    let at = Value::Time(Timestamp::from_nanosecond(number.into()).unwrap_or_default().to_zoned(TimeZone::UTC).into());
    let record = Record { number: Some(number), ..Record::with_fields(&[]).printed_as(to_text(&at)) };
    Value::record(record, [("Time", at)])
}
