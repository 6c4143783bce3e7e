//! Functions that only compute: those of Go's `text/template`, of Sprig and of consul-template. Also helpers that read
//! the arguments of any function.
//!
//! The libraries give different meanings to names such as `contains`, `split` and `add`, so each has its own lookup.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use crate::context::RenderContext;
use crate::value::{Entries, EvalError, Value};

mod basics;
mod case;
mod collections;
mod documents;
mod encoding;
pub(crate) mod fields;
mod numbers;
mod printf;
#[cfg(test)]
mod reference_tests;
mod sprig;
mod sprig_collections;
mod sprig_text;
mod sprig_versions;
mod strings;
mod time;
mod unsupported;
mod yaml;
mod zero_values;

/// A function. A piped value is its last argument.
pub type Function = fn(&mut RenderContext, &[Value]) -> Result<Value, EvalError>;

/// Functions by name.
type FunctionList = &'static [(&'static str, Function)];

/// The functions of one kind of template: looks up a name, and returns `None` if it is not defined.
pub type FunctionTable = fn(&str) -> Option<Callee>;

/// The meaning of a function's name.
#[derive(Debug, Clone, Copy)]
pub enum Callee {
    /// A function that needs only its arguments.
    Plain(Function),
    /// A function that modifies its first argument in Go. Here it returns a copy, and the executor assigns the copy to
    /// the argument if that is a variable.
    Mutating(Function),
    /// `and` or `or`, which the executor implements because they do not evaluate all arguments.
    ShortCircuit,
    /// A function that needs data of the caller, which runs it in an [`ExternalCall`](crate::ExternalCall).
    External,
    /// A well-known function that does not exist here. The text is the reason, with the function as subject.
    Unsupported(&'static str),
}

/// Functions of Sprig that are [`Callee::Mutating`].
const MUTATING: &[&str] = &["set", "unset", "merge", "mergeOverwrite"];

/// Functions of Sprig with a second form, such as `mustFirst`, that reports errors. Here both forms report them.
const MUST_VARIANTS: &[&str] = &[
    "Append",
    "Chunk",
    "Compact",
    "DateModify",
    "DeepCopy",
    "First",
    "FromJson",
    "Has",
    "Initial",
    "Last",
    "Merge",
    "MergeOverwrite",
    "Prepend",
    "Push",
    "RegexFind",
    "RegexFindAll",
    "RegexMatch",
    "RegexReplaceAll",
    "RegexReplaceAllLiteral",
    "RegexSplit",
    "Rest",
    "Reverse",
    "Slice",
    "ToDate",
    "ToJson",
    "ToPrettyJson",
    "ToRawJson",
    "Uniq",
    "Without",
];

/// Second names of functions of Sprig.
const ALIASES: &[(&str, &str)] = &[
    ("biggest", "max"),
    ("osBase", "base"),
    ("osClean", "clean"),
    ("osDir", "dir"),
    ("osExt", "ext"),
    ("osIsAbs", "isAbs"),
    ("trimall", "trimAll"),
];

/// Precedes the names of Sprig's functions in consul-template.
const SPRIG_PREFIX: &str = "sprig_";

const SPRIG: &[FunctionList] = &[
    documents::SPRIG,
    encoding::SPRIG,
    time::SPRIG,
    sprig::TABLE,
    sprig_collections::TABLE,
    sprig_text::TABLE,
    sprig_versions::TABLE,
];

const CONSUL_TEMPLATE: &[FunctionList] = &[
    collections::TABLE,
    documents::CONSUL_TEMPLATE,
    encoding::CONSUL_TEMPLATE,
    numbers::TABLE,
    strings::TABLE,
    time::CONSUL_TEMPLATE,
];

fn by_name(lists: &[FunctionList]) -> HashMap<&'static str, Function> {
    lists.iter().copied().flatten().copied().collect()
}

fn find(list: FunctionList, name: &str) -> Option<Function> {
    list.iter().find(|(known, _)| *known == name).map(|(_, function)| *function)
}

/// Looks up a built-in function of Go.
fn go(name: &str) -> Option<Callee> {
    if matches!(name, "and" | "or") { Some(Callee::ShortCircuit) } else { find(basics::TABLE, name).map(Callee::Plain) }
}

/// Looks up a function of Sprig by its own name.
fn sprig(name: &str) -> Option<Callee> {
    static FUNCTIONS: LazyLock<HashMap<&str, Function>> = LazyLock::new(|| by_name(SPRIG));
    if let Some(rest) = name.strip_prefix("must").filter(|rest| MUST_VARIANTS.contains(rest)) {
        return sprig(&format!("{}{}", rest[..1].to_lowercase(), &rest[1..]));
    }
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| *name);
    match FUNCTIONS.get(name) {
        Some(function) if MUTATING.contains(&name) => Some(Callee::Mutating(*function)),
        Some(function) => Some(Callee::Plain(*function)),
        None => unsupported::reason(unsupported::SPRIG, name).map(Callee::Unsupported),
    }
}

