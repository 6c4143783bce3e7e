//! `orch job stats`.

use orch_model::Nanos;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, duration_with_days};
use crate::views::charts;
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobStatsArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// How far back, up to 7d
    #[arg(long, value_name = "duration", default_value = "1h", value_parser = duration_with_days)]
    since: Nanos,
    /// Only this group
    #[arg(long, value_name = "name")]
    group: Option<String>,
    /// Only the tasks on this node, and the requests that have entered there
    #[arg(long, value_name = "node")]
    node: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn run(context: &Context, args: JobStatsArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let node = match &args.node {
        Some(given) => resolve::node(&context, given).await?.id,
        None => String::new(),
    };
    let group = args.group.unwrap_or_default();
    let stats = context.client.job_stats(&found.id, args.since.to_std(), &group, &node).await?;
    terminal::out(if args.format.is_requested() {
        args.format.render(&stats)?
    } else {
        charts::render(&stats, context.style)
    });
    Ok(SUCCESS)
}
