//! Functions of Sprig for strings.

use std::fmt::Write;

use regex::Regex;

use super::strings::{join, map_text, map_text_with, regex as compiled, replace, replace_matches, split, trim};
use super::{FunctionList, at_least, case, exactly, int, text};
use crate::context::RenderContext;
use crate::display;
use crate::value::{Entries, EvalError, Value};

pub(super) const TABLE: FunctionList = &[
    ("trim", |_, args| map_text(args, |s| s.trim().to_owned())),
    ("upper", |_, args| map_text(args, case::upper)),
    ("lower", |_, args| map_text(args, case::lower)),
    ("title", |_, args| map_text(args, case::initials_upper)),
    ("untitle", |_, args| map_text(args, case::initials_lower)),
    ("swapcase", |_, args| map_text(args, case::swapped)),
    ("initials", |_, args| map_text(args, |s| s.split_whitespace().filter_map(|word| word.chars().next()).collect())),
    ("abbrev", |_, args| {
        let [width, s] = exactly(args)?;
        let width = usize::try_from(int(width)?).unwrap_or(0);
        let s = text(s)?;
        if width < 4 || s.chars().count() <= width {
            return Ok(Value::text(s));
        }
        Ok(Value::text(s.chars().take(width - 3).chain("...".chars()).collect::<String>()))
    }),
    ("wrap", |ctx, args| {
        let [width, s] = exactly(args)?;
        wrapped(ctx, int(width)?, "\n", text(s)?, LongWords::Keep)
    }),
    ("wrapWith", |ctx, args| {
        let [width, between, s] = exactly(args)?;
        wrapped(ctx, int(width)?, text(between)?, text(s)?, LongWords::Split)
    }),
    ("regexQuoteMeta", |_, args| {
        let quoted = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
        map_text(args, |s| s.chars().flat_map(quoted).collect())
    }),
    ("isAbs", |_, args| {
        let [s] = exactly(args)?;
        Ok(Value::Bool(text(s)?.starts_with('/')))
    }),
    ("clean", |_, args| map_text(args, clean)),
    ("nospace", |_, args| map_text(args, |s| s.chars().filter(|c| !c.is_whitespace()).collect())),
    ("trimAll", |_, args| map_text_with(args, trim)),
    ("trimPrefix", |_, args| map_text_with(args, |prefix, s| s.strip_prefix(prefix).unwrap_or(s).to_owned())),
    ("trimSuffix", |_, args| map_text_with(args, |suffix, s| s.strip_suffix(suffix).unwrap_or(s).to_owned())),
    ("contains", |_, args| test_text(args, |part, s| s.contains(part))),
    ("hasPrefix", |_, args| test_text(args, |part, s| s.starts_with(part))),
    ("hasSuffix", |_, args| test_text(args, |part, s| s.ends_with(part))),
    ("repeat", |ctx, args| {
        let [count, s] = exactly(args)?;
        let count = usize::try_from(int(count)?).unwrap_or(0);
        let s = text(s)?;
        ctx.check_text_size(s.len().saturating_mul(count))?;
        Ok(Value::text(s.repeat(count)))
    }),
    ("substr", |_, args| {
        let [from, to, s] = exactly(args)?;
        let from = usize::try_from(int(from)?).unwrap_or(0);
        let to = int(to)?;
        let s = text(s)?;
        let to = usize::try_from(to).unwrap_or(s.len()).min(s.len());
        s.get(from..to).map(Value::text).ok_or_else(|| EvalError(format!("invalid substring from {from} to {to}")))
    }),
    ("trunc", |_, args| {
        let [count, s] = exactly(args)?;
        let count = int(count)?;
        let s = text(s)?;
        let length = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(s.len());
        let part = if count < 0 { s.get(s.len() - length..) } else { s.get(..length) };
        part.map(Value::text).ok_or_else(|| EvalError(format!("truncating to {count} splits a character")))
    }),
    ("quote", |ctx, args| {
        join_printed(ctx, args, |s| {
            let mut out = String::new();
            out.push('"');
            for c in s.chars() {
                match c {
                    '"' => out.push_str("\\\""),
                    '\\' => out.push_str("\\\\"),
                    '\n' => out.push_str("\\n"),
                    '\r' => out.push_str("\\r"),
                    '\t' => out.push_str("\\t"),
                    c if c.is_control() => write!(out, "\\x{:02x}", u32::from(c)).unwrap_or_default(),
                    c => out.push(c),
                }
            }
            out + "\""
        })
    }),
    ("squote", |ctx, args| join_printed(ctx, args, |s| format!("'{s}'"))),
    ("cat", |ctx, args| join_printed(ctx, args, |s| s.to_owned())),
    ("indent", |ctx, args| indent(ctx, args, "")),
    ("nindent", |ctx, args| indent(ctx, args, "\n")),
    ("replace", |ctx, args| {
        let [from, to, s] = exactly(args)?;
        replace(ctx, text(from)?, text(to)?, text(s)?)
    }),
    ("plural", |_, args| {
        let [one, many, count] = exactly(args)?;
        Ok(if int(count)? == 1 { one.clone() } else { many.clone() })
    }),
    ("toString", |ctx, args| {
        let [value] = exactly(args)?;
        ctx.check_text_size(value.weight())?;
        Ok(Value::text(display::to_text(value)))
    }),
    ("toStrings", |_, args| {
        let [items] = exactly(args)?;
        Value::texts(strings(items))
    }),
    ("sortAlpha", |_, args| {
        let [items] = exactly(args)?;
        let mut sorted = strings(items);
        sorted.sort();
        Value::texts(sorted)
    }),
    ("join", |ctx, args| {
        let [separator, items] = exactly(args)?;
        let items = strings(items);
        let items: Vec<&str> = items.iter().map(String::as_str).collect();
        join(ctx, &items, text(separator)?)
    }),
    ("splitList", |_, args| {
        let [separator, s] = exactly(args)?;
        Value::texts(split(text(s)?, text(separator)?))
    }),
    ("split", |_, args| {
        let [separator, s] = exactly(args)?;
        numbered_map(split(text(s)?, text(separator)?))
    }),
    ("splitn", |_, args| {
        let [separator, count, s] = exactly(args)?;
        let count = usize::try_from(int(count)?).unwrap_or(usize::MAX);
        numbered_map(text(s)?.splitn(count, text(separator)?).collect())
    }),
    ("snakecase", |_, args| map_text(args, |s| case::separated(s, '_'))),
    ("kebabcase", |_, args| map_text(args, |s| case::separated(s, '-'))),
    ("camelcase", |_, args| map_text(args, case::camel)),
    ("base", |_, args| {
        map_text(args, |s| {
            let last = s.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
            match (last, s.is_empty()) {
                ("", true) => ".".into(),
                ("", false) => "/".into(),
                (last, _) => last.into(),
            }
        })
    }),
    ("dir", |_, args| map_text(args, |s| clean(&s[..s.rfind('/').map_or(0, |slash| slash + 1)]))),
    ("ext", |_, args| {
        map_text(args, |s| {
            let last = s.rsplit('/').next().unwrap_or_default();
            last.rfind('.').map(|dot| last[dot..].to_owned()).unwrap_or_default()
        })
    }),
    ("regexMatch", |ctx, args| {
        let [pattern, s] = exactly(args)?;
        Ok(Value::Bool(compiled(ctx, text(pattern)?)?.is_match(text(s)?)))
    }),
    ("regexFind", |ctx, args| {
        let [pattern, s] = exactly(args)?;
        let pattern = compiled(ctx, text(pattern)?)?;
        Ok(Value::text(pattern.find(text(s)?).map(|found| found.as_str()).unwrap_or_default()))
    }),
    ("regexFindAll", |ctx, args| {
        let [pattern, s, count] = exactly(args)?;
        let pattern = compiled(ctx, text(pattern)?)?;
        let count = usize::try_from(int(count)?).unwrap_or(usize::MAX);
        collect_texts(ctx, pattern.find_iter(text(s)?).take(count).map(|found| found.as_str()))
    }),
    ("regexReplaceAll", |ctx, args| {
        let [pattern, s, replacement] = exactly(args)?;
        let pattern = compiled(ctx, text(pattern)?)?;
        replace_matches(ctx, &pattern, text(replacement)?, text(s)?)
    }),
    ("regexReplaceAllLiteral", |ctx, args| {
        let [pattern, s, replacement] = exactly(args)?;
        let pattern = compiled(ctx, text(pattern)?)?;
        replace_matches(ctx, &pattern, &text(replacement)?.replace('$', "$$"), text(s)?)
    }),
    ("regexSplit", |ctx, args| {
        let [pattern, s, count] = exactly(args)?;
        let pattern = compiled(ctx, text(pattern)?)?;
        let count = usize::try_from(int(count)?).unwrap_or(usize::MAX);
        collect_texts(ctx, split_at_matches(&pattern, text(s)?, count))
    }),
];

