//! Decodes bodies into typed attributes and blocks.
//!
//! The caller asks a [`BodyReader`] for every attribute and block it supports; [`BodyReader::finish`] then reports the
//! rest as unknown. A value of the wrong type is reported and read as absent, so that one pass finds all errors: check
//! [`Diagnostics::has_errors`] before using the result.

mod block;
mod body;
mod dynamic;
mod json;

pub use block::Block;
pub(crate) use body::BodyRef;

use std::collections::BTreeMap;

use hcl_edit::structure::Structure;

use body::{Context, add_places, json_properties, span_of};

use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::duration;
use crate::expr::Expr;
use crate::scope::{OVER_BUDGET, Scope};
use crate::source::{Source, Span};
use crate::suggest::did_you_mean;
use crate::value::Value;

/// An attribute whose value is not evaluated yet.
#[derive(Debug, Clone, Copy)]
pub struct Attribute<'d> {
    /// Location of the name.
    pub key_span: Span,
    /// The value.
    pub expr: Expr<'d>,
}

/// The labels of a block type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Labels<'l> {
    /// No labels.
    None,
    /// Exactly these labels; the names are for messages.
    Exactly(&'l [&'l str]),
    /// One label or none; the name is for messages.
    Optional(&'l str),
}

/// How an entry of a body is written or requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EntryForm {
    Attribute,
    Block,
    Either,
}

/// Reads the attributes and blocks of one body, and reports errors as [`Diagnostics`].
#[derive(Debug)]
pub struct BodyReader<'d> {
    context: Context<'d>,
    body: BodyRef<'d>,
    span: Span,
    title: String,
    known: BTreeMap<String, EntryForm>,
}

impl<'d> BodyReader<'d> {
    pub(crate) fn new(
        source: &'d Source,
        diagnostics: &'d Diagnostics,
        body: BodyRef<'d>,
        scope: Scope,
        span: Span,
        title: String,
    ) -> Self {
        Self::in_context(Context { source, diagnostics, scope, dynamic: false }, body, span, title)
    }

    pub(crate) fn in_context(context: Context<'d>, body: BodyRef<'d>, span: Span, title: String) -> Self {
        Self { context, body, span, title, known: BTreeMap::new() }
    }

    /// Enables the expansion of `dynamic` blocks in this body and all nested ones.
    #[must_use]
    pub fn with_dynamic_blocks(mut self) -> Self {
        self.context.dynamic = true;
        self
    }

    /// The scope in which attributes are evaluated.
    pub fn scope(&self) -> &Scope {
        &self.context.scope
    }

