//! Runs admission on a parsed job and locates its errors and warnings in the job file.

use std::collections::BTreeSet;

use orch_hcl::{Diagnostic, Diagnostics, Source};
use orch_model::admission::{AdmissionContext, Report, canonicalize, validate};

use crate::parse::{ParseOptions, Parsed, Partial, parse_lenient, sorted};

/// A checked job file with all errors and warnings.
#[derive(Debug)]
pub struct Checked {
    /// The job as written, without defaults; see [`Partial::parsed`].
    pub parsed: Option<Parsed>,
    /// Errors and warnings of the parser and of admission, sorted by location.
    pub diagnostics: Diagnostics,
    /// Warnings about features unknown to this build, which a newer server may support.
    pub doubts: Diagnostics,
}

/// Parses a job file and runs admission on the valid parts, to report all errors at once.
///
/// Errors of admission that are only a consequence of a syntax or type error are left out.
pub fn check(source: Source, options: &ParseOptions, context: &AdmissionContext<'_>) -> Checked {
    let Partial { parsed, errors } = parse_lenient(source, options);
    let Some(parsed) = parsed else {
        return Checked { parsed: None, diagnostics: errors, doubts: Diagnostics::new() };
    };
    let mut job = parsed.job.clone();
    canonicalize(&mut job, context);
    let report = validate(&job, None, context);
    for diagnostic in parsed.warnings.to_vec() {
        errors.push(diagnostic);
    }
    errors.extend(admission_diagnostics(&parsed, &report));
    let doubts = Diagnostics::new();
    for doubt in &report.doubts {
        let span = parsed.places.locate(&doubt.path).unwrap_or_default();
        doubts.push(Diagnostic::warning(parsed.places.source(), span, doubt.to_string()));
    }
    Checked { parsed: Some(parsed), diagnostics: sorted(errors), doubts: sorted(doubts) }
}

/// Converts the errors and warnings of admission to diagnostics located in the job file.
pub fn admission_diagnostics(parsed: &Parsed, report: &Report) -> Diagnostics {
    let places = &parsed.places;
    let source = places.source();
    let diagnostics = Diagnostics::new();
    let mut reported = BTreeSet::new();
    for error in report.errors.iter().filter(|error| !places.follows_from_invalid_text(&error.path)) {
        let span = places.locate(&error.path).unwrap_or_default();
        // Several groups or tasks may inherit the same invalid block: report it once.
        if reported.insert((span.start, span.end, &error.message)) {
            diagnostics.push(Diagnostic::error(source, span, error.to_string()));
        }
    }
    for warning in &report.warnings {
        let span = places.locate_warning(warning).unwrap_or_default();
        diagnostics.push(Diagnostic::warning(source, span, warning.as_str()));
    }
    diagnostics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_option_is_located_at_its_name() {
        let text = "job \"a\" {\n task \"t\" {\n  driver = \"exec\"\n  config {\n   comand = \"x\"\n  }\n }\n}\n";
        let context =
            AdmissionContext { described_drivers: orch_model::driver::BUILT_IN, ..AdmissionContext::new(&["exec"]) };
        let errors = check(Source::new("a.hcl", text), &ParseOptions::default(), &context).diagnostics.into_vec();
        let [error] = errors.as_slice() else { panic!("{errors:?}") };
        assert_eq!((error.line, error.column, error.length), (5, 4, 6));
        assert!(error.message.contains("> config: the driver exec has no option `comand`"), "{error}");
    }
}