/// Treatment of a word that is longer than a line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LongWords {
    Keep,
    Split,
}

/// Wraps lines between words at `width` characters.
fn wrapped(ctx: &RenderContext, width: i64, between: &str, s: &str, long: LongWords) -> Result<Value, EvalError> {
    ctx.check_text_size(s.len().saturating_mul(between.len().max(1) + 1))?;
    let width = usize::try_from(width).unwrap_or(0).max(1);
    let mut out = String::new();
    let mut rest = s;
    while let Some((limit, next)) = rest.char_indices().nth(width) {
        ctx.check_time()?;
        if rest.starts_with(' ') {
            rest = rest.trim_start_matches(' ');
            continue;
        }
        let (line, after) = match (rest[..limit + next.len_utf8()].rfind(' '), long) {
            (Some(space), _) => (&rest[..space], &rest[space + 1..]),
            (None, LongWords::Split) => rest.split_at(limit),
            (None, LongWords::Keep) => match rest.split_once(' ') {
                Some(parts) => parts,
                None => break,
            },
        };
        out.extend([line, between]);
        rest = after;
    }
    Ok(Value::text(out + rest))
}

/// Splits into at most `count` parts. As in Go, an empty match at either end makes no empty part.
fn split_at_matches<'a>(pattern: &'a Regex, s: &'a str, count: usize) -> impl Iterator<Item = &'a str> {
    let is_inner = move |found: &regex::Match<'_>| found.end() > 0 && found.start() < s.len();
    let matches = pattern.find_iter(s).filter(is_inner).map(|found| found.range()).take(count.saturating_sub(1));
    let parts = matches
        .chain(std::iter::once(s.len()..s.len()))
        .scan(0, move |from, separator| Some(&s[std::mem::replace(from, separator.end)..separator.start]));
    parts.take(count)
}

