//! `orch job init`.

use std::path::PathBuf;

use crate::commands::spec_file;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

/// Works with a development agent.
const EXAMPLE: &str = r#"# An example job. Run it with `orch job run example.nomad.hcl`.
job "example" {
  type = "service"

  # The tasks of a group run together on one node, as one allocation. `count` is the number of allocations.
  group "web" {
    count = 1

    network {
      # A free port of the node. Tasks read its number from NOMAD_PORT_http.
      port "http" {}
    }

    # Restarts of a task that exits.
    restart {
      attempts = 3
      interval = "5m"
      delay    = "2s"
      mode     = "delay"
    }

    task "server" {
      # Runs any program of the node, without isolation.
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do echo \"this is $NOMAD_ALLOC_NAME\"; sleep 10; done"]
      }

      resources {
        cpu    = 100 # MHz
        memory = 64  # MiB
      }
    }
  }
}
"#;

const SHORT: &str = r#"job "example" {
  group "web" {
    task "server" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while true; do date; sleep 10; done"]
      }
    }
  }
}
"#;

#[derive(Debug, clap::Args)]
pub(crate) struct JobInitArgs {
    /// File to write; it must not exist
    #[arg(default_value = "example.nomad.hcl")]
    file: PathBuf,
    /// Write a minimal example without comments
    #[arg(long)]
    short: bool,
}

pub(crate) fn run(args: &JobInitArgs) -> CommandResult {
    spec_file::write_example(&args.file, if args.short { SHORT } else { EXAMPLE })?;
    terminal::line(format!("Example job file written to {}", args.file.display()));
    Ok(SUCCESS)
}

#[cfg(test)]
mod tests {
    use orch_jobspec::{ParseOptions, Source, check};
    use orch_model::admission::AdmissionContext;

    use super::*;

    #[test]
    fn the_examples_are_valid_and_cause_no_warnings() {
        for text in [EXAMPLE, SHORT] {
            let context = AdmissionContext::new(orch_agent::DRIVERS);
            let checked = check(Source::new("example.nomad.hcl", text), &ParseOptions::default(), &context);
            assert!(checked.diagnostics.is_empty(), "{}", checked.diagnostics);
        }
    }
}
