//! Functions that templates can call: those of Go's `text/template`, of consul-template and of Sprig (with the prefix
//! `sprig_`).

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use crate::context::RenderContext;
use crate::value::{Entries, EvalError, Value};

mod basics;
mod case;
mod collections;
mod documents;
mod encoding;
mod environment;
pub(crate) mod fields;
mod keys;
mod nodes;
mod nomad;
mod numbers;
mod printf;
#[cfg(test)]
mod reference_tests;
mod services;
mod sprig;
mod sprig_collections;
mod sprig_text;
mod sprig_versions;
mod strings;
mod time;
mod unsupported;
mod vault;
mod yaml;
mod zero_values;

/// A function. A piped value is its last argument.
pub(crate) type Function = fn(&mut RenderContext<'_>, &[Value]) -> Result<Value, EvalError>;

/// Functions by name.
type FunctionTable = &'static [(&'static str, Function)];

/// Result of looking up a function.
pub(crate) enum FunctionLookup {
    Found(Function),
    /// `and` or `or`, which the executor implements because they do not evaluate all arguments.
    ShortCircuit,
    /// A function of consul-template or Sprig that does not exist here. The text is the reason, with the function as
    /// subject.
    Unsupported(&'static str),
    Unknown,
}

/// Functions that modify their first argument in Go. Here they return a copy, and the executor assigns it to the
/// argument if that is a variable.
const MUTATING: &[&str] =
    &["sprig_set", "sprig_unset", "sprig_merge", "sprig_mergeOverwrite", "sprig_mustMerge", "sprig_mustMergeOverwrite"];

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
    ("sprig_biggest", "sprig_max"),
    ("sprig_osBase", "sprig_base"),
    ("sprig_osClean", "sprig_clean"),
    ("sprig_osDir", "sprig_dir"),
    ("sprig_osExt", "sprig_ext"),
    ("sprig_osIsAbs", "sprig_isAbs"),
    ("sprig_trimall", "sprig_trimAll"),
];

static FUNCTIONS: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let tables = [
        basics::TABLE,
        collections::TABLE,
        documents::TABLE,
        encoding::TABLE,
        environment::TABLE,
        keys::TABLE,
        nodes::TABLE,
        nomad::TABLE,
        numbers::TABLE,
        services::TABLE,
        strings::TABLE,
        time::TABLE,
        vault::TABLE,
        sprig::TABLE,
        sprig_collections::TABLE,
        sprig_text::TABLE,
        sprig_versions::TABLE,
    ];
    tables.into_iter().flatten().copied().collect()
});

/// The functions that a template can call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FunctionSet {
    /// Those of Go and consul-template, and those of Sprig with their prefix.
    Task,
    /// Those of Go, and those of Sprig with or without their prefix.
    Document,
}

impl FunctionSet {
    pub(crate) fn find(self, name: &str) -> FunctionLookup {
        if self == Self::Document && unsupported::HOST.contains(&&*self.name_in_tables(name)) {
            return FunctionLookup::Unsupported("is denied: this template reads only the command's result");
        }
        let own = zero_values::TABLE.iter().find(|(known, _)| self == Self::Document && *known == name);
        own.map_or_else(|| find(&self.name_in_tables(name)), |(_, function)| FunctionLookup::Found(*function))
    }

    pub(crate) fn mutates(self, name: &str) -> bool {
        MUTATING.contains(&&*self.name_in_tables(name))
    }

    fn name_in_tables(self, name: &str) -> Cow<'_, str> {
        let is_of_go = || matches!(name, "and" | "or") || basics::TABLE.iter().any(|(known, _)| *known == name);
        match self {
            Self::Document if !is_of_go() && !name.starts_with("sprig_") => format!("sprig_{name}").into(),
            Self::Document | Self::Task => name.into(),
        }
    }
}

fn find(name: &str) -> FunctionLookup {
    let unaliased = || ALIASES.iter().find(|(alias, _)| *alias == name).and_then(|(_, name)| FUNCTIONS.get(name));
    match (FUNCTIONS.get(name).or_else(unaliased), name) {
        (Some(function), _) => FunctionLookup::Found(*function),
        (None, "and" | "or") => FunctionLookup::ShortCircuit,
        (None, name) => match name.strip_prefix("sprig_must").filter(|rest| MUST_VARIANTS.contains(rest)) {
            Some(rest) => find(&format!("sprig_{}{}", rest[..1].to_lowercase(), &rest[1..])),
            None => unsupported::reason(name).map_or(FunctionLookup::Unknown, FunctionLookup::Unsupported),
        },
    }
}

/// The arguments, if there are exactly `N`.
fn exactly<const N: usize>(args: &[Value]) -> Result<&[Value; N], EvalError> {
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
fn text(value: &Value) -> Result<&str, EvalError> {
    value.as_text().map(|text| &**text).ok_or_else(|| expected("a string", value))
}

/// The integer of an argument.
fn int(value: &Value) -> Result<i64, EvalError> {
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

fn expected(what: &str, value: &Value) -> EvalError {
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
            assert!(matches!(find(&format!("sprig_must{name}")), FunctionLookup::Found(_)), "{name}");
        }
        assert!(matches!(find("sprig_mustUpper"), FunctionLookup::Unknown));
    }

    #[test]
    fn function_names_are_unique_and_not_listed_as_unsupported() {
        let tables = [basics::TABLE, collections::TABLE, documents::TABLE, encoding::TABLE, environment::TABLE];
        let more = [nomad::TABLE, numbers::TABLE, services::TABLE, strings::TABLE, time::TABLE, vault::TABLE];
        let sprig = [sprig::TABLE, sprig_collections::TABLE, sprig_text::TABLE, sprig_versions::TABLE];
        let all = tables
            .into_iter()
            .chain(more)
            .chain(sprig)
            .chain([keys::TABLE, nodes::TABLE])
            .flatten()
            .map(|(name, _)| *name);
        let all: Vec<&str> = all.collect();
        assert_eq!(all.len(), FUNCTIONS.len(), "a function is defined twice");
        for name in all {
            assert!(unsupported::reason(name).is_none(), "{name}");
        }
    }
}
