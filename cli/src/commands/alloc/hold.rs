//! `orch alloc hold`.

use orch_api::allocation::AllocHoldRequest;

use super::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};

#[derive(Debug, clap::Args)]
pub(crate) struct AllocHoldArgs {
    /// ID of the allocation, or a unique prefix of it
    allocation: String,
    /// Name of the task; default: all running tasks
    #[arg(long, value_name = "task", default_value = "", hide_default_value = true)]
    task: String,
    /// Why, for `orch job status`
    #[arg(long, value_name = "text", required_unless_present = "release")]
    reason: Option<String>,
    /// Time until the hold ends by itself, at most 24h
    #[arg(long = "for", value_name = "duration", default_value = "1h")]
    duration: String,
    /// End the hold
    #[arg(long, conflicts_with_all = ["reason", "duration"])]
    release: bool,
}

pub(crate) async fn run(context: &Context, args: AllocHoldArgs) -> CommandResult {
    let AllocHoldArgs { allocation, task, reason, duration, release: _ } = args;
    let (context, alloc) = target::allocation(context, &allocation, false, None).await?;
    match reason {
        Some(reason) => context.client.hold_tasks(&alloc.id, &AllocHoldRequest { task, reason, duration }).await?,
        None => context.client.release_tasks(&alloc.id, &task).await?,
    };
    Ok(SUCCESS)
}
