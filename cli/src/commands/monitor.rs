//! `orch monitor`.

use anyhow::bail;
use orch_api::client::MonitorRequest;

use crate::context::Context;
use crate::exit::CommandResult;
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct MonitorArgs {
    /// Level of messages: trace, debug, info, warn or error
    #[arg(long, value_name = "level", default_value = "info")]
    log_level: String,
    /// Add the source file and line to each message
    #[arg(long)]
    log_include_location: bool,
    /// ID of a node, or a unique prefix of it [default: the agent itself]
    #[arg(long, value_name = "id")]
    node_id: Option<String>,
    /// ID or name of a server, or leader
    #[arg(long, value_name = "id", conflicts_with = "node_id")]
    server_id: Option<String>,
    /// Print each message as a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(context: &Context, args: MonitorArgs) -> CommandResult {
    let node_id = match &args.node_id {
        Some(given) => resolve::node(context, given).await?.id,
        None => String::new(),
    };
    let request = MonitorRequest {
        level: args.log_level,
        as_json: args.json,
        with_location: args.log_include_location,
        node_id,
        server_id: args.server_id.unwrap_or_default(),
    };
    let mut frames = context.client.monitor(&request).await?;
    while let Some(frame) = frames.next().await? {
        terminal::out(&frame.data.0);
    }
    bail!("the agent has ended the stream of its log")
}
