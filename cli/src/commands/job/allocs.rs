//! `orch job allocs`.

use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::resolve;
use crate::terminal;
use crate::views::allocations;

#[derive(Debug, clap::Args)]
pub(crate) struct JobAllocsArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Include allocations of purged jobs with the same ID
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobAllocsArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let (mut allocs, _) = context.client.job_allocations(&found.id, args.all, &QueryOptions::default()).await?;
    if args.format.is_requested() {
        // Scripts take the first.
        allocs.sort_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
        terminal::out(args.format.render(&allocs)?);
    } else if allocs.is_empty() {
        terminal::line("No allocations placed");
    } else {
        terminal::out(allocations::table(allocs, args.verbose).render(context.style));
    }
    Ok(SUCCESS)
}
