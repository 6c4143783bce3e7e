//! Functions of consul-template for lists and maps.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{FunctionList, at_least, exactly, expected, list, map, text};
use crate::context::RenderContext;
use crate::value::{Entries, EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("in", |_, args| {
        let [all, wanted] = exactly(args)?;
        contains(all, wanted).map(Value::Bool)
    }),
    ("contains", |_, args| {
        let [wanted, all] = exactly(args)?;
        contains(all, wanted).map(Value::Bool)
    }),
    ("containsAll", |ctx, args| compare_contained(ctx, args, |found, wanted| found == wanted)),
    ("containsAny", |ctx, args| compare_contained(ctx, args, |found, _| found > 0)),
    ("containsNone", |ctx, args| compare_contained(ctx, args, |found, _| found == 0)),
    ("containsNotAll", |ctx, args| compare_contained(ctx, args, |found, wanted| found < wanted)),
    ("loop", |ctx, args| {
        let (from, to) = match at_least(args, 1)? {
            [to] => (0, number(to)?),
            [from, to] => (number(from)?, number(to)?),
            _ => return Err("takes one or two numbers".into()),
        };
        number_range(ctx, from, to, 1)
    }),
    ("byKey", |_, args| {
        let [pairs] = exactly(args)?;
        let mut groups = BTreeMap::<Arc<str>, Entries>::new();
        for pair in list(pairs)? {
            let key = text(field(pair, "Key")?)?;
            let entries = map(pair)?;
            let Some((top, rest)) = key.split_once('/') else { continue };
            let mut entries = entries.clone();
            entries.insert("Key".into(), Value::text(rest));
            groups.entry(top.into()).or_default().insert(rest.into(), Value::map(entries)?);
        }
        let groups = groups.into_iter().map(|(top, entries)| Ok((top, Value::map(entries)?)));
        Value::map(groups.collect::<Result<_, EvalError>>()?)
    }),
    ("byTag", |_, args| {
        let [services] = exactly(args)?;
        let mut tagged = BTreeMap::<Arc<str>, Vec<Value>>::new();
        for service in list(services)? {
            for tag in list(field(service, "Tags")?)? {
                tagged.entry(text(tag)?.into()).or_default().push(service.clone());
            }
        }
        let tagged = tagged.into_iter().map(|(tag, services)| Ok((tag, Value::list(services)?)));
        Value::map(tagged.collect::<Result<_, EvalError>>()?)
    }),
    ("explode", |ctx, args| {
        let [pairs] = exactly(args)?;
        let pairs = list(pairs)?.iter().map(|pair| Ok((text(field(pair, "Key")?)?, field(pair, "Value")?)));
        explode(ctx, pairs.collect::<Result<Vec<_>, EvalError>>()?)
    }),
    ("explodeMap", |ctx, args| {
        let [entries] = exactly(args)?;
        explode(ctx, map(entries)?.iter().map(|(key, value)| (&**key, value)).collect())
    }),
    ("merge", |ctx, args| merged(ctx, args, false)),
    ("mergeMap", |ctx, args| merged(ctx, args, false)),
    ("mergeMapWithOverride", |ctx, args| merged(ctx, args, true)),
    ("scratch", |_, args| exactly(args).map(|[]| Value::Scratch)),
];

fn field<'a>(value: &'a Value, name: &str) -> Result<&'a Value, EvalError> {
    let entries = value.as_map().ok_or_else(|| expected("a map", value))?;
    entries.get(name).ok_or_else(|| EvalError(format!("an item has no field {name}")))
}

/// An integer, also written as a string.
fn number(value: &Value) -> Result<i64, EvalError> {
    match (value, value.as_text()) {
        (Value::Int(number), _) => Ok(*number),
        (_, Some(text)) => text.parse().map_err(|_| EvalError(format!("{text:?} is not a number"))),
        (value, None) => Err(expected("a number", value)),
    }
}

