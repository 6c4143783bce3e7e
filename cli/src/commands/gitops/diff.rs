//! `orch gitops diff`.

use anyhow::Context as _;

use super::{SourceName, not_empty};
use crate::commands::job::{diff, plan};
use crate::context::Context;
use crate::exit::{CommandResult, PLAN_HAS_CHANGES, SUCCESS};
use crate::output::{DataFormat, Verbose, short_commit};
use crate::{retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    source: SourceName,
    /// Compare with this branch, tag or commit, such as that of a pull request [default: the applied commit]
    #[arg(long = "ref", value_name = "ref", value_parser = not_empty)]
    reference: Option<String>,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: &DiffArgs) -> CommandResult {
    let compared =
        retry::read(async || context.client.diff_source(&args.source.name, args.reference.as_deref()).await).await;
    let compared = compared.context("cannot compare the cluster with git")?;
    let changed = compared.jobs.iter().filter(|job| job.differs).count();
    let code = if changed + compared.services.len() > 0 { PLAN_HAS_CHANGES } else { SUCCESS };
    if args.format.is_requested() {
        terminal::out(args.format.render(&compared)?);
        return Ok(code);
    }
    compared.warnings.iter().for_each(terminal::err);
    for job in &compared.jobs {
        terminal::line(context.style.bold(&format!("Job {:?}, from {}", job.id, job.file)));
        job.notes.iter().for_each(|note| terminal::line(format!("- {note}")));
        match &job.plan {
            Some(planned) => {
                planned
                    .diff
                    .iter()
                    .for_each(|difference| terminal::out(diff::render(difference, args.verbose.on, context.style)));
                plan::print_verdict(planned, args.verbose, context.style);
            }
            None => terminal::line(""),
        }
    }
    for service in &compared.services {
        terminal::line(context.style.bold(&format!("Service {:?}, from {}", service.name, service.file)));
        service.notes.iter().for_each(|note| terminal::line(format!("- {note}")));
        terminal::line("");
    }
    terminal::line(summary(changed, compared.services.len(), &short_commit(&compared.commit)));
    Ok(code)
}

fn summary(jobs: usize, services: usize, commit: &str) -> String {
    let mut parts = Vec::new();
    for (count, noun) in [(jobs, "job"), (services, "service")] {
        match count {
            0 => {}
            1 => parts.push(format!("1 {noun}")),
            _ => parts.push(format!("{count} {noun}s")),
        }
    }
    match jobs + services {
        0 => format!("The cluster is as in {commit}"),
        1 => format!("{} differs from {commit}", parts[0]),
        _ => format!("{} differ from {commit}", parts.join(" and ")),
    }
}
