//! `printf`. gotmpl does the formatting; what it does differently than Go is formatted in advance.

use std::fmt::Write;
use std::sync::Arc;

use gotmpl::Value as Go;
use gotmpl::parse::{ActionNode, CommandNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

use super::sprig::type_of;
use super::{at_least, text};
use crate::context::RenderContext;
use crate::display;
use crate::value::{EvalError, Value};

/// Maximum width of a padded value in gotmpl.
const MAX_WIDTH: usize = 65_535;

pub(super) fn printf(ctx: &mut RenderContext, args: &[Value]) -> Result<Value, EvalError> {
    let [format, values @ ..] = at_least(args, 1)? else { return Ok(Value::Nil) };
    let format = text(format)?;
    // Upper bound of the result's size, so that a format such as `%9999999d` fails before it allocates.
    let widest = values.iter().map(Value::weight).max().unwrap_or(0);
    let verbs = format.matches('%').count();
    let padded = format.split(|c: char| !c.is_ascii_digit()).fold(0_usize, |sum, digits| {
        sum.saturating_add(digits.parse().unwrap_or(if digits.is_empty() { 0 } else { MAX_WIDTH }).min(MAX_WIDTH))
    });
    let starred = format.matches('*').count().saturating_mul(MAX_WIDTH);
    ctx.check_text_size(
        verbs.saturating_mul(widest).saturating_add(padded).saturating_add(starred).saturating_add(format.len()),
    )?;
    let (format, values) = format_in_advance(ctx, format, values)?;
    formatted(&format, &values)
}

/// Replaces the directives and arguments that gotmpl would format differently than Go.
///
/// Stops at `%[1]v` and `%*v`, which choose their arguments themselves.
fn format_in_advance(
    ctx: &mut RenderContext,
    format: &str,
    values: &[Value],
) -> Result<(String, Vec<Value>), EvalError> {
    let mut done = String::new();
    let mut rest = format;
    let mut values = values.to_vec();
    let mut slots = values.iter_mut();
    let mut size = 0_usize;
    while let Some((before, directive)) = rest.split_once('%') {
        let from_verb = directive.trim_start_matches(|c: char| c.is_ascii_digit() || "+-# .".contains(c));
        let Some(verb) = from_verb.chars().next().filter(|verb| !matches!(verb, '[' | '*')) else { break };
        let flags = &directive[..directive.len() - from_verb.len()];
        let mut directive = format!("%{flags}{verb}");
        if let Some(slot) = if verb == '%' { None } else { slots.next() } {
            match (verb, &*slot) {
                ('T', value) => (directive, *slot) = (format!("%{flags}s"), Value::text(type_of(value))),
                ('v', Value::Text(_) | Value::Item(_)) if flags == "#" => directive = "%q".to_owned(),
                ('v', Value::Float(_) | Value::List(_) | Value::Map(_) | Value::Object(..))
                | ('s' | 'q', Value::Map(_)) => *slot = Value::text(display::to_text(slot)),
                ('d', value @ Value::Map(_)) => *slot = value.as_int().map_or_else(|| value.clone(), Value::Int),
                ('s' | 'q', Value::Numeral(text)) => *slot = Value::Text(Arc::clone(text)),
                (_, Value::List(list)) => {
                    *slot = format_items(ctx, &directive, &list.items)?;
                    directive = "%s".to_owned();
                    size = size.saturating_add(slot.weight());
                    ctx.check_text_size(size)?;
                }
                _ => {}
            }
        }
        done.extend([before, directive.as_str()]);
        rest = &from_verb[verb.len_utf8()..];
    }
    Ok((done + rest, values))
}

/// Applies a directive to each item of a list.
fn format_items(ctx: &mut RenderContext, directive: &str, items: &[Value]) -> Result<Value, EvalError> {
    let mut out = String::from("[");
    for (position, item) in items.iter().enumerate() {
        ctx.count_step()?;
        out.push_str(if position > 0 { " " } else { "" });
        out.push_str(text(&printf(ctx, &[Value::text(directive), item.clone()])?)?);
        ctx.check_text_size(out.len())?;
    }
    Ok(Value::text(out + "]"))
}

/// Calls gotmpl's `printf`. The crate does not export it, so this executes a template that only calls it.
fn formatted(format: &str, values: &[Value]) -> Result<Value, EvalError> {
    let at = Pos::new(0, 1);
    let mut exprs = vec![Expr::Identifier(at, SmolStr::new_static("printf")), Expr::String(at, Arc::from(format))];
    let mut data = std::collections::BTreeMap::<Arc<str>, Go>::new();
    for (position, value) in values.iter().enumerate() {
        let mut name = String::from("v");
        write!(name, "{position}").unwrap_or_default();
        exprs.push(Expr::Field(at, vec![SmolStr::from(name.as_str())]));
        data.insert(Arc::from(name), to_go(value));
    }
    let commands = vec![CommandNode { pos: at, args: exprs }];
    let pipe = PipeNode { pos: at, decl: Vec::new(), commands, is_assign: false };
    let tree = ListNode { pos: at, nodes: vec![Node::Action(ActionNode { pos: at, pipe })] };
    let template = gotmpl::Template::new("printf").add_parse_tree("printf", tree);
    let result = template.execute_template_to_string("printf", &Go::Map(Arc::new(data)));
    result.map(Value::text).map_err(|error| EvalError(error.to_string()))
}

fn to_go(value: &Value) -> Go {
    match value {
        Value::Nil => Go::Nil,
        Value::Bool(value) => Go::Bool(*value),
        Value::Int(number) => Go::Int(*number),
        Value::Float(number) => Go::Float(*number),
        Value::Text(text) => Go::String(text.clone()),
        Value::Numeral(text) => value.as_int().map_or_else(|| Go::String(text.clone()), Go::Int),
        Value::Item(item) => Go::String(item.value.clone()),
        Value::List(list) => Go::List(list.items.iter().map(to_go).collect()),
        Value::Map(map) | Value::Object(map, _) => {
            Go::Map(Arc::new(map.entries.iter().map(|(key, value)| (key.clone(), to_go(value))).collect()))
        }
        Value::Bytes(_) | Value::Time(_) | Value::Scratch => Go::String(display::to_text(value).into()),
    }
}