/// The integers from `from` up or down to `to`, without `to`.
pub(super) fn number_range(ctx: &mut RenderContext, from: i64, to: i64, step: i64) -> Result<Value, EvalError> {
    let count = match step {
        0 => 0,
        step if step > 0 && to > from => to.abs_diff(from).div_ceil(step.unsigned_abs()),
        step if step < 0 && to < from => to.abs_diff(from).div_ceil(step.unsigned_abs()),
        _ => 0,
    };
    ctx.allocate(usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(size_of::<Value>()))?;
    let numbers = std::iter::successors(Some(from), |number| number.checked_add(step));
    Value::list(numbers.take(usize::try_from(count).unwrap_or(0)).map(Value::Int).collect())
}

/// Whether a list, the values of a map or a string contain a value.
pub(super) fn contains(all: &Value, wanted: &Value) -> Result<bool, EvalError> {
    if let (Some(all), Some(wanted)) = (all.as_text(), wanted.as_text()) {
        return Ok(all.contains(&**wanted));
    }
    if let Some(entries) = all.as_map() {
        return Ok(entries.values().any(|value| value == wanted));
    }
    Ok(list(all)?.contains(wanted))
}

fn compare_contained(
    ctx: &mut RenderContext,
    args: &[Value],
    holds: fn(usize, usize) -> bool,
) -> Result<Value, EvalError> {
    let [wanted, all] = exactly(args)?;
    let wanted = list(wanted)?;
    let all = list(all)?;
    let mut found = 0;
    for wanted in wanted {
        ctx.count_step()?;
        found += usize::from(all.contains(wanted));
    }
    Ok(Value::Bool(holds(found, wanted.len())))
}

/// A tree of values by the components of their keys, such as `a/b/c`.
#[derive(Default)]
struct KeyTree(BTreeMap<Arc<str>, KeyNode>);

enum KeyNode {
    Value(Value),
    Tree(KeyTree),
}

/// Maximum number of components of a key. Building the tree is recursive.
const MAX_PARTS: usize = 100;

fn explode(ctx: &mut RenderContext, pairs: Vec<(&str, &Value)>) -> Result<Value, EvalError> {
    let mut root = KeyTree::default();
    for (key, value) in pairs {
        let parts: Vec<&str> = key.trim_matches('/').split('/').collect();
        if parts.len() > MAX_PARTS {
            return Err(EvalError(format!("a key has more than {MAX_PARTS} parts")));
        }
        ctx.allocate(parts.len().saturating_mul(64).saturating_add(key.len()))?;
        let Some((name, path)) = parts.split_last() else { continue };
        let mut at = &mut root;
        for part in path {
            let leaf = at.0.entry((*part).into()).or_insert_with(|| KeyNode::Tree(KeyTree::default()));
            at = match leaf {
                KeyNode::Tree(branch) => branch,
                KeyNode::Value(_) => return Err(EvalError(format!("{key:?} is below a key that has a value"))),
            };
        }
        at.0.insert((*name).into(), KeyNode::Value(value.clone()));
    }
    root.into_value()
}

impl KeyTree {
    fn into_value(self) -> Result<Value, EvalError> {
        let entries = self.0.into_iter().map(|(key, leaf)| match leaf {
            KeyNode::Value(value) => Ok((key, value)),
            KeyNode::Tree(branch) => Ok((key, branch.into_value()?)),
        });
        Value::map(entries.collect::<Result<_, EvalError>>()?)
    }
}

fn merged(ctx: &mut RenderContext, args: &[Value], over: bool) -> Result<Value, EvalError> {
    let [first, others @ ..] = at_least(args, 1)? else { return Ok(Value::Nil) };
    others.iter().try_fold(first.clone(), |into, from| merge(ctx, &into, from, over))
}

/// Merges the map `from` into `into`.
///
/// Of a key in both, nested maps are merged. Other values stay unless they are empty or `over` is set.
pub(super) fn merge(ctx: &mut RenderContext, into: &Value, from: &Value, over: bool) -> Result<Value, EvalError> {
    let mut entries = map(into)?.clone();
    let from = map(from)?;
    ctx.allocate(entries.len().saturating_add(from.len()).saturating_mul(64))?;
    for (key, theirs) in from {
        let value = match entries.get(key) {
            Some(own) if own.as_map().is_some() && theirs.as_map().is_some() => merge(ctx, own, theirs, over)?,
            Some(own) if own.is_true() && !over => continue,
            Some(_) | None => theirs.clone(),
        };
        entries.insert(key.clone(), value);
    }
    Value::map(entries)
}
