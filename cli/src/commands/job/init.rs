//! `orch job init`.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;

use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

/// The variables below this path have a job file in their item `template`.
const TEMPLATES: &str = "nomad/job-templates/";

/// A container, because the packages switch `raw_exec` off.
const EXAMPLE: &str = r#"# An example job. Run it with `orch job run example.nomad.hcl`.
job "example" {
  type = "service"

  # The tasks of a group run together on one node, as one allocation. `count` is the number of allocations.
  group "web" {
    count = 1

    network {
      # A free port of the node, which leads to port 8080 of the container. `orch alloc status` shows it.
      port "http" {
        to = 8080
      }
    }

    # Restarts of a task that exits.
    restart {
      attempts = 3
      interval = "5m"
      delay    = "2s"
      mode     = "delay"
    }

    task "server" {
      # The node needs Docker. `orch job init -short` writes a job without a container.
      driver = "docker"

      config {
        image = "busybox:1"
        args  = ["sh", "-c", "cd /local; echo hello > index.html; exec httpd -f -v -p 8080"]
        ports = ["http"]

        # Lets a signal end the server, which would ignore it as the container's first process.
        init = true
      }

      resources {
        cpu    = 100 # MHz
        memory = 64  # MiB
      }
    }
  }
}
"#;

/// Works with a development agent on a machine without Docker.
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

const CONNECT: &str = r#"# The group `visitor` calls the service `hello` by its name, from any node. Clients must run as root.
job "example" {
  group "hello" {
    network {
      mode = "mesh"
    }

    service {
      name = "hello"
      port = "8080"
    }

    task "server" {
      driver = "docker"

      config {
        image = "busybox:1"
        args  = ["httpd", "-f", "-p", "8080", "-h", "/etc"]
      }
    }
  }

  group "visitor" {
    network {
      mode = "mesh"
    }

    task "client" {
      driver = "docker"

      config {
        image = "busybox:1"
        args  = ["sh", "-c", "while true; do wget -qO- http://hello:8080/hostname; sleep 10; done"]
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
    /// Write a minimal example without comments, and with a command of the node instead of a container
    #[arg(long)]
    short: bool,
    /// Write an example of two groups that the mesh connects
    #[arg(long, conflicts_with_all = ["template", "list_templates"])]
    connect: bool,
    /// Write the item `template` of the variable nomad/job-templates/NAME instead
    #[arg(long, value_name = "name", conflicts_with = "short")]
    template: Option<String>,
    /// List the names for -template
    #[arg(long, conflicts_with_all = ["short", "template"])]
    list_templates: bool,
}

pub(crate) async fn run(context: &Context, args: &JobInitArgs) -> CommandResult {
    if args.list_templates {
        return list_templates(context).await;
    }
    let text = match &args.template {
        Some(name) => &read_template(context, name).await?,
        None if args.connect => CONNECT,
        None if args.short => SHORT,
        None => EXAMPLE,
    };
    spec_file::write_example(&args.file, text)?;
    terminal::line(format!("Example job file written to {}", args.file.display()));
    Ok(SUCCESS)
}

async fn list_templates(context: &Context) -> CommandResult {
    let options = QueryOptions { prefix: TEMPLATES.to_owned(), ..QueryOptions::default() };
    let (variables, _) = context.client.variables(&options).await?;
    if variables.is_empty() {
        bail!("there are no templates: store one with `orch var put {TEMPLATES}NAME template=@FILE`");
    }
    variables.iter().filter_map(|variable| variable.path.strip_prefix(TEMPLATES)).for_each(terminal::line);
    Ok(SUCCESS)
}

async fn read_template(context: &Context, name: &str) -> anyhow::Result<String> {
    let path = format!("{TEMPLATES}{name}");
    let read = context.client.variable(&path, &QueryOptions::default()).await;
    let (mut variable, _) = read.with_context(|| format!("cannot read the variable {path}"))?;
    variable.items.remove("template").with_context(|| format!("the variable {path} has no item `template`"))
}

#[cfg(test)]
mod tests {
    use orch_jobspec::{ParseOptions, Source, check};
    use orch_model::admission::AdmissionContext;

    use super::*;

    #[test]
    fn the_examples_are_valid_and_cause_no_warnings() {
        for text in [EXAMPLE, SHORT, CONNECT] {
            let drivers = orch_model::driver::names();
            let context = AdmissionContext::new(&drivers);
            let checked = check(Source::new("example.nomad.hcl", text), &ParseOptions::default(), &context);
            assert!(checked.diagnostics.is_empty(), "{}", checked.diagnostics);
        }
    }
}
