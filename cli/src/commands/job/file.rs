//! Reads job files: HCL with variables, or the JSON of the API.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use orch_api::JobSubmission;
use orch_hcl::{Labels, Scope, UnknownRoots};
use orch_jobspec::{Diagnostic, Diagnostics, FileAccess, ParseOptions, Source, Variables, check};
use orch_model::Job;
use orch_model::admission::AdmissionContext;

use crate::commands::{key_value, spec_file};
use crate::output::shell_word;
use crate::terminal;

// Arguments of commands that read a job file.
#[derive(Debug, clap::Args)]
pub(crate) struct JobFileArgs {
    /// Job file (- for standard input)
    path: PathBuf,
    /// Read the job file as JSON instead of HCL
    #[arg(long)]
    json: bool,
    /// Set a variable of the job file; repeatable
    #[arg(long = "var", value_name = "key=value")]
    var: Vec<String>,
    /// Read variables from a file; repeatable
    #[arg(long = "var-file", value_name = "path")]
    var_file: Vec<PathBuf>,
    /// Fail if a variable is set that the job file does not declare
    #[arg(long = "hcl2-strict", value_name = "bool", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    hcl2_strict: bool,
    /// Store this name as the job's ConsulNamespace; services use the namespace of their consul block
    #[arg(long, value_name = "name")]
    consul_namespace: Option<String>,
    /// Store this name as the job's VaultNamespace; tasks use the namespace of their vault block
    #[arg(long, value_name = "name")]
    vault_namespace: Option<String>,
}

/// A job with its source.
#[derive(Debug)]
pub(crate) struct ReadJob {
    pub(crate) job: Job,
    /// The source text and variables. Servers store them with the job.
    pub(crate) submission: JobSubmission,
    /// The path as the user wrote it.
    pub(crate) path: PathBuf,
    /// Warnings of admission, with their lines. They are not printed, because an agent answers with its own.
    pub(crate) advice: Vec<Diagnostic>,
    /// Drivers and options that this version does not know, with their lines. A newer agent or a plugin may
    /// know them, so they are printed only if no agent has accepted the job.
    pub(crate) doubts: Vec<Diagnostic>,
    /// Those of the parser, which are printed already.
    pub(crate) warnings: Vec<Diagnostic>,
}

pub(crate) fn print_doubts(doubts: &[Diagnostic]) {
    doubts.iter().for_each(|doubt| terminal::err(doubt.to_string()));
}

impl JobFileArgs {
    /// For one of several HCL files that share their variables.
    pub(crate) fn of(path: PathBuf, var: &[String], var_file: &[PathBuf], hcl2_strict: bool) -> Self {
        Self {
            path,
            json: false,
            var: var.to_vec(),
            var_file: var_file.to_vec(),
            hcl2_strict,
            consul_namespace: None,
            vault_namespace: None,
        }
    }

    /// Reads and checks the job. Prints warnings on standard error.
    ///
    /// Mistakes in the file are returned as [`Diagnostics`].
    pub(crate) fn read(&self) -> anyhow::Result<ReadJob> {
        let source = spec_file::read(&self.path)?;
        let mut read = if self.json {
            self.read_json(&source)?
        } else {
            let base = std::env::current_dir().context("cannot find the working directory")?;
            let options = ParseOptions { variables: self.variables()?, file_access: FileAccess::Base(base) };
            read_hcl(source, options, self.path.clone()).map_err(|error| self.or_yaml_hint(error))?
        };
        read.job.consul_namespace = self.consul_namespace.clone().unwrap_or(read.job.consul_namespace);
        read.job.vault_namespace = self.vault_namespace.clone().unwrap_or(read.job.vault_namespace);
        Ok(read)
    }

    /// For a file of Docker Compose or Kubernetes, the errors of HCL would only mislead.
    fn or_yaml_hint(&self, error: anyhow::Error) -> anyhow::Error {
        if !self.path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml") {
            return error;
        }
        let path = shell_word(&self.path.display().to_string());
        anyhow::anyhow!(
            "a job file is HCL, not YAML. For a file of Docker Compose: orch compose -f {path} up. For Kubernetes: orch kube apply -f {path}"
        )
    }

    fn read_json(&self, source: &Source) -> anyhow::Result<ReadJob> {
        if !self.var.is_empty() || !self.var_file.is_empty() {
            bail!("-json cannot be combined with -var and -var-file");
        }
        Ok(ReadJob { path: self.path.clone(), ..read_json(source)? })
    }

    fn variables(&self) -> anyhow::Result<Variables> {
        let flags = self.var.iter().map(|text| {
            let (name, value) = key_value("-var", text)?;
            Ok((name.trim().to_owned(), value))
        });
        let files = self.var_file.iter().map(|path| spec_file::read(path));
        Ok(Variables {
            environment: hcl_variables(
                std::env::vars_os()
                    .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))),
            ),
            files: files.collect::<anyhow::Result<_>>()?,
            flags: flags.collect::<anyhow::Result<_>>()?,
            allow_undeclared: !self.hcl2_strict,
        })
    }
}

/// Reads a job in the JSON of the API.
pub(crate) fn read_json(source: &Source) -> anyhow::Result<ReadJob> {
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

/// Reads and checks a job file that a command has made.
pub(crate) fn read_text(source: Source) -> anyhow::Result<ReadJob> {
    read_with(source, ParseOptions::default())
}

/// Like [`read_text`], with values and access to files.
pub(crate) fn read_with(source: Source, options: ParseOptions) -> anyhow::Result<ReadJob> {
    let path = source.name().into();
    read_hcl(source, options, path)
}

fn read_hcl(source: Source, options: ParseOptions, path: PathBuf) -> anyhow::Result<ReadJob> {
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
            for warning in &of_parser {
                terminal::err(warning.to_string());
            }
            (parsed.job, of_parser)
        }
        _ => return Err(checked.diagnostics.into()),
    };
    let Variables { environment, flags, files, .. } = options.variables;
    let mut variable_flags = used_environment(environment, &source, &files)?;
    variable_flags.extend(flags);
    let submission = JobSubmission {
        source: source.text().to_owned(),
        format: "hcl2".to_owned(),
        variable_flags,
        variables: files.iter().map(Source::text).collect::<Vec<_>>().join("\n"),
        ..JobSubmission::default()
    };
    Ok(ReadJob { job, submission, path, advice, doubts: checked.doubts.into_vec(), warnings })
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

/// HCL variables from the environment: `ORCH_VAR_name`, else `NOMAD_VAR_name`.
fn hcl_variables(vars: impl Iterator<Item = (String, String)>) -> Vec<(String, String)> {
    let mut ours = BTreeMap::new();
    let mut nomads = BTreeMap::new();
    for (name, value) in vars {
        if let Some(name) = name.strip_prefix("ORCH_VAR_") {
            ours.insert(name.to_owned(), value);
        } else if let Some(name) = name.strip_prefix("NOMAD_VAR_") {
            nomads.insert(name.to_owned(), value);
        }
    }
    nomads.extend(ours);
    nomads.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<T: FromIterator<(String, String)>>(pairs: &[(&str, &str)]) -> T {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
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

    #[test]
    fn orch_var_wins_over_nomad_var() {
        let vars = [("NOMAD_VAR_a", "1"), ("ORCH_VAR_a", "2"), ("NOMAD_VAR_b", "3"), ("PATH", "x")];
        let found = hcl_variables(vars.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(found, [("a".to_owned(), "2".to_owned()), ("b".to_owned(), "3".to_owned())]);
    }
}
