//! The evaluator of expressions.
//!
//! It is safe for untrusted input: the parser limits the depth of the tree, the scope's budget limits time and memory.

mod collections;
mod operators;
mod template;
mod traversal;
mod type_expr;

pub(crate) use collections::{Step, steps};

use std::ops::Range;

use hcl_edit::Span as _;
use hcl_edit::expr::{Expression, FuncCall};
use hcl_edit::template::Template;

use crate::functions::{self, Call};
use crate::number::Number;
use crate::scope::{OVER_BUDGET, Scope, UnknownRoots};
use crate::source::Span;
use crate::suggest::did_you_mean;
use crate::value::Value;

/// Maximum nesting depth of a value.
const MAX_VALUE_DEPTH: usize = 100;
/// Cost of an error that `try` or `can` discards.
const PROBE_COST: usize = 100;

/// Functions whose result depends on the characters of their first argument.
const TEXT_FUNCTIONS: &[&str] = &[
    "base64decode",
    "base64encode",
    "chomp",
    "lower",
    "md5",
    "replace",
    "sha1",
    "sha256",
    "split",
    "strlen",
    "substr",
    "trim",
    "trimprefix",
    "trimspace",
    "trimsuffix",
    "upper",
    "urlencode",
];

/// Whether a text is what an undefined name, such as `secret.db.password`, evaluates to.
fn is_placeholder(text: &str) -> bool {
    let name = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    name.is_some_and(|name| {
        name.len() <= 200 && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
    })
}

/// An error of the evaluation, located in the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) span: Span,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

impl Fault {
    pub(crate) fn new(span: Span, message: impl Into<String>) -> Box<Self> {
        Box::new(Self { span, message: message.into(), help: None })
    }

    pub(crate) fn with_help(mut self: Box<Self>, help: Option<String>) -> Box<Self> {
        self.help = help;
        self
    }
}

pub(crate) type EvalResult<T> = Result<T, Box<Fault>>;

/// Evaluates syntax trees parsed from one text.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evaluator<'a> {
    /// The text to which the spans of the tree refer.
    text: &'a str,
    /// If `text` is a string of a JSON document: its location there, at which all errors are reported.
    fragment: Option<Span>,
    /// Whether `try` or `can` discards errors, so that suggestions would be wasted work.
    is_probing: bool,
}

impl<'a> Evaluator<'a> {
    /// An evaluator for trees parsed from a whole source.
    pub(crate) fn for_source(text: &'a str) -> Self {
        Self { text, fragment: None, is_probing: false }
    }

    /// An evaluator for trees parsed from a string in a JSON document, which is located at `location`.
    pub(crate) fn for_fragment(text: &'a str, location: Span) -> Self {
        Self { text, fragment: Some(location), is_probing: false }
    }

    /// Evaluates an expression and limits the depth of the result.
    pub(crate) fn evaluate(&self, expression: &Expression, scope: &Scope) -> EvalResult<Value> {
        let value = self.eval(expression, scope)?;
        self.bounded(value, self.span_of(expression))
    }

    /// Evaluates a template. The result is a string, or the value itself if the template is a single interpolation.
    pub(crate) fn evaluate_template(&self, template: &Template, scope: &Scope) -> EvalResult<Value> {
        let value = self.template_value(template, scope)?;
        self.bounded(value, self.fragment.unwrap_or_default())
    }

    fn bounded(&self, value: Value, span: Span) -> EvalResult<Value> {
        if value.depth() > MAX_VALUE_DEPTH {
            return Err(Fault::new(span, format!("the value is nested deeper than {MAX_VALUE_DEPTH} levels")));
        }
        Ok(value)
    }

    fn locate(&self, range: Option<Range<usize>>) -> Span {
        self.fragment.unwrap_or_else(|| range.map(Span::from).unwrap_or_default())
    }

    pub(crate) fn span_of(&self, expression: &Expression) -> Span {
        self.locate(expression.span())
    }

