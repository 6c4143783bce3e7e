//! Filter expressions: `Status == "running" and Meta["owner"] is not empty`.
//!
//! Parsed once per request, with limits on length and nesting, and evaluated on full objects.

mod evaluate;
mod parse;

use regex::Regex;
use serde_json::Value;

use crate::error::Error;

/// A filter expression.
#[derive(Debug)]
pub struct Filter(Expression);

impl Filter {
    /// Parses an expression.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let failed = |why: String| {
            Error::invalid(format!("failed to create result paginator: failed to read filter expression: {why}"))
        };
        parse::parse(text).map(Self).map_err(failed)
    }

    /// Evaluates the expression; `fields` lists names that `object` may omit when empty.
    pub(crate) fn matches(&self, object: &Value, fields: &[&str]) -> Result<bool, Error> {
        evaluate::holds(&self.0, object, fields)
    }
}

impl Filter {
    /// Parses an expression that is no filter of a list.
    pub fn parse_condition(text: &str) -> Result<Self, String> {
        parse::parse(text).map(Self)
    }

    /// Whether the expression can be evaluated on `object` and holds. For objects of several kinds.
    pub fn selects(&self, object: &Value) -> bool {
        self.matches(object, &[]).unwrap_or(false)
    }

    /// The first selector in the expression that begins neither with a variable of `any` or `all`, nor as `is_known` says.
    pub(crate) fn unknown_selector(&self, is_known: &dyn Fn(&[String]) -> bool) -> Option<String> {
        self.0.unknown_selector(is_known)
    }
}

impl Expression {
    fn unknown_selector(&self, is_known: &dyn Fn(&[String]) -> bool) -> Option<String> {
        let check = |Selector(path): &Selector| (!is_known(path)).then(|| path.join("."));
        match self {
            Self::And(left, right) | Self::Or(left, right) => {
                left.unknown_selector(is_known).or_else(|| right.unknown_selector(is_known))
            }
            Self::Not(inner) => inner.unknown_selector(is_known),
            Self::Match { selector, .. } => check(selector),
            Self::Each { selector, names, body, .. } => check(selector).or_else(|| {
                let variables = match names {
                    Names::One(name) => vec![name],
                    Names::Two(key, value) => key.iter().chain(value).collect(),
                };
                body.unknown_selector(&|path| {
                    path.first().is_some_and(|name| variables.contains(&name)) || is_known(path)
                })
            }),
        }
    }
}

#[derive(Debug)]
enum Expression {
    And(Box<Expression>, Box<Expression>),
    Or(Box<Expression>, Box<Expression>),
    Not(Box<Expression>),
    Match { selector: Selector, test: Test },
    Each { quantifier: Quantifier, selector: Selector, names: Names, body: Box<Expression> },
}

/// A path into an object: `A.B`, `A["key"]`, `"/A/key"`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Selector(Vec<String>);

#[derive(Debug)]
enum Test {
    Equal(String),
    NotEqual(String),
    Empty,
    NotEmpty,
    Nil,
    NotNil,
    Contains(String),
    ContainsNot(String),
    Matches(Regex),
    MatchesNot(Regex),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quantifier {
    Any,
    All,
}

/// Variables for the entries of a collection: an item for lists, a key for maps.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Names {
    One(String),
    Two(Option<String>, Option<String>),
}

#[cfg(test)]
mod tests;
