//! Reads job files: HCL with variables, or the JSON of the API.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orch_api::JobSubmission;
use orch_hcl::{Labels, Scope, UnknownRoots};
use orch_import::{JobFile, Message};
use orch_jobspec::{Diagnostic, Diagnostics, FileAccess, ParseOptions, Source, Variables, check};
use orch_model::Job;
use orch_model::admission::AdmissionContext;

/// A job with its source.
#[derive(Debug)]
pub struct ReadJob {
    pub job: Job,
    /// The source text and variables. Servers store them with the job.
    pub submission: JobSubmission,
    /// The path as the user wrote it.
    pub path: PathBuf,
    /// Warnings of admission, with their lines. They are not printed, because an agent answers with its own.
    pub advice: Vec<Diagnostic>,
    /// Drivers and options that this version does not know, with their lines. A newer agent or a plugin may
    /// know them, so they are printed only if no agent has accepted the job.
    pub doubts: Vec<Diagnostic>,
    /// Those of the parser, which the caller shows.
    pub warnings: Vec<Diagnostic>,
}

/// Reads a job in the JSON of the API.
pub fn read_json(source: &Source) -> anyhow::Result<ReadJob> {
    let job = orch_jobspec::parse_api_json(source)?;
    let submission =
        JobSubmission { source: source.text().to_owned(), format: "json".to_owned(), ..JobSubmission::default() };
    Ok(ReadJob {
        job,
        submission,
        path: source.name().into(),
        advice: Vec::new(),
        doubts: Vec::new(),
        warnings: Vec::new(),
    })
}

