//! Parser of jobs in the JSON of the HTTP API.

use orch_hcl::{Diagnostic, Diagnostics, Source, Span};
use orch_model::Job;
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
struct Request {
    #[serde(rename = "Job", alias = "job", alias = "JOB")]
    job: Job,
}

/// Parses a job in the JSON of the API, bare or as `{"Job": {..}}`.
///
/// # Errors
///
/// The first syntax or type error.
pub fn parse_api_json(source: &Source) -> Result<Job, Diagnostics> {
    let at_start = |message: &str| Diagnostic::error(source, Span::new(0, 1), message);
    // As bytes, like the answers of the API, so that both need one decoder of jobs.
    let text = source.text().as_bytes();
    let value: Value = serde_json::from_slice(text).map_err(|error| located(source, &error))?;
    let Some(object) = value.as_object() else {
        return Err(at_start("a job is a JSON object, bare or as {\"Job\": {..}}").into());
    };
    // In the JSON syntax of HCL, `job` has the job's name as its only key.
    let has_name = |job: &Value| job.as_object().is_some_and(|job| job.values().any(Value::is_string));
    if object.contains_key("Job") || object.contains_key("JOB") || object.get("job").is_some_and(has_name) {
        let request: Request = serde_json::from_slice(text).map_err(|error| located(source, &error))?;
        return Ok(request.job);
    }
    if object.contains_key("job") {
        let help = "omit -json: this syntax is recognised automatically";
        return Err(at_start("this job is in the JSON syntax of HCL, not in the JSON of the API")
            .with_help(help)
            .into());
    }
    serde_json::from_slice(text).map_err(|error| located(source, &error).into())
}

fn located(source: &Source, error: &serde_json::Error) -> Diagnostic {
    let text = error.to_string();
    let message = text.rsplit_once(" at line ").map_or(text.as_str(), |(message, _)| message);
    let before: usize = source.text().split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let at = before + error.column().saturating_sub(1);
    Diagnostic::error(source, Span::new(at, at + 1), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Job, String> {
        parse_api_json(&Source::new("j.json", text)).map_err(|diagnostics| diagnostics.to_vec()[0].summary())
    }

    #[test]
    fn a_job_may_be_bare_or_wrapped() {
        assert_eq!(parse(r#"{"ID": "a"}"#).unwrap().id.as_str(), "a");
        assert_eq!(parse(r#"{"Job": {"ID": "a"}, "EnforceIndex": true}"#).unwrap().id.as_str(), "a");
        assert_eq!(parse(r#"{"job": {"id": "a", "taskgroups": [{}]}}"#).unwrap().task_groups.len(), 1);
    }

    #[test]
    fn a_wrong_value_is_located() {
        let message = parse("{\n \"ID\": \"a\",\n \"Priority\": \"high\"\n}").unwrap_err();
        assert!(message.starts_with("j.json:3:") && message.contains("string \"high\""), "{message}");
        let message = parse("{\n \"ID\": \n}").unwrap_err();
        assert!(message.starts_with("j.json:3:1: error: expected value"), "{message}");
        assert!(parse(r#"{"job": {"a": {}}}"#).unwrap_err().contains("JSON syntax of HCL"));
        assert!(parse("[]").unwrap_err().contains("a job is a JSON object"));
    }
}