    /// The source of the body.
    pub fn source(&self) -> &'d Source {
        self.context.source
    }

    /// The diagnostics to which errors are reported.
    pub fn diagnostics(&self) -> &'d Diagnostics {
        self.context.diagnostics
    }

    /// Location of the block's type and labels; the start of the text for a document.
    pub fn span(&self) -> Span {
        self.span
    }

    /// Name of the body for messages: `` `group "web"` `` or `the document`.
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Reports an error located at `span`.
    pub fn error(&self, span: Span, message: impl Into<String>) {
        self.context.diagnostics.error(self.context.source, span, message);
    }

    /// Deducts a copy of `bytes` from the budget of the document. If that is exhausted, reports it and returns false.
    pub fn charge(&self, bytes: usize) -> bool {
        let fits = self.context.scope.charge(bytes);
        if !fits {
            self.error(self.span, OVER_BUDGET);
        }
        fits
    }

    /// Reports a warning located at `span`.
    pub fn warning(&self, span: Span, message: impl Into<String>) {
        self.context.diagnostics.warning(self.context.source, span, message);
    }

    /// The attribute named `key`, if present.
    pub fn attribute(&mut self, key: &str) -> Option<Attribute<'d>> {
        self.expect(key, EntryForm::Attribute);
        self.find_attribute(key)
    }

    /// All attributes by name. [`Self::finish`] does not report them.
    pub fn attributes(&mut self) -> Vec<(String, Attribute<'d>)> {
        let found: Vec<(String, Attribute<'d>)> = match &self.body {
            BodyRef::Native(body) => body
                .attributes()
                .map(|attribute| {
                    let expr = Expr::native(self.context.source, &attribute.value);
                    (attribute.key.as_str().to_owned(), Attribute { key_span: span_of(&attribute.key), expr })
                })
                .collect(),
            BodyRef::Json(nodes) => json_properties(nodes)
                .into_iter()
                .map(|property| {
                    let expr = Expr::json(self.context.source, &property.value);
                    (property.name.clone(), Attribute { key_span: property.name_span, expr })
                })
                .collect(),
        };
        for (key, _) in &found {
            self.expect(key, EntryForm::Attribute);
        }
        found
    }

    fn find_attribute(&self, key: &str) -> Option<Attribute<'d>> {
        match &self.body {
            BodyRef::Native(body) => body.get_attribute(key).map(|attribute| Attribute {
                key_span: span_of(&attribute.key),
                expr: Expr::native(self.context.source, &attribute.value),
            }),
            BodyRef::Json(nodes) => {
                json_properties(nodes).into_iter().find(|property| property.name == key).map(|property| Attribute {
                    key_span: property.name_span,
                    expr: Expr::json(self.context.source, &property.value),
                })
            }
        }
    }

    /// Whether the body has an attribute or block named `key`. [`Self::finish`] reports it nevertheless if it is not
    /// read.
    pub fn contains(&self, key: &str) -> bool {
        match &self.body {
            BodyRef::Native(body) => body.iter().any(|structure| match structure {
                Structure::Attribute(attribute) => attribute.has_key(key),
                Structure::Block(block) => dynamic::resulting_type(block, self.context.dynamic) == key,
            }),
            BodyRef::Json(nodes) => json_properties(nodes).iter().any(|property| property.name == key),
        }
    }

    /// The names of the attributes and blocks in the first block of the type `kind`, with their locations. Empty in JSON.
    ///
    /// Each has its path of names and labels. Of nested blocks, only the first thousand entries are listed.
    pub fn places_in(&self, kind: &str) -> Vec<(Vec<String>, Span)> {
        let mut places = Vec::new();
        if let BodyRef::Native(body) = &self.body
            && let Some(block) = body.get_blocks(kind).next()
        {
            add_places(&block.body, &[], &mut places);
        }
        places
    }

    /// Location of the value of the attribute `key`, or of the first block of that type. If there is neither, the
    /// location of this body's own type and labels.
    pub fn place_of(&self, key: &str) -> Span {
        if let Some(attribute) = self.find_attribute(key) {
            return attribute.expr.span();
        }
        match &self.body {
            BodyRef::Native(body) => body.get_blocks(key).next().map_or(self.span, |block| span_of(&block.ident)),
            BodyRef::Json(_) => self.span,
        }
    }

    /// Accepts attributes or blocks without reading them.
    pub fn allow(&mut self, keys: &[&str]) {
        for key in keys {
            self.expect(key, EntryForm::Either);
        }
    }

    fn expect(&mut self, key: &str, form: EntryForm) {
        let known = self.known.entry(key.to_owned()).or_insert(form);
        if *known != form {
            *known = EntryForm::Either;
        }
    }

    /// Evaluates an attribute. Null counts as absent.
    pub fn opt_value(&mut self, key: &str) -> Option<Value> {
        let attribute = self.attribute(key)?;
        self.evaluate(&attribute.expr)
    }

    fn evaluate(&self, expr: &Expr<'d>) -> Option<Value> {
        self.evaluate_in(expr, &self.context.scope)
    }

    fn evaluate_in(&self, expr: &Expr<'d>, scope: &Scope) -> Option<Value> {
        match self.context.warning_of(|| expr.evaluate(scope)) {
            Ok(Value::Null) => None,
            Ok(value) => Some(value),
            Err(diagnostic) => {
                self.context.diagnostics.push(*diagnostic);
                None
            }
        }
    }

    fn read<T>(&mut self, key: &str, wanted: &str, convert: impl FnOnce(&Value) -> Option<T>) -> Option<T> {
        let value = self.opt_value(key)?;
        let converted = convert(&value);
        if converted.is_none() {
            let found = describe(&value);
            self.error(self.place_of(key), format!("`{key}` must be {wanted}, not {found}"));
        }
        converted
    }

    /// A string; numbers and bools are converted.
    pub fn opt_string(&mut self, key: &str) -> Option<String> {
        self.read(key, "a string", |value| value.to_text().map(|text| text.into_owned()))
    }

    /// A bool; the strings `"true"` and `"false"` are converted.
    pub fn opt_bool(&mut self, key: &str) -> Option<bool> {
        self.read(key, "true or false", Value::to_bool)
    }

    /// A 64-bit integer; strings are parsed.
    pub fn opt_i64(&mut self, key: &str) -> Option<i64> {
        self.read(key, "a whole number", |value| value.to_number().and_then(crate::number::Number::as_i64))
    }

    /// A 64-bit integer, or else a string that ends in `%`. The other part is `None` or empty.
    pub fn opt_i64_or_percent(&mut self, key: &str) -> Option<(Option<i64>, String)> {
        self.read(key, "a whole number", |value| match value.to_text().filter(|text| text.ends_with('%')) {
            Some(percent) => Some((None, percent.into_owned())),
            None => Some((Some(value.to_number()?.as_i64()?), String::new())),
        })
    }

    /// A number; strings are parsed.
    pub fn opt_f64(&mut self, key: &str) -> Option<f64> {
        self.read(key, "a number", |value| value.to_number().map(crate::number::Number::as_f64))
    }

    /// A duration in nanoseconds: `"1h30m"`, or a bare number of nanoseconds.
    pub fn opt_duration_ns(&mut self, key: &str) -> Option<i64> {
        let value = self.opt_value(key)?;
        let outcome = match &value {
            Value::Number(number) => number.as_i64().ok_or_else(|| "a bare number counts whole nanoseconds".to_owned()),
            Value::String(text) => duration::parse(text).map_err(|error| error.to_string()),
            other => Err(format!("this is {}", other.kind())),
        };
        match outcome {
            Ok(nanoseconds) => Some(nanoseconds),
            Err(message) => {
                self.error(self.place_of(key), format!("`{key}` must be a duration such as \"30s\": {message}"));
                None
            }
        }
    }

    /// A list of strings; numbers and bools in it are converted.
    pub fn opt_string_list(&mut self, key: &str) -> Option<Vec<String>> {
        self.read(key, "a list of strings", |value| {
            let texts = value.as_list()?.iter().map(|element| element.to_text().map(|text| text.into_owned()));
            texts.collect()
        })
    }

    /// A map of strings, written as a block (`meta { a = "b" }`) or as an attribute (`meta = { "a.b" = "c" }`), not
    /// both.
    pub fn opt_string_map_or_block(&mut self, key: &str) -> Option<BTreeMap<String, String>> {
        self.expect(key, EntryForm::Either);
        let entries = self.map_entries(key)?;
        let mut texts = BTreeMap::new();
        for (name, span, value) in entries {
            match value.to_text() {
                Some(text) => {
                    texts.insert(name, text.into_owned());
                }
                None => self.error(span, format!("`{name}` in `{key}` must be a string, not {}", describe(&value))),
            }
        }
        Some(texts)
    }

    /// A map of values, written as a block or as an attribute, not both.
    pub fn opt_value_map_or_block(&mut self, key: &str) -> Option<BTreeMap<String, Value>> {
        self.expect(key, EntryForm::Either);
        Some(self.map_entries(key)?.into_iter().map(|(name, _, value)| (name, value)).collect())
    }

    fn map_entries(&mut self, key: &str) -> Option<Vec<(String, Span, Value)>> {
        if let BodyRef::Json(nodes) = &self.body {
            let nodes = nodes.clone();
            return self.json_map_entries(&nodes, key);
        }
        let attribute = self.attribute(key);
        let blocks = self.blocks(key);
        if let (true, Some(block)) = (attribute.is_some(), blocks.first()) {
            block.error(format!("`{key}` is set twice, as attribute and as block"));
            return None;
        }
        if let [_, second, ..] = blocks.as_slice() {
            second.error(format!("`{key}` is set twice"));
        }
        if let Some(attribute) = attribute {
            let value = self.evaluate(&attribute.expr)?;
            let span = attribute.expr.span();
            let entries = match value {
                Value::Map(entries) => entries,
                other => {
                    self.error(span, format!("`{key}` must be a map, not {}", describe(&other)));
                    return None;
                }
            };
            return Some(
                entries
                    .into_iter()
                    .filter(|(_, value)| !value.is_null())
                    .map(|(name, value)| (name, span, value))
                    .collect(),
            );
        }
        let block = blocks.first()?;
        let attributes = block.attributes().into_iter();
        Some(
            attributes
                .filter_map(|(name, _, expr)| {
                    self.evaluate_in(&expr, block.scope()).map(|value| (name, expr.span(), value))
                })
                .collect(),
        )
    }

    /// A required string.
    pub fn require_string(&mut self, key: &str) -> Option<String> {
        self.require(key);
        self.opt_string(key)
    }

    /// Reports an error if an attribute is missing. One that is null counts as present.
    pub fn require(&mut self, key: &str) {
        if self.attribute(key).is_none() {
            self.error(self.span, format!("{} needs `{key}`", self.title));
        }
    }

    /// All blocks of a type without labels, in order.
    pub fn blocks(&mut self, kind: &str) -> Vec<Block<'d>> {
        self.blocks_with(kind, Labels::None)
    }

    /// All blocks of a type, in order. Blocks with a wrong number of labels are reported and left out.
    pub fn blocks_with(&mut self, kind: &str, labels: Labels<'_>) -> Vec<Block<'d>> {
        self.expect(kind, EntryForm::Block);
        let found = match &self.body {
            BodyRef::Native(body) => {
                let mut found = Vec::new();
                for block in body.blocks().filter(|block| dynamic::resulting_type(block, self.context.dynamic) == kind)
                {
                    found.extend(dynamic::expand_block(&self.context, block));
                }
                found
            }
            BodyRef::Json(nodes) => self.json_blocks(nodes, kind, labels),
        };
        found.into_iter().filter(|block| self.labels_fit(block, labels)).collect()
    }

    /// The block of a type without labels. A second one is an error.
    pub fn at_most_one(&mut self, kind: &str) -> Option<Block<'d>> {
        self.at_most_one_with(kind, Labels::None)
    }

    /// The block of a type. A second one is an error.
    pub fn at_most_one_with(&mut self, kind: &str, labels: Labels<'_>) -> Option<Block<'d>> {
        let mut blocks = self.blocks_with(kind, labels).into_iter();
        let first = blocks.next();
        if let Some(second) = blocks.next() {
            second.error(format!("there may be only one `{kind}` block in {}", self.title));
        }
        first
    }

    /// The contents of a block without a schema, such as a task's `config`. It may also be written as an attribute.
    pub fn opt_free_form(&mut self, key: &str) -> Option<BTreeMap<String, Value>> {
        self.expect(key, EntryForm::Either);
        if let (BodyRef::Native(_), Some(attribute)) = (&self.body, self.find_attribute(key)) {
            if self.at_most_one(key).is_some() {
                self.error(attribute.key_span, format!("`{key}` is set twice, as attribute and as block"));
            }
            return match self.evaluate(&attribute.expr)? {
                Value::Map(entries) => Some(entries),
                other => {
                    self.error(attribute.expr.span(), format!("`{key}` must be a map, not {}", describe(&other)));
                    None
                }
            };
        }
        Some(self.at_most_one(key)?.to_free_form())
    }

    fn labels_fit(&self, block: &Block<'d>, labels: Labels<'_>) -> bool {
        let kind = &block.kind;
        let count = block.labels.len();
        let message = match labels {
            Labels::None if count == 0 => return true,
            Labels::None => format!("`{kind}` takes no label"),
            Labels::Exactly(names) if count == names.len() => return true,
            Labels::Exactly([name]) if count == 0 => format!("`{kind}` needs a label: its {name}"),
            Labels::Exactly(names) => {
                format!(
                    "`{kind}` takes {} label{} ({}), not {count}",
                    names.len(),
                    plural(names.len()),
                    names.join(", ")
                )
            }
            Labels::Optional(_) if count <= 1 => return true,
            Labels::Optional(name) => format!("`{kind}` takes one label at most ({name}), not {count}"),
        };
        let help = match (labels, count) {
            (Labels::Exactly([name]), 0) => Some(format!("write `{kind} \"{name}\" {{`")),
            _ => None,
        };
        let mut diagnostic = Diagnostic::error(self.context.source, block.span, message);
        diagnostic.help = help;
        self.context.diagnostics.push(diagnostic);
        false
    }

    /// Reports every attribute and block that was not read.
    pub fn finish(self) {
        match &self.body {
            BodyRef::Native(body) => {
                for structure in body.iter() {
                    match structure {
                        Structure::Attribute(attribute) => {
                            self.check(attribute.key.as_str(), span_of(&attribute.key), EntryForm::Attribute);
                        }
                        Structure::Block(block) => {
                            self.check(
                                dynamic::resulting_type(block, self.context.dynamic),
                                span_of(&block.ident),
                                EntryForm::Block,
                            );
                        }
                    }
                }
            }
            BodyRef::Json(nodes) => {
                let mut seen: BTreeMap<&str, ()> = BTreeMap::new();
                for property in json_properties(nodes) {
                    if self.context.dynamic && property.name == "dynamic" {
                        for (kind, span) in json::dynamic_targets(property) {
                            self.check(kind, span, EntryForm::Block);
                        }
                        continue;
                    }
                    self.check(&property.name, property.name_span, self.form_of(property));
                    let repeated = seen.insert(&property.name, ()).is_some();
                    if repeated && self.known.get(&property.name) == Some(&EntryForm::Attribute) {
                        self.error(property.name_span, format!("`{}` is set twice", property.name));
                    }
                }
            }
        }
    }

    fn check(&self, name: &str, span: Span, found: EntryForm) {
        // Looking for a similar name is slow.
        if self.context.diagnostics.is_full() {
            return;
        }
        let title = &self.title;
        let (message, help) = match (self.known.get(name), found) {
            (Some(EntryForm::Attribute), EntryForm::Block) => {
                (format!("`{name}` is an attribute of {title}, not a block"), Some(format!("write `{name} = ..`")))
            }
            (Some(EntryForm::Block), EntryForm::Attribute) => (
                format!("`{name}` is a block of {title}, not an attribute"),
                Some(format!("write `{name} {{ .. }}` without `=`")),
            ),
            (Some(_), _) => return,
            (None, form) => {
                let what = match form {
                    EntryForm::Attribute => "attribute",
                    EntryForm::Block => "block",
                    EntryForm::Either => "attribute or block",
                };
                (format!("{title} has no {what} `{name}`"), did_you_mean(name, self.known.keys().map(String::as_str)))
            }
        };
        let mut diagnostic = Diagnostic::error(self.context.source, span, message);
        diagnostic.help = help;
        self.context.diagnostics.push(diagnostic);
    }
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Describes a value for messages: short scalars themselves, others by their kind.
fn describe(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        Value::Bool(flag) => flag.to_string(),
        Value::String(text) if text.chars().count() <= 40 && !text.contains('\n') => format!("\"{text}\""),
        other => other.kind().to_owned(),
    }
}