/// The table of consul-template without the functions that read data. It includes the functions of Go, and those of
/// Sprig with the prefix `sprig_`.
pub fn consul_template(name: &str) -> Option<Callee> {
    static FUNCTIONS: LazyLock<HashMap<&str, Function>> = LazyLock::new(|| by_name(CONSUL_TEMPLATE));
    if let Some(name) = name.strip_prefix(SPRIG_PREFIX) {
        return sprig(name);
    }
    let own = FUNCTIONS.get(name).copied().map(Callee::Plain);
    own.or_else(|| go(name))
        .or_else(|| unsupported::reason(unsupported::CONSUL_TEMPLATE, name).map(Callee::Unsupported))
}

/// The functions of Go, and those of Sprig by their own names, as packs have them.
pub fn go_and_sprig(name: &str) -> Option<Callee> {
    go(name).or_else(|| sprig(name))
}

/// Go's `fmt.Sprintf`.
pub fn sprintf(ctx: &mut RenderContext, format: &str, value: &Value) -> Result<Value, EvalError> {
    printf::printf(ctx, &[Value::text(format), value.clone()])
}

/// The table for [`format_document`](crate::format_document): the functions of Go, and those of Sprig with or without
/// their prefix.
pub(crate) fn document(name: &str) -> Option<Callee> {
    let in_sprig = name.strip_prefix(SPRIG_PREFIX).unwrap_or(name);
    if unsupported::HOST.contains(&in_sprig) {
        return Some(Callee::Unsupported("is denied: this template reads only the command's result"));
    }
    find(zero_values::TABLE, name).map(Callee::Plain).or_else(|| go(name)).or_else(|| sprig(in_sprig))
}

/// The arguments, if there are exactly `N`.
pub fn exactly<const N: usize>(args: &[Value]) -> Result<&[Value; N], EvalError> {
    args.try_into().map_err(|_| EvalError(format!("takes {N} arguments, not {}", args.len())))
}

/// The arguments, if there are at least `count`.
fn at_least(args: &[Value], count: usize) -> Result<&[Value], EvalError> {
    if args.len() < count {
        return Err(EvalError(format!("takes at least {count} arguments, not {}", args.len())));
    }
    Ok(args)
}

/// The string of an argument.
pub fn text(value: &Value) -> Result<&str, EvalError> {
    value.as_text().map(|text| &**text).ok_or_else(|| expected("a string", value))
}

/// The integer of an argument.
pub fn int(value: &Value) -> Result<i64, EvalError> {
    value.as_int().ok_or_else(|| expected("an integer", value))
}

/// The items of a list argument. Nil is an empty list.
fn list(value: &Value) -> Result<&[Value], EvalError> {
    if let Value::Nil = value { Ok(&[]) } else { value.as_list().ok_or_else(|| expected("a list", value)) }
}

/// The entries of a map argument. Nil is an empty map.
fn map(value: &Value) -> Result<&Entries, EvalError> {
    static NONE: Entries = Entries::new();
    if let Value::Nil = value { Ok(&NONE) } else { value.as_map().ok_or_else(|| expected("a map", value)) }
}

/// The error for an argument of the wrong type.
pub fn expected(what: &str, value: &Value) -> EvalError {
    EvalError(format!("expected {what}, got {}", value.kind()))
}

/// A map key from an argument.
fn key(value: &Value) -> Result<Arc<str>, EvalError> {
    value.as_text().cloned().ok_or_else(|| expected("a string as key", value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_must_variant_has_a_function() {
        for name in MUST_VARIANTS {
            assert!(matches!(sprig(&format!("must{name}")), Some(Callee::Plain(_) | Callee::Mutating(_))), "{name}");
        }
        assert!(sprig("mustUpper").is_none());
    }

    #[test]
    fn function_names_are_unique_and_not_listed_as_unsupported() {
        let with_go = [CONSUL_TEMPLATE, &[basics::TABLE]].concat();
        for (lists, reasons) in [(SPRIG, unsupported::SPRIG), (with_go.as_slice(), unsupported::CONSUL_TEMPLATE)] {
            let names: Vec<&str> = lists.iter().copied().flatten().map(|(name, _)| *name).collect();
            assert_eq!(names.len(), by_name(lists).len(), "a function is defined twice");
            for name in names {
                assert!(unsupported::reason(reasons, name).is_none(), "{name}");
            }
        }
    }
}
