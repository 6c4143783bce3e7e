//! `variables.hcl`: the variables that a pack declares.

use std::collections::BTreeMap;

use orch_hcl::{Block, Diagnostics, Document, FileAccess, Labels, Scope, Type, UnknownRoots, Value};

use crate::error::Error;

pub(crate) const VARIABLES_FILE: &str = "variables.hcl";

#[derive(Debug, Clone)]
pub struct Variable {
    pub description: String,
    /// The type as it is written; empty without one.
    pub type_text: String,
    /// The default as it is written.
    pub default_text: Option<String>,
    pub(crate) kind: Type,
    /// `None` if it has neither a default nor a given value.
    pub(crate) value: Option<Value>,
}

/// A pack's own expressions read no files.
pub(crate) fn scope() -> Scope {
    Scope::new(UnknownRoots::Error, FileAccess::Disabled)
}

/// Of two declarations with one name the last counts, as in Nomad Pack.
fn declarations<'d>(document: &'d Document, diagnostics: &'d Diagnostics) -> BTreeMap<String, Block<'d>> {
    let mut top = document.reader(&scope(), diagnostics);
    let blocks = top.blocks_with("variable", Labels::Exactly(&["name"]));
    for block in top.blocks_with("nomad_variable", Labels::Optional("name")) {
        block.error("`nomad_variable` is not supported: write the variable with `orch var put`");
    }
    top.finish();
    blocks.into_iter().map(|block| (block.label(0).to_owned(), block)).collect()
}

pub(crate) fn read(document: &Document) -> Result<BTreeMap<String, Variable>, Error> {
    let diagnostics = Diagnostics::new();
    let declared = declarations(document, &diagnostics).into_iter();
    let variables = declared.map(|(name, block)| Ok((name, read_one(&block)?))).collect::<Result<_, Error>>()?;
    if diagnostics.has_errors() { Err(diagnostics.into()) } else { Ok(variables) }
}

fn read_one(block: &Block<'_>) -> Result<Variable, Error> {
    let mut body = block.reader();
    let written_type = body.attribute("type").map(|attribute| attribute.expr);
    let default = body.attribute("default").map(|attribute| attribute.expr);
    let mut variable = Variable {
        description: body.opt_string("description").unwrap_or_default(),
        type_text: written_type.map(|expr| expr.text().to_owned()).unwrap_or_default(),
        default_text: default.map(|expr| expr.text().to_owned()),
        kind: written_type.map_or(Ok(Type::Any), |expr| expr.as_type())?,
        value: None,
    };
    if let Some(default) = default
        && let Err(mismatch) = variable.assign(default.evaluate(block.scope())?)
    {
        body.error(default.span(), format!("the default does not fit the type: {mismatch}"));
    }
    body.allow(&["validation"]);
    body.finish();
    Ok(variable)
}

impl Variable {
    pub(crate) fn assign(&mut self, value: Value) -> Result<(), String> {
        // Packs write `{}` for "none of this", whatever attributes the type has.
        let is_none = matches!(self.kind, Type::Object(_) | Type::List(_) | Type::Set(_))
            && value.as_map().is_some_and(BTreeMap::is_empty);
        match self.kind.convert(value.clone()) {
            Ok(converted) => self.value = Some(converted),
            Err(_) if is_none => self.assign_unconverted(value),
            Err(mismatch) => return Err(mismatch),
        }
        Ok(())
    }

    /// Only adds the defaults of optional attributes.
    pub(crate) fn assign_unconverted(&mut self, mut value: Value) {
        if let (Type::Object(fields), Value::Map(entries)) = (&self.kind, &mut value) {
            let defaults = fields.iter().filter_map(|(name, field)| Some((name, field.default.clone()?)));
            for (name, default) in defaults.filter(|(_, default)| !default.is_null()) {
                entries.entry(name.clone()).or_insert(default);
            }
        }
        self.value = Some(value);
    }

    /// Whether the text of a flag is its value. Unlike no type at all, `any` takes HCL.
    pub(crate) fn takes_raw_text(&self) -> bool {
        self.kind.takes_raw_text() && self.type_text != "any"
    }
}

/// Fails if a value does not meet a `validation` block of its variable.
pub(crate) fn validate(document: &Document, variables: &BTreeMap<String, Variable>) -> Result<(), Error> {
    let diagnostics = Diagnostics::new();
    let values = variables.iter().map(|(name, variable)| (name.clone(), variable.value.clone().unwrap_or_default()));
    let scope = scope().with("var", Value::Map(values.collect()));
    for (name, block) in declarations(document, &diagnostics) {
        if variables.get(&name).is_none_or(|variable| variable.value.is_none()) {
            continue;
        }
        for validation in block.reader().blocks("validation") {
            let mut body = validation.reader_in(scope.clone());
            body.require("condition");
            let message = body.require_string("error_message").unwrap_or_default();
            if body.opt_bool("condition") == Some(false) {
                validation.error(format!("the value of `{name}` is not valid: {message}"));
            }
            body.finish();
        }
    }
    if diagnostics.has_errors() { Err(diagnostics.into()) } else { Ok(()) }
}
