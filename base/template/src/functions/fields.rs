//! Fields and methods of values, such as `.Name` and `.Tags.Contains "x"`.

use super::{at_least, exactly, key, map, sprig_versions, text, time};
use crate::context::RenderContext;
use crate::time_layout;
use crate::value::{Entries, EvalError, Value};

/// A field of a value: the entry of a map, or a method without arguments.
///
/// A missing map key is nil, and a missing item of an object is empty. Both are errors if `strict` is set.
pub(crate) fn get(value: &Value, name: &str, strict: bool) -> Result<Value, EvalError> {
    let none = || if strict { Err(EvalError(format!("the map has no key {name:?}"))) } else { Ok(Value::Nil) };
    match value {
        Value::Nil => none(),
        Value::Map(map) => match (map.entries.get(name), map.record.as_ref().and_then(|record| record.text.as_ref())) {
            (Some(value), _) => Ok(value.clone()),
            (None, Some(text)) if name == "String" => Ok(Value::Text(text.clone())),
            (None, _) if map.has_text_values => none().map(|_| Value::text("")),
            (None, _) => none(),
        },
        Value::Object(map, fields) => match map.entries.get(name) {
            Some(value) => Ok(value.clone()),
            None => fields.clone().field(name).unwrap_or_else(|| none().map(|_| Value::missing_item())),
        },
        Value::Item(item) => match name {
            "Key" => Ok(Value::Text(item.key.clone())),
            "Value" | "String" => Ok(Value::Text(item.value.clone())),
            _ => {
                let field = item.object.clone().and_then(|fields| fields.item_field(name));
                field.unwrap_or_else(|| Err(no_field(name, value)))
            }
        },
        Value::Numeral(text) if name == "String" => Ok(Value::Text(text.clone())),
        Value::Numeral(_) if name == "Int64" => value.as_int().map(Value::Int).ok_or_else(|| no_field(name, value)),
        Value::Time(at) => time::field(at, name).ok_or_else(|| no_field(name, value)),
        Value::Bool(_)
        | Value::Int(_)
        | Value::Float(_)
        | Value::Text(_)
        | Value::Numeral(_)
        | Value::Bytes(_)
        | Value::List(_)
        | Value::Scratch => Err(no_field(name, value)),
    }
}

fn no_field(name: &str, value: &Value) -> EvalError {
    EvalError(format!("{} has no field {name:?}", value.kind()))
}

/// Calls a method with arguments.
pub(crate) fn call(ctx: &mut RenderContext, value: &Value, method: &str, args: &[Value]) -> Result<Value, EvalError> {
    match (value, method) {
        (Value::Scratch, _) => scratch(ctx, method, args),
        (Value::List(list), "Contains") => {
            let [wanted] = exactly(args)?;
            Ok(Value::Bool(list.items.contains(wanted)))
        }
        (Value::Time(at), "Format") => {
            let [layout] = exactly(args)?;
            Ok(Value::text(time_layout::format(at, text(layout)?)))
        }
        (Value::Map(version), "Compare") if version.record.is_some() => sprig_versions::compare(value, args),
        (value, _) => Err(EvalError(format!("{} has no such method", value.kind()))),
    }
}

/// The methods of `scratch`, which stores values while a template is rendered.
fn scratch(ctx: &mut RenderContext, method: &str, args: &[Value]) -> Result<Value, EvalError> {
    let nothing = || Value::text("");
    match method {
        "Key" => {
            let [name] = exactly(args)?;
            Ok(Value::Bool(ctx.scratch.contains_key(text(name)?)))
        }
        "Get" => {
            let [name] = exactly(args)?;
            Ok(ctx.scratch.get(text(name)?).cloned().unwrap_or(Value::Nil))
        }
        "Set" | "SetX" => {
            let [name, value] = exactly(args)?;
            let name = key(name)?;
            ctx.allocate(name.len() + 64)?;
            if method == "Set" || !ctx.scratch.contains_key(&name) {
                ctx.scratch.insert(name, value.clone());
            }
            Ok(nothing())
        }
        "MapSet" | "MapSetX" => {
            let [name, inner, value] = exactly(args)?;
            let name = key(name)?;
            let inner = key(inner)?;
            let mut entries = match ctx.scratch.get(&name) {
                None => Entries::new(),
                Some(value) => map(value)?.clone(),
            };
            ctx.allocate(entries.len().saturating_mul(64))?;
            if method == "MapSet" || !entries.contains_key(&inner) {
                entries.insert(inner, value.clone());
            }
            ctx.scratch.insert(name, Value::map(entries)?);
            Ok(nothing())
        }
        "MapValues" => {
            let [name] = at_least(args, 1)? else { return Err("takes one argument".into()) };
            match ctx.scratch.get(text(name)?) {
                None => Value::list(Vec::new()),
                Some(value) => Value::list(map(value)?.values().cloned().collect()),
            }
        }
        _ => Err("scratch has the methods Key, Get, Set, SetX, MapSet, MapSetX and MapValues".into()),
    }
}
