//! Tests of parsed jobs and of diagnostics.
#![allow(clippy::unwrap_used, reason = "tests")]

mod examples;
mod golden;
mod hostile;
mod mapping;
mod reference;
mod vectors;
mod worked_example;
mod writing;

use orch_jobspec::{ParseOptions, Source, parse};
use orch_model::Job;
use orch_model::admission::AdmissionContext;

fn context() -> AdmissionContext<'static> {
    AdmissionContext::new(&["raw_exec", "mock_driver", "docker"])
}

/// The job of a valid text.
fn job(text: &str) -> Job {
    parse(Source::new("job.hcl", text), &ParseOptions::default()).unwrap_or_else(|error| panic!("{text}\n{error}")).job
}

/// The first lines of all diagnostics of an invalid text.
fn errors(text: &str) -> String {
    let diagnostics = parse(Source::new("job.hcl", text), &ParseOptions::default()).expect_err(text);
    diagnostics.to_vec().iter().map(|diagnostic| diagnostic.summary()).collect::<Vec<_>>().join("\n")
}
