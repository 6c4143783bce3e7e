//! Entry points of the parser: documents and single expressions.

use std::sync::Arc;

use hcl_edit::expr::Expression;
use hcl_edit::parser;
use hcl_edit::structure::Body;

use crate::decode::{BodyReader, BodyRef};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::expr::Expr;
use crate::hcl1;
use crate::json;
use crate::repeated_keys;
use crate::scope::Scope;
use crate::source::{Source, Span};
use crate::syntax_errors;
use crate::tree::Node;
use crate::types::Type;
use crate::value::Value;

/// A parsed document in any syntax of HCL. Nothing is evaluated yet.
#[derive(Debug, Clone)]
pub struct Document {
    source: Arc<Source>,
    root: DocumentBody,
}

#[derive(Debug, Clone)]
enum DocumentBody {
    Native(Box<Body>),
    /// JSON, or HCL 1, which has the same data model.
    Json(Node),
}

impl Document {
    /// The source of the document.
    pub fn source(&self) -> &Arc<Source> {
        &self.source
    }

    /// Whether the document is in the native syntax of HCL 2, where an unquoted word can refer to a value.
    pub fn has_bare_names(&self) -> bool {
        matches!(self.root, DocumentBody::Native(_))
    }

    /// Returns a reader of the top level. It evaluates expressions in `scope` and reports to `diagnostics`.
    pub fn reader<'d>(&'d self, scope: &Scope, diagnostics: &'d Diagnostics) -> BodyReader<'d> {
        let body = match &self.root {
            DocumentBody::Native(body) => BodyRef::Native(body),
            DocumentBody::Json(node) => BodyRef::Json(vec![node]),
        };
        BodyReader::new(&self.source, diagnostics, body, scope.clone(), Span::default(), "the document".to_owned())
    }
}

/// Parses a document in HCL 2, or in JSON if it begins with `{`.
///
/// # Errors
///
/// All independent syntax errors.
pub fn parse(source: Source) -> Result<Document, Diagnostics> {
    let source = Arc::new(source);
    if let Some(at) = source.text().find('\0') {
        return Err(Diagnostic::error(&source, Span::new(at, at + 1), "the text contains a NUL byte").into());
    }
    if source.text().trim_start().starts_with('{') {
        let node = json::parse(&source).map_err(|diagnostic| Diagnostics::from(*diagnostic))?;
        return Ok(Document { source, root: DocumentBody::Json(node) });
    }
    match repeated_keys::parse_body(source.text()) {
        Ok(body) => Ok(Document { source, root: DocumentBody::Native(Box::new(body)) }),
        Err(error) => Err(syntax_errors::explain_document(&source, &error)),
    }
}

/// Parses a document in HCL 1, the syntax of agent configuration. If that fails, it is parsed as HCL 2, so that
/// functions work too.
///
/// # Errors
///
/// The first syntax error.
pub fn parse_hcl1(source: Source) -> Result<Document, Diagnostics> {
    if source.text().trim_start().starts_with('{') || source.text().contains('\0') {
        return parse(source);
    }
    let source = Arc::new(source);
    match hcl1::parse(&source) {
        Ok(node) => Ok(Document { source, root: DocumentBody::Json(node) }),
        Err(diagnostic) => match parser::parse_body(source.text()) {
            Ok(body) => Ok(Document { source, root: DocumentBody::Native(Box::new(body)) }),
            Err(_) => Err(syntax_errors::earliest(&source, *diagnostic).into()),
        },
    }
}

/// A parsed expression outside of a document, such as the value of a `-var` flag.
#[derive(Debug, Clone)]
pub struct ParsedExpression {
    source: Source,
    expression: Expression,
}

/// Parses a single expression.
///
/// # Errors
///
/// The first syntax error.
pub fn parse_expression(source: Source) -> Result<ParsedExpression, Diagnostics> {
    match parser::parse_expr(source.text().trim_end()) {
        Ok(expression) => Ok(ParsedExpression { source, expression }),
        Err(error) => Err(syntax_errors::explain_expression(&source, &error).into()),
    }
}

impl ParsedExpression {
    /// Evaluates the expression.
    ///
    /// # Errors
    ///
    /// The first error of the evaluation.
    pub fn evaluate(&self, scope: &Scope) -> Result<Value, Box<Diagnostic>> {
        Expr::native(&self.source, &self.expression).evaluate(scope)
    }

    /// Reads the expression as a type, such as `list(string)`.
    ///
    /// # Errors
    ///
    /// The part that is not a type.
    pub fn as_type(&self) -> Result<Type, Box<Diagnostic>> {
        Expr::native(&self.source, &self.expression).as_type()
    }
}
