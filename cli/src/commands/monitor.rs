//! `orch monitor`.

use anyhow::bail;
use orch_api::client::{Frames, LogExportRequest, MonitorRequest};

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
#[command(disable_help_subcommand = true)]
pub(crate) struct MonitorArgs {
    #[command(subcommand)]
    command: Option<MonitorCommand>,
    /// Level of messages: trace, debug, info, warn or error
    #[arg(long, value_name = "level", default_value = "info")]
    log_level: String,
    /// Add the source file and line to each message
    #[arg(long)]
    log_include_location: bool,
    #[command(flatten)]
    agent: AgentChoice,
    /// Print each message as a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum MonitorCommand {
    /// Print the past log of an agent, from its log file or from systemd's journal
    Export(ExportArgs),
}

#[derive(Debug, clap::Args)]
struct ExportArgs {
    /// Print the agent's log_file
    #[arg(long, conflicts_with = "service_name", required_unless_present = "service_name")]
    on_disk: bool,
    /// Print the journal of this systemd service, such as orch
    #[arg(long, value_name = "name")]
    service_name: Option<String>,
    /// Age of the journal's oldest message
    #[arg(long, value_name = "duration", default_value = "72h")]
    logs_since: String,
    /// Continue with new messages of the journal
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    agent: AgentChoice,
}

#[derive(Debug, clap::Args)]
struct AgentChoice {
    /// ID of a node, or a unique prefix of it [default: the agent itself]
    #[arg(long, value_name = "id")]
    node_id: Option<String>,
    /// ID or name of a server, or leader
    #[arg(long, value_name = "id", conflicts_with = "node_id")]
    server_id: Option<String>,
}

impl AgentChoice {
    /// The complete ID of the node, and the server.
    async fn resolve(self, context: &Context) -> anyhow::Result<(String, String)> {
        let node_id = match &self.node_id {
            Some(given) => resolve::node(context, given).await?.id,
            None => String::new(),
        };
        Ok((node_id, self.server_id.unwrap_or_default()))
    }
}

pub(crate) async fn run(context: &Context, args: MonitorArgs) -> CommandResult {
    if let Some(MonitorCommand::Export(args)) = args.command {
        return export(context, args).await;
    }
    let (node_id, server_id) = args.agent.resolve(context).await?;
    let request = MonitorRequest {
        level: args.log_level,
        as_json: args.json,
        with_location: args.log_include_location,
        node_id,
        server_id,
    };
    print(context.client.monitor(&request).await?).await?;
    bail!("the agent has ended the stream of its log")
}

async fn export(context: &Context, args: ExportArgs) -> CommandResult {
    let (node_id, server_id) = args.agent.resolve(context).await?;
    let service_name = args.service_name.unwrap_or_default();
    let request = LogExportRequest { service_name, since: args.logs_since, follow: args.follow, node_id, server_id };
    print(context.client.export_log(&request).await?).await?;
    Ok(SUCCESS)
}

async fn print(mut frames: Frames) -> anyhow::Result<()> {
    while let Some(frame) = frames.next().await? {
        terminal::raw(&frame.data.0);
    }
    Ok(())
}
