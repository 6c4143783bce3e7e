//! Writes a job as a job file.

use std::error::Error;
use std::fmt;

use orch_hcl::Source;
use orch_model::Job;
use serde_json::{Value, json};

use crate::blocks;
use crate::parse::{ParseOptions, parse};

/// No job file gives this job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotWritable(String);

impl fmt::Display for NotWritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the job cannot be written as a job file: {}", self.0)
    }
}

impl Error for NotWritable {}

/// Writes the job file from which [`parse()`] reads exactly this job. It has no variables, and `orch fmt` leaves it
/// unchanged.
///
/// A key is left out if the parser gives its field the same value without it. The defaults of admission are not known
/// here: to get a short file, leave those fields empty.
///
/// # Errors
///
/// The job has a value that no job file gives it, such as a version or a dynamic port with a number, or it exceeds the
/// limits of job files.
pub fn write(job: &Job) -> Result<String, NotWritable> {
    let text = orch_hcl::write(|top| blocks::write_job(job, top));
    // The text is submitted in place of the job, so nothing may be lost in silence.
    let parsed = parse(Source::new("job.hcl", &text), &ParseOptions::default());
    let parsed = parsed.map_err(|errors| NotWritable(errors.to_string()))?;
    match first_difference(&json!(job), &json!(parsed.job)) {
        None => Ok(text),
        Some(path) => Err(NotWritable(format!("no key gives Job{path} its value"))),
    }
}

/// The path of the first value that differs, such as `.TaskGroups[0].Count`.
fn first_difference(given: &Value, read: &Value) -> Option<String> {
    match (given, read) {
        (Value::Object(given), Value::Object(read)) => {
            let mut keys = given.keys().chain(read.keys().filter(|key| !given.contains_key(*key)));
            keys.find_map(|key| match (given.get(key), read.get(key)) {
                (Some(given), Some(read)) => first_difference(given, read).map(|path| format!(".{key}{path}")),
                _ => Some(format!(".{key}")),
            })
        }
        (Value::Array(given), Value::Array(read)) if given.len() == read.len() => {
            let mut pairs = given.iter().zip(read).enumerate();
            pairs
                .find_map(|(index, (given, read))| first_difference(given, read).map(|path| format!("[{index}]{path}")))
        }
        // HCL has one type of number, so 2.0 is read as 2.
        _ if given.is_f64() && given.as_f64() == read.as_f64() => None,
        _ => (given != read).then(String::new),
    }
}
