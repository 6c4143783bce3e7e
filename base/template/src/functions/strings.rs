//! Functions of consul-template for strings.

use std::collections::HashSet;

use regex::Regex;

use super::{FunctionList, case, exactly, int, text};
use crate::context::RenderContext;
use crate::value::{Entries, EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("toLower", |_, args| map_text(args, case::lower)),
    ("toUpper", |_, args| map_text(args, case::upper)),
    ("toTitle", |_, args| map_text(args, case::title)),
    ("trimSpace", |_, args| map_text(args, |s| s.trim().to_owned())),
    ("trim", |_, args| map_text_with(args, trim)),
    ("trimPrefix", |_, args| map_text_with(args, |prefix, s| s.strip_prefix(prefix).unwrap_or(s).to_owned())),
    ("trimSuffix", |_, args| map_text_with(args, |suffix, s| s.strip_suffix(suffix).unwrap_or(s).to_owned())),
    ("replaceAll", |ctx, args| {
        let [from, to, s] = exactly(args)?;
        replace(ctx, text(from)?, text(to)?, text(s)?)
    }),
    ("regexMatch", |ctx, args| {
        let [pattern, s] = exactly(args)?;
        Ok(Value::Bool(regex(ctx, text(pattern)?)?.is_match(text(s)?)))
    }),
    ("regexReplaceAll", |ctx, args| {
        let [pattern, replacement, s] = exactly(args)?;
        let pattern = regex(ctx, text(pattern)?)?;
        replace_matches(ctx, &pattern, text(replacement)?, text(s)?)
    }),
    ("split", |_, args| {
        let [separator, s] = exactly(args)?;
        match text(s)?.trim() {
            "" => Value::list(Vec::new()),
            s => Value::texts(split(s, text(separator)?)),
        }
    }),
    ("splitToMap", |_, args| {
        let [separator, between, s] = exactly(args)?;
        let between = text(between)?;
        let s = text(s)?.trim();
        let pairs = split(s, text(separator)?).into_iter().filter_map(|pair| pair.split_once(between));
        Value::map(pairs.map(|(key, value)| (key.into(), Value::text(value))).collect::<Entries>())
    }),
    ("join", |ctx, args| {
        let [separator, items] = exactly(args)?;
        let items = super::list(items)?.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        join(ctx, &items, text(separator)?)
    }),
    ("indent", |ctx, args| {
        let [spaces, s] = exactly(args)?;
        let s = text(s)?;
        let spaces = usize::try_from(int(spaces)?).map_err(|_| EvalError::from("the indentation is negative"))?;
        ctx.check_text_size(s.len().saturating_add(spaces.saturating_mul(s.matches('\n').count() + 1)))?;
        let indented = |line: &str| {
            if line.trim_end_matches('\n').is_empty() { line.to_owned() } else { " ".repeat(spaces) + line }
        };
        Ok(Value::text(s.split_inclusive('\n').map(indented).collect::<String>()))
    }),
];

pub(super) fn map_text(args: &[Value], change: impl Fn(&str) -> String) -> Result<Value, EvalError> {
    let [s] = exactly(args)?;
    Ok(Value::text(change(text(s)?)))
}

pub(super) fn map_text_with(args: &[Value], change: impl Fn(&str, &str) -> String) -> Result<Value, EvalError> {
    let [option, s] = exactly(args)?;
    Ok(Value::text(change(text(option)?, text(s)?)))
}

/// Removes the characters of `cutset` from both ends.
pub(super) fn trim(cutset: &str, s: &str) -> String {
    let cutset: HashSet<char> = cutset.chars().collect();
    s.trim_matches(|c| cutset.contains(&c)).to_owned()
}

/// Splits a string. An empty separator splits it into characters.
pub(super) fn split<'a>(s: &'a str, separator: &str) -> Vec<&'a str> {
    if separator.is_empty() {
        return s.split_inclusive(|_| true).collect();
    }
    s.split(separator).collect()
}

pub(super) fn replace(ctx: &mut RenderContext, from: &str, to: &str, s: &str) -> Result<Value, EvalError> {
    let places = s.matches(from).count();
    ctx.check_text_size(s.len().saturating_add(places.saturating_mul(to.len())))?;
    Ok(Value::text(s.replace(from, to)))
}

pub(super) fn join(ctx: &mut RenderContext, items: &[&str], separator: &str) -> Result<Value, EvalError> {
    let separators = separator.len().saturating_mul(items.len());
    ctx.check_text_size(items.iter().map(|item| item.len()).fold(separators, usize::saturating_add))?;
    Ok(Value::text(items.join(separator)))
}

/// Compiles a regular expression. Checks the time limit, because compiling a large one is slow.
pub(super) fn regex(ctx: &RenderContext, pattern: &str) -> Result<Regex, EvalError> {
    ctx.check_time()?;
    Regex::new(&orch_go_syntax::regexp::translate(pattern)).map_err(|error| {
        let reason = error.to_string();
        let last = reason.lines().last().unwrap_or_default().trim_start_matches("error: ");
        EvalError(format!("{pattern:?} is not a regular expression: {last}"))
    })
}

pub(super) fn replace_matches(
    ctx: &RenderContext,
    pattern: &Regex,
    replacement: &str,
    s: &str,
) -> Result<Value, EvalError> {
    let mut out = String::new();
    let mut end = 0;
    for found in pattern.captures_iter(s) {
        ctx.check_time()?;
        let Some(whole) = found.get(0) else { continue };
        out.push_str(&s[end..whole.start()]);
        found.expand(replacement, &mut out);
        end = whole.end();
        ctx.check_text_size(out.len())?;
    }
    out.push_str(&s[end..]);
    ctx.check_text_size(out.len())?;
    Ok(Value::text(out))
}
