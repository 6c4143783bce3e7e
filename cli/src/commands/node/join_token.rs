//! `orch node join-token`.

use orch_api::certificate::JoinTokenRequest;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct NodeJoinTokenArgs {
    /// Admit a server instead of a client
    #[arg(long)]
    server: bool,
    /// With -server: each use admits a server and a client, as an agent that is both needs
    #[arg(long)]
    client: bool,
    /// Time that the token is valid
    #[arg(long, value_name = "duration", default_value = "1h")]
    ttl: String,
    /// Number of agents that may join with it
    #[arg(long, value_name = "count", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// Node pool of the clients that may join
    #[arg(long, value_name = "pool", default_value = "")]
    pool: String,
    /// Name of the agent that may join
    #[arg(long, value_name = "name", default_value = "")]
    name: String,
}

pub(crate) async fn run(context: &Context, args: NodeJoinTokenArgs) -> CommandResult {
    let NodeJoinTokenArgs { server, client, ttl, uses, pool, name } = args;
    let request = JoinTokenRequest { server, client, ttl, uses, node_pool: pool, agent_name: name };
    let created = context.client.create_join_token(&request).await?;
    terminal::line(created.token);
    Ok(SUCCESS)
}