/// The error of a translation.
pub fn refusal(messages: &[Message]) -> anyhow::Error {
    anyhow::Error::msg(messages.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
}

/// Reads and checks a job file that a translation has made.
pub fn read_translated(file: &JobFile) -> anyhow::Result<ReadJob> {
    read_with(Source::new(format!("{}.nomad.hcl", file.name), &file.text), ParseOptions::default())
}

/// Reads and checks a job in HCL. Mistakes in the file are returned as [`Diagnostics`].
pub fn read_with(source: Source, options: ParseOptions) -> anyhow::Result<ReadJob> {
    let path = source.name().into();
    let drivers = orch_model::driver::names();
    // Servers check the limits of their cluster themselves, and may know keys that this version does not.
    let context = AdmissionContext {
        max_priority: i64::MAX,
        max_count: 0,
        memory_oversubscription: true,
        described_drivers: orch_model::driver::BUILT_IN,
        servers_decide: true,
        ..AdmissionContext::new(&drivers)
    };
    let checked = check(source.clone(), &options, &context);
    let mut advice = checked.diagnostics.to_vec();
    let (job, warnings) = match checked.parsed {
        Some(parsed) if !checked.diagnostics.has_errors() => {
            let of_parser = parsed.warnings.to_vec();
            advice.retain(|warning| !of_parser.contains(warning));
            (parsed.job, of_parser)
        }
        _ => return Err(checked.diagnostics.into()),
    };
    let ParseOptions { variables: Variables { environment, flags, files, .. }, file_access } = options;
    let mut variable_flags = used_environment(environment, &source, &files)?;
    variable_flags.extend(flags);
    let submission = JobSubmission {
        source: source.text().to_owned(),
        format: "hcl2".to_owned(),
        variable_flags,
        variables: as_one_file(&files, file_access)?,
        ..JobSubmission::default()
    };
    Ok(ReadJob { job, submission, path, advice, doubts: checked.doubts.into_vec(), warnings })
}

/// A variable file with the effect of all `files`. Their texts cannot be joined: a name may be in two, and one may be JSON.
fn as_one_file(files: &[Source], file_access: FileAccess) -> Result<String, Diagnostics> {
    if let [file] = files {
        return Ok(file.text().to_owned());
    }
    let scope = Scope::new(UnknownRoots::KeepLiteral, file_access);
    // The parser has reported the mistakes in these files.
    let ignored = Diagnostics::new();
    let mut values = BTreeMap::new();
    for file in files {
        let file = orch_hcl::parse(file.clone())?;
        for (name, attribute) in file.reader(&scope, &ignored).attributes() {
            if let Ok(value) = attribute.expr.evaluate(&scope) {
                values.insert(name, value);
            }
        }
    }
    Ok(orch_hcl::write(|top| values.iter().for_each(|(name, value)| top.attribute(name, value))))
}

/// The values of `environment` for variables that `job` declares and that none of `files` sets.
///
/// A submission stores them as flags. Those override files, and everyone who may read the job can read them.
fn used_environment(
    environment: Vec<(String, String)>,
    job: &Source,
    files: &[Source],
) -> Result<BTreeMap<String, String>, Diagnostics> {
    if environment.is_empty() {
        return Ok(BTreeMap::new());
    }
    let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled);
    // The parser has reported the mistakes in these files.
    let ignored = Diagnostics::new();
    let job = orch_hcl::parse(job.clone())?;
    let mut top = job.reader(&scope, &ignored);
    let mut names = BTreeSet::new();
    for block in top.blocks_with("variable", Labels::Exactly(&["name"])) {
        names.insert(block.label(0).to_owned());
    }
    for block in top.blocks("variables") {
        names.extend(block.attributes().into_iter().map(|(name, ..)| name));
    }
    for file in files {
        let file = orch_hcl::parse(file.clone())?;
        for (name, _) in file.reader(&scope, &ignored).attributes() {
            names.remove(&name);
        }
    }
    Ok(environment.into_iter().filter(|(name, _)| names.contains(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<T: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> T {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_submission_of_several_variable_files_gives_the_same_job_again() {
        let text = r#"
            variables {
              db   = "test"
              args = ["none"]
            }
            job "web" {
              task "app" {
                driver = "raw_exec"
                config {
                  command = var.db
                  args    = var.args
                }
              }
            }"#;
        let read = |files| {
            let variables = Variables { files, ..Variables::default() };
            read_with(Source::new("web.hcl", text), ParseOptions { variables, ..ParseOptions::default() }).unwrap()
        };
        let first = read(vec![
            Source::new("a.hcl", "db = \"staging\"\nargs = [\n  \"$${var.db}\",\n  \"a\\r\\nb\",\n]"),
            Source::new("b.json", r#"{"db": "prod"}"#),
        ]);
        assert!(first.submission.variables.contains("prod") && !first.submission.variables.contains("staging"));
        assert_eq!(read(vec![Source::new("variables", first.submission.variables)]).job, first.job);
    }

    #[test]
    fn a_submission_has_the_values_from_the_environment_that_the_job_uses_and_no_others() {
        let text = r#"
            variable "db" { default = "test" }
            variable "in_hcl" {}
            variable "in_json" {}
            variable "in_flag" {}
            variables { short = "test" }
            job "web" {
              task "app" {
                driver = "raw_exec"
                config {
                  command = "echo"
                  args    = [var.db, var.in_hcl, var.in_json, var.in_flag, var.short]
                }
              }
            }"#;
        let names = ["db", "in_hcl", "in_json", "in_flag", "short", "of_another_job"];
        let variables = Variables {
            environment: pairs(&names.map(|name| (name, "environment"))),
            files: vec![Source::new("a.hcl", r#"in_hcl = "file""#), Source::new("b.json", r#"{"in_json": "file"}"#)],
            flags: pairs(&[("in_flag", "flag")]),
            allow_undeclared: false,
        };
        let read = read_with(Source::new("web.hcl", text), ParseOptions { variables, ..ParseOptions::default() });
        let expected: BTreeMap<_, _> = pairs(&[("db", "environment"), ("in_flag", "flag"), ("short", "environment")]);
        assert_eq!(read.unwrap().submission.variable_flags, expected);
    }
}
