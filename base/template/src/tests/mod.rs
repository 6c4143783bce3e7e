//! Templates with the output of Go, consul-template and Sprig.

use std::path::Path;

use crate::functions::consul_template;
use crate::{Error, Limits, Options, Value, execute, parse};

mod functions;
mod language;
mod limits;

fn render(text: &str, dot: &Value, limits: Limits) -> Result<Vec<u8>, Error> {
    let options = Options { limits, ..Options::default() };
    let output = parse(text, "", "", consul_template).and_then(|parsed| execute(&parsed, dot, options, None));
    output.map_err(|error| error.in_template(Path::new("test")))
}

fn rendered(text: &str) -> String {
    match render(text, &Value::Nil, Limits::default()) {
        Ok(output) => String::from_utf8(output).unwrap(),
        Err(error) => format!("error: {error}"),
    }
}

/// Renders each template and compares the output.
fn expect(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(rendered(text), *expected, "{text}");
    }
}

/// Renders each template and searches the error for a part.
fn expect_errors(cases: &[(&str, &str)]) {
    for (text, part) in cases {
        let result = rendered(text);
        assert!(result.starts_with("error: template test line 1: ") && result.contains(part), "{text}: {result}");
    }
}
