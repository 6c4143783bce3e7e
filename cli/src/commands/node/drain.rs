//! `orch node drain`.

use std::collections::BTreeMap;

use anyhow::bail;
use orch_api::drain_preview::DrainMove;
use orch_api::node::DrainSpec;
use orch_model::Nanos;

use crate::commands::{key_value, local_data};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Table;
use crate::{monitor, resolve, retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct NodeDrainArgs {
    /// ID of the node, or a unique prefix of it
    node: Option<String>,
    /// Move the allocations of the node elsewhere, and place no new ones on it
    #[arg(long, conflicts_with = "disable")]
    enable: bool,
    /// Cancel the drain; the node becomes eligible again
    #[arg(long)]
    disable: bool,
    /// With -enable: time after which the remaining allocations stop at once
    #[arg(long, value_name = "duration", default_value = "1h", conflicts_with_all = ["disable", "force", "no_deadline"])]
    deadline: Nanos,
    /// With -enable: wait without limit until the allocations have moved
    #[arg(long, conflicts_with_all = ["disable", "force"])]
    no_deadline: bool,
    /// With -enable: stop all allocations at once
    #[arg(long, conflicts_with = "disable")]
    force: bool,
    /// With -enable: leave the allocations of system jobs on the node
    #[arg(long, conflicts_with = "disable")]
    ignore_system: bool,
    /// With -disable: place no new allocations on the node
    #[arg(long, conflicts_with = "enable")]
    keep_ineligible: bool,
    /// Show where a drain would move the allocations, and change nothing; -enable may be left out
    #[arg(long, conflicts_with_all = ["disable", "keep_ineligible", "detach", "monitor"])]
    dry_run: bool,
    /// Return immediately instead of monitoring the drain
    #[arg(long)]
    detach: bool,
    /// Monitor a drain that is in progress
    #[arg(long)]
    monitor: bool,
    /// Use the agent's own node
    #[arg(long = "self")]
    own: bool,
    /// Message to store with the drain
    #[arg(short, value_name = "message", default_value = "", hide_default_value = true)]
    m: String,
    /// Metadata to store with the drain; can be repeated
    #[arg(long, value_name = "key=value")]
    meta: Vec<String>,
    /// Accepted for scripts written for Nomad: there is no confirmation
    #[arg(long, hide = true)]
    yes: bool,
}

pub(crate) async fn run(context: &Context, args: NodeDrainArgs) -> CommandResult {
    if !args.enable && !args.disable && !args.monitor && !args.dry_run {
        bail!("Exactly one of -enable and -disable must be given, or -monitor");
    }
    let id = match (&args.node, args.own) {
        (None, true) => resolve::own_node(context).await?,
        (Some(given), false) => resolve::node(context, given).await?.id,
        (None, false) | (Some(_), true) => bail!("This command takes one argument: <node>, or -self"),
    };
    if args.disable {
        let meta = args.meta("cancel_message")?;
        let eligible = !args.keep_ineligible;
        retry::idempotent_write(async || context.client.cancel_drain(&id, eligible, meta.clone()).await).await?;
        terminal::line(format!("Node \"{id}\" drain strategy unset"));
        return Ok(SUCCESS);
    }
    if (args.enable || args.dry_run) && args.deadline.0 <= 0 {
        bail!("-deadline must be positive: use -force to stop allocations now, or -no-deadline to wait for all");
    }
    if args.dry_run {
        return preview(context, &id, args.spec()).await;
    }
    // Before the drain: a small volume has left before the monitor looks.
    let volumes = monitor::volumes_of_node(context, &id).await;
    if args.enable {
        let meta = args.meta("message")?;
        local_data::of_node(context.client.preview_drain(&id, args.spec()).await.map(|preview| preview.left_behind));
        retry::idempotent_write(async || context.client.drain_node(&id, args.spec(), meta.clone()).await).await?;
        if args.detach {
            terminal::line(format!("Node \"{id}\" drain strategy set"));
            return Ok(SUCCESS);
        }
    }
    monitor::drain(context, &id, args.enable, &volumes).await
}

async fn preview(context: &Context, id: &str, spec: DrainSpec) -> CommandResult {
    let preview = retry::read(async || context.client.preview_drain(id, spec.clone()).await).await?;
    let mut table = Table::new(["Job ID", "Namespace", "Task Group", "Outcome", "Nodes", "Description"]);
    for DrainMove { namespace, job_id, group, outcome, nodes, text, .. } in preview.moves {
        table.row([job_id, namespace, group, outcome.to_string(), node_names(&nodes.unwrap_or_default()), text]);
    }
    if !table.is_empty() {
        terminal::line(table.render(context.style));
    } else if context.has_token {
        terminal::line("The node has no allocations that this token may read");
    } else {
        terminal::line("The node has no allocations");
    }
    preview.volumes.iter().chain(&preview.left_behind).for_each(terminal::line);
    terminal::line(format!("Node \"{id}\" was not changed"));
    Ok(SUCCESS)
}

/// The first few names, and the number of the others.
fn node_names(names: &[String]) -> String {
    const SHOWN: usize = 3;
    match names.split_at_checked(SHOWN) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        Some(_) | None => names.join(", "),
    }
}

impl NodeDrainArgs {
    fn spec(&self) -> DrainSpec {
        let deadline = match (self.force, self.no_deadline) {
            (true, _) => Nanos::from_secs(-1),
            (false, true) => Nanos::ZERO,
            (false, false) => self.deadline,
        };
        DrainSpec { deadline, ignore_system_jobs: self.ignore_system }
    }

    /// The metadata, with the text of `-m` under `message_key`.
    fn meta(&self, message_key: &str) -> anyhow::Result<BTreeMap<String, String>> {
        let pairs = self.meta.iter().map(|pair| key_value("-meta", pair));
        let mut meta = pairs.collect::<anyhow::Result<BTreeMap<_, _>>>()?;
        if !self.m.is_empty() {
            meta.insert(message_key.to_owned(), self.m.clone());
        }
        Ok(meta)
    }
}
