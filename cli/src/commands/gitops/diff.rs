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
    let code = if changed > 0 { PLAN_HAS_CHANGES } else { SUCCESS };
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
    let commit = short_commit(&compared.commit);
    terminal::line(match changed {
        0 => format!("The cluster is as in {commit}"),
        1 => format!("1 job differs from {commit}"),
        _ => format!("{changed} jobs differ from {commit}"),
    });
    Ok(code)
}