/// Removes `.`, `..` and repeated slashes from a path, like Go's `path.Clean`.
fn clean(path: &str) -> String {
    let rooted = path.starts_with('/');
    let mut kept: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part != ".." {
            kept.push(part);
        } else if kept.last().is_some_and(|last| *last != "..") {
            kept.pop();
        } else if !rooted {
            kept.push(part);
        }
    }
    match (rooted, kept.is_empty()) {
        (true, _) => format!("/{}", kept.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => kept.join("/"),
    }
}

fn test_text(args: &[Value], holds: impl Fn(&str, &str) -> bool) -> Result<Value, EvalError> {
    let [part, s] = exactly(args)?;
    Ok(Value::Bool(holds(text(part)?, text(s)?)))
}

fn join_printed(ctx: &mut RenderContext, args: &[Value], quote: impl Fn(&str) -> String) -> Result<Value, EvalError> {
    ctx.check_text_size(super::basics::weight(args))?;
    let shown = args.iter().filter(|value| !matches!(value, Value::Nil)).map(|value| quote(&display::to_text(value)));
    Ok(Value::text(shown.collect::<Vec<_>>().join(" ")))
}

/// Collects matches. Each may take long to find, so the time limit is checked in between.
fn collect_texts<'s>(ctx: &RenderContext, texts: impl Iterator<Item = &'s str>) -> Result<Value, EvalError> {
    let texts = texts.map(|text| ctx.check_time().map(|()| Value::text(text)));
    Value::list(texts.collect::<Result<_, _>>()?)
}

/// Indents all lines, also empty ones, unlike consul-template's `indent`.
fn indent(ctx: &mut RenderContext, args: &[Value], before: &str) -> Result<Value, EvalError> {
    let [spaces, s] = exactly(args)?;
    let s = text(s)?;
    let spaces = usize::try_from(int(spaces)?).map_err(|_| EvalError::from("the indentation is negative"))?;
    ctx.check_text_size(s.len().saturating_add(spaces.saturating_mul(s.matches('\n').count() + 1)))?;
    let padding = " ".repeat(spaces);
    Ok(Value::text(format!("{before}{padding}{}", s.replace('\n', &format!("\n{padding}")))))
}

/// The items of a list as strings, without nil. Any other value is a list of one.
fn strings(items: &Value) -> Vec<String> {
    let items = items.as_list().unwrap_or(std::slice::from_ref(items));
    items.iter().filter(|item| !matches!(item, Value::Nil)).map(display::to_text).collect()
}

fn numbered_map(pieces: Vec<&str>) -> Result<Value, EvalError> {
    let entries = pieces.into_iter().enumerate().map(|(index, piece)| (format!("_{index}").into(), Value::text(piece)));
    Value::map(entries.collect::<Entries>())
}

/// Splits the first argument from the others.
pub(super) fn split_first(args: &[Value]) -> Result<(&Value, &[Value]), EvalError> {
    at_least(args, 1)?.split_first().ok_or_else(|| "takes at least one argument".into())
}
