//! Functions of Sprig for lists and maps.
//!
//! Values are immutable. Functions such as `set` return a new map; see [`MUTATING`](super::MUTATING).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::collections::{contains, merge, number_range};
use super::sprig_text::split_first;
use super::{FunctionList, exactly, int, key, list, map, text};
use crate::context::RenderContext;
use crate::value::{Entries, EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("list", |_, args| Value::list(args.to_vec())),
    ("tuple", |_, args| Value::list(args.to_vec())),
    ("first", |_, args| map_list(args, |items| Ok(items.first().cloned().unwrap_or(Value::Nil)))),
    ("last", |_, args| map_list(args, |items| Ok(items.last().cloned().unwrap_or(Value::Nil)))),
    ("rest", |_, args| map_list(args, |items| Value::list(items.iter().skip(1).cloned().collect()))),
    ("initial", |_, args| map_list(args, |items| Value::list(items[..items.len().saturating_sub(1)].to_vec()))),
    ("reverse", |_, args| map_list(args, |items| Value::list(items.iter().rev().cloned().collect()))),
    ("compact", |_, args| {
        map_list(args, |items| Value::list(items.iter().filter(|item| item.is_true()).cloned().collect()))
    }),
    ("uniq", |ctx, args| {
        let [items] = exactly(args)?;
        let mut kept: Vec<Value> = Vec::new();
        for item in list(items)? {
            ctx.count_step()?;
            if !kept.contains(item) {
                kept.push(item.clone());
            }
        }
        Value::list(kept)
    }),
    ("append", |_, args| appended(args)),
    ("push", |_, args| appended(args)),
    ("prepend", |_, args| {
        let [items, item] = exactly(args)?;
        Value::list(std::iter::once(item).chain(list(items)?).cloned().collect())
    }),
    ("concat", |_, args| {
        let lists = args.iter().map(list).collect::<Result<Vec<_>, _>>()?;
        Value::list(lists.concat())
    }),
    ("without", |ctx, args| {
        let (items, unwanted) = split_first(args)?;
        let mut kept = Vec::new();
        for item in list(items)? {
            ctx.count_step()?;
            if !unwanted.contains(item) {
                kept.push(item.clone());
            }
        }
        Value::list(kept)
    }),
    ("has", |_, args| {
        let [item, items] = exactly(args)?;
        contains(items, item).map(Value::Bool)
    }),
    ("slice", |_, args| {
        let (items, bounds) = split_first(args)?;
        let items = list(items)?;
        let bound = |index: usize, default| match bounds.get(index) {
            None => Ok(default),
            Some(bound) => int(bound).map(|bound| usize::try_from(bound).unwrap_or(usize::MAX)),
        };
        let from = bound(0, 0)?;
        let to = bound(1, items.len())?;
        let part = items.get(from..to).ok_or_else(|| EvalError(format!("invalid slice from {from} to {to}")))?;
        Value::list(part.to_vec())
    }),
    ("chunk", |_, args| {
        let [size, items] = exactly(args)?;
        let size = usize::try_from(int(size)?).ok().filter(|size| *size > 0);
        let size = size.ok_or_else(|| EvalError::from("the chunk size must be at least 1"))?;
        let pieces = list(items)?.chunks(size).map(|piece| Value::list(piece.to_vec()));
        Value::list(pieces.collect::<Result<_, _>>()?)
    }),
    ("until", |ctx, args| {
        let [to] = exactly(args)?;
        let to = int(to)?;
        number_range(ctx, 0, to, to.signum())
    }),
    ("untilStep", |ctx, args| {
        let [from, to, step] = exactly(args)?;
        number_range(ctx, int(from)?, int(to)?, int(step)?)
    }),
    ("seq", |ctx, args| {
        let (from, to, step) = match args {
            [] => return Ok(Value::text("")),
            [to] => (1, int(to)?, None),
            [from, to] => (int(from)?, int(to)?, None),
            [from, step, to] => (int(from)?, int(to)?, Some(int(step)?)),
            _ => return Err("takes at most three numbers".into()),
        };
        let step = step.unwrap_or(if to < from { -1 } else { 1 });
        let numbers = number_range(ctx, from, to.saturating_add(step.signum()), step)?;
        let shown: Vec<String> = list(&numbers)?.iter().map(crate::display::to_text).collect();
        Ok(Value::text(shown.join(" ")))
    }),
    ("dict", |ctx, args| {
        let key = |name: &Value| match name.as_text() {
            Some(name) => Ok(name.clone()),
            None => ctx.check_text_size(name.weight()).map(|()| crate::display::to_text(name).into()),
        };
        let entries = args.chunks(2).map(|pair| match pair {
            [name, value] => Ok((key(name)?, value.clone())),
            [name] => Ok((key(name)?, Value::text(""))),
            _ => Err("takes pairs of keys and values".into()),
        });
        Value::map(entries.collect::<Result<_, EvalError>>()?)
    }),
    ("get", |_, args| {
        let [entries, name] = exactly(args)?;
        Ok(map(entries)?.get(text(name)?).cloned().unwrap_or_else(|| Value::text("")))
    }),
    ("hasKey", |_, args| {
        let [entries, name] = exactly(args)?;
        Ok(Value::Bool(map(entries)?.contains_key(text(name)?)))
    }),
    ("set", |_, args| {
        let [entries, name, value] = exactly(args)?;
        let mut entries = map(entries)?.clone();
        entries.insert(key(name)?, value.clone());
        Value::map(entries)
    }),
    ("unset", |_, args| {
        let [entries, name] = exactly(args)?;
        let mut entries = map(entries)?.clone();
        entries.remove(text(name)?);
        Value::map(entries)
    }),
    ("keys", |_, args| {
        let maps = args.iter().map(map).collect::<Result<Vec<_>, _>>()?;
        Value::texts(maps.into_iter().flat_map(|entries| entries.keys().cloned()))
    }),
    ("values", |_, args| {
        let [entries] = exactly(args)?;
        Value::list(map(entries)?.values().cloned().collect())
    }),
    ("pluck", |_, args| {
        let (name, maps) = split_first(args)?;
        let name = text(name)?;
        let found =
            maps.iter().filter_map(|entries| map(entries).map(|entries| entries.get(name).cloned()).transpose());
        Value::list(found.collect::<Result<_, _>>()?)
    }),
    ("pick", |_, args| filtered(args, true)),
    ("omit", |_, args| filtered(args, false)),
    ("merge", |ctx, args| merged(ctx, args, false)),
    ("mergeOverwrite", |ctx, args| merged(ctx, args, true)),
    ("deepCopy", |_, args| exactly(args).map(|[value]| value.clone())),
    ("dig", |_, args| {
        let [path @ .., default, entries] = args else { return Err("takes keys, a default and a map".into()) };
        let mut at = entries.clone();
        for name in path {
            let found = map(&at)?.get(text(name)?).cloned();
            let Some(found) = found else { return Ok(default.clone()) };
            at = found;
        }
        Ok(at)
    }),
];

fn map_list(args: &[Value], change: impl Fn(&[Value]) -> Result<Value, EvalError>) -> Result<Value, EvalError> {
    let [items] = exactly(args)?;
    change(list(items)?)
}

fn appended(args: &[Value]) -> Result<Value, EvalError> {
    let [items, item] = exactly(args)?;
    Value::list(list(items)?.iter().chain([item]).cloned().collect())
}

/// Only the entries with the given keys, or all others.
fn filtered(args: &[Value], wanted: bool) -> Result<Value, EvalError> {
    let (entries, names) = split_first(args)?;
    let names = names.iter().map(key).collect::<Result<BTreeSet<Arc<str>>, _>>()?;
    let kept = map(entries)?.iter().filter(|(name, _)| names.contains(&**name) == wanted);
    Value::map(kept.map(|(name, value)| (name.clone(), value.clone())).collect::<Entries>())
}

fn merged(ctx: &mut RenderContext, args: &[Value], over: bool) -> Result<Value, EvalError> {
    let (into, others) = split_first(args)?;
    others.iter().try_fold(into.clone(), |into, from| merge(ctx, &into, from, over))
}
