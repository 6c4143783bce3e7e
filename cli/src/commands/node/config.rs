//! `orch node config`.

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct NodeConfigArgs {
    /// List their addresses
    #[arg(long, required_unless_present = "update_servers", conflicts_with = "update_servers")]
    servers: bool,
    /// Set the list of servers to at most 64 addresses; servers in the configuration stay in it
    #[arg(long, requires = "addresses")]
    update_servers: bool,
    /// RPC address of a server
    #[arg(value_name = "ADDRESS", conflicts_with = "servers")]
    addresses: Vec<String>,
}

pub(super) async fn run(context: &Context, args: &NodeConfigArgs) -> CommandResult {
    if args.update_servers {
        context.client.set_agent_servers(&args.addresses).await?;
        terminal::line("Updated server list");
    } else {
        context.client.agent_servers().await?.iter().for_each(terminal::line);
    }
    Ok(SUCCESS)
}
