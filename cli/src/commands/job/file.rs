//! The flags with which commands read a job file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use orch_jobspec::{Diagnostic, FileAccess, ParseOptions, Source, Variables};
use orch_render::{ReadJob, read_json, read_with};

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

    /// The arguments with which another command reads the same job.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let Self { path, json, var, var_file, hcl2_strict, consul_namespace, vault_namespace } = self;
        let mut words = Vec::from_iter(json.then(|| "-json".to_owned()));
        words.extend(var.iter().map(|value| format!("-var={value}")));
        words.extend(var_file.iter().map(|file| format!("-var-file={}", file.display())));
        words.extend((!hcl2_strict).then(|| "-hcl2-strict=false".to_owned()));
        words.extend(consul_namespace.iter().map(|name| format!("-consul-namespace={name}")));
        words.extend(vault_namespace.iter().map(|name| format!("-vault-namespace={name}")));
        words.push(path.display().to_string());
        words
    }

    /// Reads and checks the job. Prints warnings on standard error.
    ///
    /// Mistakes in the file are returned as [`orch_jobspec::Diagnostics`].
    pub(crate) fn read(&self) -> anyhow::Result<ReadJob> {
        let source = spec_file::read(&self.path)?;
        let mut read = if self.json {
            self.read_json(&source)?
        } else {
            let base = std::env::current_dir().context("cannot find the working directory")?;
            let options = ParseOptions { variables: self.variables()?, file_access: FileAccess::Base(base) };
            ReadJob { path: self.path.clone(), ..read_with(source, options).map_err(|error| self.or_yaml_hint(error))? }
        };
        read.warnings.iter().for_each(|warning| terminal::err(warning.to_string()));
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

    #[test]
    fn orch_var_wins_over_nomad_var() {
        let vars = [("NOMAD_VAR_a", "1"), ("ORCH_VAR_a", "2"), ("NOMAD_VAR_b", "3"), ("PATH", "x")];
        let found = hcl_variables(vars.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(found, [("a".to_owned(), "2".to_owned()), ("b".to_owned(), "3".to_owned())]);
    }
}
