//! `orch node purge`.

use anyhow::bail;
use orch_model::node::NodeStatus;

use crate::commands::local_data;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::{monitor, resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct NodePurgeArgs {
    /// ID of the node, or a unique prefix of it
    node: String,
    /// Also remove a node that is up; it registers again
    #[arg(long)]
    force: bool,
    /// Do not wait until its allocations are replaced
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: NodePurgeArgs) -> CommandResult {
    let node = resolve::node(context, &args.node).await?;
    if node.status == NodeStatus::Ready && !args.force {
        bail!("node {} is up and would register again: stop its agent first, or use -force", node.id);
    }
    local_data::of_node(context.client.node_local_data(&node.id).await);
    let response = context.client.purge_node(&node.id).await?;
    terminal::line(format!("Node \"{}\" purged", node.id));
    if !args.detach {
        for eval in &response.eval_ids {
            monitor::evaluation(context, eval, args.verbose).await?;
        }
    }
    Ok(SUCCESS)
}
