//! `orch node config`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct NodeConfigArgs {
    /// List their addresses
    #[arg(long, required = true)]
    servers: bool,
}

pub(super) async fn run(context: &Context) -> CommandResult {
    context.client.agent_servers().await?.iter().for_each(terminal::line);
    Ok(SUCCESS)
}
