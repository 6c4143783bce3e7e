//! An unevaluated expression of a document, in native syntax or JSON, with its source.

use std::collections::BTreeMap;

use hcl_edit::expr::Expression;
use hcl_edit::parser;

use crate::diagnostics::Diagnostic;
use crate::eval::{EvalResult, Evaluator, Fault};
use crate::references::References;
use crate::scope::{OVER_BUDGET, Scope};
use crate::source::{Source, Span};
use crate::tree::{Label, MAX_DEPTH, Node, NodeKind, Property};
use crate::types::Type;
use crate::value::{MAP_COST, VALUE_COST, Value};

/// An expression that can be evaluated repeatedly and in different scopes.
#[derive(Debug, Clone, Copy)]
pub struct Expr<'d> {
    source: &'d Source,
    kind: ExprKind<'d>,
}

#[derive(Debug, Clone, Copy)]
enum ExprKind<'d> {
    Native(&'d Expression),
    Json(&'d Node),
}

impl<'d> Expr<'d> {
    pub(crate) fn native(source: &'d Source, expression: &'d Expression) -> Self {
        Self { source, kind: ExprKind::Native(expression) }
    }

    pub(crate) fn json(source: &'d Source, node: &'d Node) -> Self {
        Self { source, kind: ExprKind::Json(node) }
    }

    /// The source that contains the expression.
    pub fn source(&self) -> &'d Source {
        self.source
    }

    /// Location of the expression in its source.
    pub fn span(&self) -> Span {
        match self.kind {
            ExprKind::Native(expression) => Evaluator::for_source(self.source.text()).span_of(expression),
            ExprKind::Json(node) => node.span,
        }
    }

    /// Source text of the expression.
    pub fn text(&self) -> &'d str {
        self.source.slice(self.span())
    }

    /// Evaluates the expression.
    ///
    /// # Errors
    ///
    /// The first error of the evaluation.
    pub fn evaluate(&self, scope: &Scope) -> Result<Value, Box<Diagnostic>> {
        self.eval(scope).map_err(|fault| diagnostic(self.source, *fault))
    }

    pub(crate) fn eval(&self, scope: &Scope) -> EvalResult<Value> {
        match self.kind {
            ExprKind::Native(expression) => Evaluator::for_source(self.source.text()).evaluate(expression, scope),
            ExprKind::Json(node) => json_value(node, scope),
        }
    }

    /// Reads the expression as a type. In JSON, types are strings such as `"list(string)"`.
    ///
    /// # Errors
    ///
    /// The part that is not a type.
    pub fn as_type(&self) -> Result<Type, Box<Diagnostic>> {
        self.read_type().map_err(|fault| diagnostic(self.source, *fault))
    }

    fn read_type(&self) -> EvalResult<Type> {
        match self.kind {
            ExprKind::Native(expression) => Evaluator::for_source(self.source.text()).type_expr(expression),
            ExprKind::Json(Node { kind: NodeKind::String(text), span }) => {
                let parsed = parser::parse_expr(text).map_err(|_| Fault::new(*span, "this is not a type"))?;
                Evaluator::for_fragment(text, *span).type_expr(&parsed)
            }
            ExprKind::Json(node) => Err(Fault::new(node.span, "a type is a string such as \"list(string)\"")),
        }
    }

    /// Names that the expression refers to, including those bound by its own `for` expressions.
    pub(crate) fn references(&self) -> References {
        match self.kind {
            ExprKind::Native(expression) => References::in_expression(expression),
            ExprKind::Json(node) => References::in_json(node),
        }
    }

    /// Reads the expression as a plain name, such as `port` in `iterator = port`, or a string.
    pub(crate) fn as_name(&self) -> Option<&'d str> {
        match self.kind {
            ExprKind::Native(Expression::Variable(name)) => Some(name.value().as_str()),
            ExprKind::Native(Expression::String(name)) => Some(name.value()),
            ExprKind::Json(Node { kind: NodeKind::String(name), .. }) => Some(name),
            ExprKind::Native(_) | ExprKind::Json(_) => None,
        }
    }
}

