//! A body in native syntax or JSON, and the context for reading it.

use hcl_edit::structure::Body;

use crate::diagnostics::Diagnostics;
use crate::scope::Scope;
use crate::source::{Source, Span};
use crate::tree::{Node, NodeKind, Property};

/// A body in native syntax, or one or several JSON objects that form one body.
#[derive(Debug, Clone)]
pub(crate) enum BodyRef<'d> {
    Native(&'d Body),
    Json(Vec<&'d Node>),
}

/// The source, scope and settings for reading a body.
#[derive(Debug, Clone)]
pub(crate) struct Context<'d> {
    pub(crate) source: &'d Source,
    pub(crate) diagnostics: &'d Diagnostics,
    pub(crate) scope: Scope,
    /// Whether `dynamic` blocks are expanded.
    pub(crate) dynamic: bool,
}

impl Context<'_> {
    /// Evaluates an expression of its source, and reports the warning of that evaluation.
    pub(crate) fn warning_of<T>(&self, evaluate: impl FnOnce() -> T) -> T {
        let (result, warning) = self.scope.with_warning(evaluate);
        if let Some((span, message)) = warning {
            self.diagnostics.warning(self.source, span, message);
        }
        result
    }
}

pub(crate) fn span_of<T: hcl_edit::Span>(spanned: &T) -> Span {
    spanned.span().map(Span::from).unwrap_or_default()
}

/// The properties of all objects of a JSON body. Properties named `//` are comments and left out.
pub(crate) fn json_properties<'d>(nodes: &[&'d Node]) -> Vec<&'d Property> {
    let objects = nodes.iter().filter_map(|node| match &node.kind {
        NodeKind::Object(properties) => Some(properties),
        NodeKind::Null | NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Array(_) => None,
    });
    objects.flatten().filter(|property| property.name != "//").collect()
}

/// Adds the entries of a block below `path`, and within limits those of its nested blocks.
pub(super) fn add_places(body: &hcl_edit::structure::Body, path: &[String], places: &mut Vec<(Vec<String>, Span)>) {
    // Each place has a copy of its path.
    const MAX_NESTED: usize = 1_000;
    const MAX_PATH_BYTES: usize = 512;
    for structure in body {
        if !path.is_empty() && places.len() >= MAX_NESTED {
            return;
        }
        let (name, block) = match structure {
            hcl_edit::structure::Structure::Attribute(attribute) => (&attribute.key, None),
            hcl_edit::structure::Structure::Block(block) => (&block.ident, Some(block)),
        };
        let mut own = [path, &[name.as_str().to_owned()]].concat();
        places.push((own.clone(), span_of(name)));
        let Some(block) = block else { continue };
        own.extend(block.labels.iter().map(|label| label.as_str().to_owned()));
        if places.len() < MAX_NESTED && own.iter().map(|key| key.len() + 1).sum::<usize>() <= MAX_PATH_BYTES {
            places.push((own.clone(), span_of(name)));
            add_places(&block.body, &own, places);
        }
    }
}
