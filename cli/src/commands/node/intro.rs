//! `orch node intro create`.

use clap::Subcommand;
use orch_api::acl::TextDuration;
use orch_api::certificate::ClientIntroductionRequest;
use orch_model::Nanos;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::DataFormat;
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NodeIntroCommand {
    /// Create a token with which clients join, until it expires
    Create(CreateArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Name of the node that may join
    #[arg(long, value_name = "name", default_value = "")]
    node_name: String,
    /// Node pool of the clients that may join
    #[arg(long, value_name = "pool", default_value = "")]
    node_pool: String,
    /// Time that the token is valid; default: that of the agent
    #[arg(long, value_name = "duration")]
    ttl: Option<Nanos>,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn run(context: &Context, command: NodeIntroCommand) -> CommandResult {
    let NodeIntroCommand::Create(CreateArgs { node_name, node_pool, ttl, format }) = command;
    let request = ClientIntroductionRequest { ttl: TextDuration(ttl.unwrap_or_default()), node_name, node_pool };
    let created = context.client.introduce_client(&request).await?;
    terminal::out(if format.is_requested() {
        format.render(&created)?
    } else {
        format!("Successfully generated client introduction token\n\n{}\n", created.jwt)
    });
    Ok(SUCCESS)
}