/// Converts a fault into a diagnostic.
pub(crate) fn diagnostic(source: &Source, fault: Fault) -> Box<Diagnostic> {
    let mut diagnostic = Diagnostic::error(source, fault.span, fault.message);
    diagnostic.help = fault.help;
    Box::new(diagnostic)
}

/// Evaluates a JSON value. In HCL, each of its strings is a template.
fn json_value(node: &Node, scope: &Scope) -> EvalResult<Value> {
    if !scope.charge(if matches!(node.kind, NodeKind::Object(_)) { MAP_COST } else { VALUE_COST }) {
        return Err(Fault::new(node.span, OVER_BUDGET));
    }
    Ok(match &node.kind {
        NodeKind::Null => Value::Null,
        NodeKind::Bool(flag) => Value::Bool(*flag),
        NodeKind::Number(number) => Value::Number(*number),
        NodeKind::String(text) => json_string(text, node.span, scope)?,
        NodeKind::Array(elements) => {
            Value::List(elements.iter().map(|element| json_value(element, scope)).collect::<EvalResult<_>>()?)
        }
        NodeKind::Object(properties) => {
            let mut entries = BTreeMap::new();
            for property in properties {
                let name = json_string(&property.name, property.name_span, scope)?;
                let Some(name) = name.to_text() else {
                    return Err(Fault::new(property.name_span, "a key must be a string"));
                };
                insert(&mut entries, name.into_owned(), property, scope)?;
            }
            Value::Map(entries)
        }
    })
}

/// Adds a property to a map. Blocks of one name are collected in a list; a duplicate of anything else is an error.
pub(crate) fn insert(
    entries: &mut BTreeMap<String, Value>,
    name: String,
    property: &Property,
    scope: &Scope,
) -> EvalResult<()> {
    let value = property_value(property, scope)?;
    match (entries.get_mut(&name), value) {
        (None, value) => {
            entries.insert(name, value);
        }
        (Some(Value::List(known)), Value::List(more)) if property.labels.is_some() => known.extend(more),
        (Some(_), _) => return Err(Fault::new(property.name_span, format!("`{}` is set twice", property.name))),
    }
    Ok(())
}

/// Evaluates a property, which may be a block.
fn property_value(property: &Property, scope: &Scope) -> EvalResult<Value> {
    let value = json_value(&property.value, scope)?;
    let Some(labels) = &property.labels else { return Ok(value) };
    block_value(value, labels, property.name_span, scope)
}

/// A block as a value: a list with the map of its body. Each label wraps it in another map and list, the first label
/// outermost.
pub(crate) fn block_value(body: Value, labels: &[Label], span: Span, scope: &Scope) -> EvalResult<Value> {
    // Parsers do not count labels as nesting, but everything that reads the value recurses for them.
    if !labels.is_empty() && labels.len() + body.depth() / 2 > MAX_DEPTH {
        return Err(Fault::new(span, format!("with its labels, this block is nested deeper than {MAX_DEPTH} levels")));
    }
    if !scope.charge(labels.len() * MAP_COST) {
        return Err(Fault::new(span, OVER_BUDGET));
    }
    Ok(labels.iter().rev().fold(Value::List(vec![body]), |value, label| {
        Value::List(vec![Value::Map(BTreeMap::from([(label.text.clone(), value)]))])
    }))
}

fn json_string(text: &str, span: Span, scope: &Scope) -> EvalResult<Value> {
    if !text.contains("${") && !text.contains("%{") {
        return if scope.charge(text.len()) {
            Ok(Value::String(text.to_owned()))
        } else {
            Err(Fault::new(span, OVER_BUDGET))
        };
    }
    let template = parser::parse_template(text)
        .map_err(|error| Fault::new(span, format!("this string is not a valid template: {}", error.message())))?;
    Evaluator::for_fragment(text, span).evaluate_template(&template, scope)
}
