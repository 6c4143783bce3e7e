//! Gives variables their values from the environment, files and flags.

use orch_hcl::{Diagnostic, Diagnostics, FileAccess, Scope, Source, Span, UnknownRoots, Value};

use crate::error::Error;
use crate::pack::Pack;
use crate::variables::{self, Variable};

/// Values for variables, in ascending order of precedence. `ALIAS.NAME` names the variable of a dependency.
#[derive(Debug, Clone, Default)]
pub struct Values {
    /// Without their prefix. Undeclared names are ignored.
    pub environment: Vec<(String, String)>,
    pub files: Vec<Source>,
    pub flags: Vec<(String, String)>,
    /// Whether undeclared names in files and flags are ignored too.
    pub ignores_undeclared: bool,
}

/// A value in a file.
struct Assignment {
    name: String,
    value: Value,
    span: Span,
}

impl Assignment {
    /// For a parser that gives no positions.
    fn in_file(file: &Source, name: String, value: Value) -> Self {
        let span = file.text().find(&name).map_or(Span::new(0, 0), |start| Span::new(start, start + name.len()));
        Self { name, value, span }
    }
}

impl Pack {
    /// Returns the names of the variables that still have no value. Templates get nil for those.
    ///
    /// # Errors
    /// The first value that has no variable, does not fit its type, or fails its validation.
    pub fn set_values(&mut self, values: &Values) -> Result<Vec<String>, Error> {
        for (name, text) in &values.environment {
            if let Some(variable) = self.variable(name) {
                assign_text(variable, Source::new(format!("NOMAD_PACK_VAR_{name}"), text))?;
            }
        }
        for file in &values.files {
            for Assignment { name, value, span } in assignments(file)? {
                match self.variable(&name) {
                    // Nomad Pack does not convert these, and people's files rely on that with objects that lack attributes.
                    Some(variable) => variable.assign_unconverted(value),
                    None if values.ignores_undeclared => {}
                    None => return Err(Box::new(Diagnostic::error(file, span, self.undeclared(&name))).into()),
                }
            }
        }
        for (name, text) in &values.flags {
            match self.variable(name) {
                Some(variable) => assign_text(variable, Source::new(format!("-var {name}"), text))?,
                None if values.ignores_undeclared => {}
                None => return Err(Error(self.undeclared(name))),
            }
        }
        for (_, pack) in self.with_dependencies() {
            pack.declarations.iter().try_for_each(|document| variables::validate(document, &pack.variables))?;
        }
        let unset = self.all_variables().into_iter().filter(|(_, variable)| variable.value.is_none());
        Ok(unset.map(|(name, _)| name).collect())
    }

    /// The variables of the pack and of its dependencies, by the names with which they are set.
    pub fn all_variables(&self) -> Vec<(String, &Variable)> {
        let mut all = Vec::new();
        for (aliases, pack) in self.with_dependencies() {
            let prefix: String = aliases.iter().map(|alias| format!("{alias}.")).collect();
            all.extend(pack.variables.iter().map(|(name, variable)| (format!("{prefix}{name}"), variable)));
        }
        all
    }

    fn variable(&mut self, name: &str) -> Option<&mut Variable> {
        let Some((first, rest)) = name.split_once('.') else { return self.variables.get_mut(name) };
        if self.dependencies.contains_key(first) {
            return self.dependencies.get_mut(first)?.variable(rest);
        }
        // Files that Nomad Pack has generated begin each name with that of the pack. Once is enough, and bounds the recursion.
        let is_own = first == self.metadata.name && !rest.starts_with(&format!("{first}."));
        if is_own { self.variable(rest) } else { None }
    }

    fn undeclared(&self, name: &str) -> String {
        let declared = self.all_variables();
        let advice = orch_hcl::did_you_mean(name, declared.iter().map(|(name, _)| name.as_str()));
        let advice = advice.unwrap_or_else(|| "`orch pack info` lists its variables".to_owned());
        format!("the pack {:?} has no variable `{name}`: {advice}", self.metadata.name)
    }
}

/// Strings and numbers are taken as they are, and other types as HCL.
fn assign_text(variable: &mut Variable, source: Source) -> Result<(), Error> {
    let origin = source.name().to_owned();
    let value = if variable.takes_raw_text() {
        Value::from(source.text())
    } else {
        orch_hcl::parse_expression(source)?.evaluate(&variables::scope())?
    };
    variable.assign(value).map_err(|mismatch| Error(format!("{origin} does not fit its type: {mismatch}")))
}

fn assignments(file: &Source) -> Result<Vec<Assignment>, Error> {
    // Its strings are no templates, as they would be in HCL's JSON.
    if let Ok(Value::Map(entries)) = serde_json::from_str(file.text()).map(|json: serde_json::Value| Value::from(&json))
    {
        return Ok(entries.into_iter().map(|(name, value)| Assignment::in_file(file, name, value)).collect());
    }
    let document = match orch_hcl::parse(file.clone()) {
        Ok(document) => document,
        Err(errors) => return assignments_of_object(file).ok_or_else(|| errors.into()),
    };
    let diagnostics = Diagnostics::new();
    let scope = variables::scope();
    let mut body = document.reader(&scope, &diagnostics);
    let mut all = Vec::new();
    for (name, attribute) in body.attributes() {
        all.push(Assignment { name, value: attribute.expr.evaluate(&scope)?, span: attribute.key_span });
    }
    body.finish();
    if diagnostics.has_errors() { Err(diagnostics.into()) } else { Ok(all) }
}

/// Nomad Pack reads a file as the inside of an object, whose keys may have dots and quotes.
fn assignments_of_object(file: &Source) -> Option<Vec<Assignment>> {
    let object = orch_hcl::parse_expression(Source::new(file.name(), format!("{{\n{}\n}}", file.text()))).ok()?;
    // In this scope, the key `a.b` is the text `${a.b}`.
    let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled);
    let Value::Map(entries) = object.evaluate(&scope).ok()? else { return None };
    let assignment = |(key, value): (String, Value)| {
        let name = key.strip_prefix("${").and_then(|inside| inside.strip_suffix('}')).unwrap_or(&key).to_owned();
        Assignment::in_file(file, name, value)
    };
    Some(entries.into_iter().map(assignment).collect())
}
