//! `orch alloc stop`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::terminal;
use crate::{monitor, resolve};

#[derive(Debug, clap::Args)]
pub(crate) struct AllocStopArgs {
    /// ID of the allocation, or a unique prefix of it
    allocation: String,
    /// Do not wait for the replacement; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    /// Stop the tasks without their shutdown_delay
    #[arg(long)]
    no_shutdown_delay: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: AllocStopArgs) -> CommandResult {
    let found = resolve::allocation(context, &args.allocation).await?;
    let context = context.in_namespace(&found.namespace);
    // Batch work may be meant to run at most once.
    let response = if found.job_type == "batch" && !found.client_status.is_terminal() {
        context.client.reschedule_allocation(&found.id, args.no_shutdown_delay).await?
    } else {
        context.client.stop_allocation(&found.id, args.no_shutdown_delay).await?
    };
    if args.detach {
        terminal::line(args.verbose.id(&response.eval_id));
        return Ok(SUCCESS);
    }
    monitor::rollout(&context, &response.eval_id, args.verbose).await
}
