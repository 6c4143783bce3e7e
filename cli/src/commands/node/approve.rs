//! `orch node approve`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct NodeApproveArgs {
    /// The code that the servers and the client log when the client is refused
    code: String,
}

pub(crate) async fn run(context: &Context, args: NodeApproveArgs) -> CommandResult {
    context.client.approve_client(&args.code).await?;
    terminal::line("The client joins at its next attempt within 30 days");
    Ok(SUCCESS)
}
