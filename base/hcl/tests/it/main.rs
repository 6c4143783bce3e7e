//! Tests of evaluation, decoding and diagnostics.
#![allow(clippy::unwrap_used, reason = "tests")]

mod decoding;
mod expressions;
mod formatting;
mod functions;
mod hcl1;
mod hostile;
mod messages;
mod variables;
mod writing;

use orch_hcl::{Diagnostics, FileAccess, Scope, Source, UnknownRoots, Value, VariableInputs, parse, resolve_variables};

const PRELUDE: &str = r#"
variable "n" {
  type    = number
  default = 3
}
variable "env" {
  default = "dev"
}
variable "tags" {
  type    = list(string)
  default = ["a", "b"]
}
locals {
  img = "app:${var.env}"
}
"#;

/// The scope of the prelude's variables and locals.
fn prelude() -> Scope {
    let document = parse(Source::new("prelude.hcl", PRELUDE)).unwrap();
    let diagnostics = Diagnostics::new();
    let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled);
    let mut top = document.reader(&scope, &diagnostics);
    let scope = resolve_variables(&mut top, &VariableInputs::default());
    assert!(diagnostics.is_empty(), "{diagnostics}");
    scope.unwrap()
}

/// The value of the attribute `x` of a document, or the first line of each diagnostic.
fn evaluate_in(scope: &Scope, text: &str) -> Result<Value, String> {
    let document = parse(Source::new("t.hcl", text)).map_err(|diagnostics| summaries(&diagnostics))?;
    let diagnostics = Diagnostics::new();
    let value = document.reader(scope, &diagnostics).opt_value("x");
    if diagnostics.has_errors() { Err(summaries(&diagnostics)) } else { Ok(value.unwrap_or(Value::Null)) }
}

fn evaluate(expression: &str) -> Result<Value, String> {
    evaluate_in(&prelude(), &format!("x = {expression}\n"))
}

fn summaries(diagnostics: &Diagnostics) -> String {
    diagnostics.to_vec().iter().map(orch_hcl::Diagnostic::summary).collect::<Vec<_>>().join("\n")
}

/// Checks the values of expressions, given as JSON.
fn check(table: &[(&str, serde_json::Value)]) {
    for (expression, expected) in table {
        let value = evaluate(expression).unwrap_or_else(|message| panic!("{expression}: {message}"));
        assert_eq!(&value.to_json(), expected, "{expression}");
    }
}

/// Checks that each expression fails with a message that contains the given text.
fn check_errors(table: &[(&str, &str)]) {
    for (expression, expected) in table {
        let message = evaluate(expression).expect_err(expression);
        assert!(message.contains(expected), "{expression}: {message}");
    }
}