    fn slice(&self, range: Option<Range<usize>>) -> &'a str {
        range.and_then(|range| self.text.get(range)).unwrap_or_default()
    }

    fn charge(&self, scope: &Scope, cost: usize, span: Span) -> EvalResult<()> {
        if scope.charge(cost) { Ok(()) } else { Err(Fault::new(span, OVER_BUDGET)) }
    }

    fn suggest<'c>(&self, name: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<String> {
        if self.is_probing { None } else { did_you_mean(name, candidates) }
    }

    /// The value of an expression whose error is of no interest. Only the end of the budget stays an error.
    fn probe(&self, expression: &Expression, scope: &Scope) -> EvalResult<Option<Value>> {
        match (Self { is_probing: true, ..*self }).eval(expression, scope) {
            Ok(value) => Ok(Some(value)),
            Err(fault) if scope.charge(PROBE_COST + fault.message.len()) => Ok(None),
            Err(fault) => Err(Fault::new(fault.span, OVER_BUDGET)),
        }
    }

    fn eval(&self, expression: &Expression, scope: &Scope) -> EvalResult<Value> {
        self.charge(scope, 1, self.span_of(expression))?;
        match expression {
            Expression::Null(_) => Ok(Value::Null),
            Expression::Bool(flag) => Ok(Value::Bool(*flag.value())),
            Expression::Number(_) => self.number(expression),
            Expression::String(text) => {
                self.charge(scope, text.len(), self.span_of(expression))?;
                Ok(Value::String(text.value().clone()))
            }
            Expression::Array(array) => self.array(array, scope),
            Expression::Object(object) => self.object(object, scope),
            Expression::StringTemplate(template) => self.template_value(template, scope),
            Expression::HeredocTemplate(heredoc) => {
                self.heredoc(expression, &heredoc.template, scope).map(Value::String)
            }
            Expression::Parenthesis(inner) => self.eval(inner.inner(), scope),
            Expression::Variable(_) | Expression::Traversal(_) => self.reference(expression, scope),
            Expression::Conditional(conditional) => self.conditional(conditional, scope),
            Expression::FuncCall(call) => self.call(call, scope),
            Expression::UnaryOp(operation) => self.unary(operation, scope),
            Expression::BinaryOp(operation) => self.binary(operation, scope),
            Expression::ForExpr(for_expr) => self.for_expr(for_expr, scope),
        }
    }

    /// Parses a literal again from the source text, because the parser turns large integers into floats.
    fn number(&self, expression: &Expression) -> EvalResult<Value> {
        let text: String = self.slice(expression.span()).chars().filter(|c| !c.is_whitespace()).collect();
        let number = Number::parse(&text)
            .or_else(|| expression.as_number().and_then(|n| n.as_f64()).and_then(Number::from_f64))
            .ok_or_else(|| Fault::new(self.span_of(expression), "this is not a number that can be represented"))?;
        Ok(Value::Number(number))
    }

    fn call(&self, call: &FuncCall, scope: &Scope) -> EvalResult<Value> {
        let name = call.name.name.as_str();
        let name_span = self.locate(call.name.name.span());
        if call.name.is_namespaced() {
            return Err(Fault::new(name_span, "functions have no namespaces"));
        }
        match name {
            "try" => return self.try_call(call, scope, name_span),
            "can" => return self.can_call(call, scope, name_span),
            "convert" => return self.convert_call(call, scope, name_span),
            _ => {}
        }
        let Some(function) = functions::find(name) else {
            return Err(Fault::new(name_span, format!("there is no function named `{name}`"))
                .with_help(self.suggest(name, functions::names())));
        };
        let (values, spans) = self.arguments(call, scope)?;
        let span = self.locate(call.span());
        function
            .accepts(values.len())
            .map_err(|expected| Fault::new(name_span, format!("`{name}` takes {expected}, not {}", values.len())))?;
        if let Some(Value::String(text)) = values.first()
            && TEXT_FUNCTIONS.contains(&name)
            && is_placeholder(text)
        {
            let message = format!(
                "`{name}` gets the text \"{text}\", because only a node knows its value: use a `template` block"
            );
            scope.warn(span, message);
        }
        let mut invocation = Call::new(scope, values);
        let outcome = (function.body)(&mut invocation).map_err(|fault| {
            let location = fault.argument.and_then(|index| spans.get(index).copied()).unwrap_or(span);
            Fault::new(location, format!("`{name}`: {}", fault.message))
        })?;
        self.charge(scope, outcome.weight(), span)?;
        Ok(outcome)
    }

    /// Values and locations of the arguments. A final argument with `...` is expanded into its elements.
    fn arguments(&self, call: &FuncCall, scope: &Scope) -> EvalResult<(Vec<Value>, Vec<Span>)> {
        let mut values = Vec::new();
        let mut spans = Vec::new();
        let last = call.args.len().saturating_sub(1);
        for (index, argument) in call.args.iter().enumerate() {
            let span = self.span_of(argument);
            let value = self.eval(argument, scope)?;
            if index == last && call.args.expand_final() {
                let kind = value.kind();
                let (Value::List(elements) | Value::Set(elements)) = value else {
                    return Err(Fault::new(
                        span,
                        format!("only a list or set can be expanded with `...`, this is {kind}"),
                    ));
                };
                spans.extend(elements.iter().map(|_| span));
                values.extend(elements);
            } else {
                values.push(value);
                spans.push(span);
            }
        }
        Ok((values, spans))
    }

    /// The value of the first argument that evaluates without an error.
    fn try_call(&self, call: &FuncCall, scope: &Scope, span: Span) -> EvalResult<Value> {
        let mut arguments = call.args.iter().peekable();
        while let Some(argument) = arguments.next() {
            if arguments.peek().is_none() {
                return self.eval(argument, scope);
            }
            if let Some(value) = self.probe(argument, scope)? {
                return Ok(value);
            }
        }
        Err(Fault::new(span, "`try` takes at least 1 argument"))
    }

    fn can_call(&self, call: &FuncCall, scope: &Scope, span: Span) -> EvalResult<Value> {
        match call.args.get(0) {
            Some(argument) if call.args.len() == 1 => Ok(Value::Bool(self.probe(argument, scope)?.is_some())),
            _ => Err(Fault::new(span, format!("`can` takes 1 argument, not {}", call.args.len()))),
        }
    }

    fn convert_call(&self, call: &FuncCall, scope: &Scope, span: Span) -> EvalResult<Value> {
        let (Some(value), Some(kind), 2) = (call.args.get(0), call.args.get(1), call.args.len()) else {
            return Err(Fault::new(span, format!("`convert` takes 2 arguments, not {}", call.args.len())));
        };
        let wanted = self.type_expr(kind)?;
        let given = self.eval(value, scope)?;
        wanted.convert(given).map_err(|message| Fault::new(self.span_of(value), format!("`convert`: {message}")))
    }

    /// The value of a reference to an undefined name: its source text as `${..}`, or an error, depending on the scope.
    fn unknown_root(&self, name: &str, whole: &Expression, scope: &Scope) -> EvalResult<Value> {
        match scope.unknown_roots() {
            UnknownRoots::KeepLiteral => Ok(Value::String(format!("${{{}}}", self.slice(whole.span()).trim()))),
            UnknownRoots::KeepInQuotes => Err(Fault::new(self.span_of(whole), format!("`{name}` needs quotes"))),
            UnknownRoots::Error => Err(Fault::new(self.span_of(whole), format!("`{name}` is not defined"))
                .with_help(self.suggest(name, scope.names()))),
        }
    }
}
