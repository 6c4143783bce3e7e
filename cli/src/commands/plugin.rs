//! `orch plugin …`.

use anyhow::bail;
use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::csi::{CsiPlugin, CsiPluginStub};

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, Verbose, or_none};
use crate::terminal;
use crate::views::allocations;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum PluginCommand {
    /// List CSI plugins, or show one
    #[command(aliases = ["list", "ls"])]
    Status {
        /// ID of the plugin, or a unique prefix of it; lists all plugins if omitted
        plugin: Option<String>,
        /// Plugin type
        #[arg(long = "type", value_name = "type", default_value = "csi", value_parser = ["csi"])]
        kind: String,
        /// Leave out its tasks and allocations
        #[arg(long)]
        short: bool,
        #[command(flatten)]
        format: DataFormat,
        #[command(flatten)]
        verbose: Verbose,
    },
}

pub(crate) async fn run(context: &Context, command: PluginCommand) -> CommandResult {
    let PluginCommand::Status { plugin, kind: _, short, format, verbose } = command;
    let Some(given) = plugin else {
        let (plugins, _) = context.client.csi_plugins(&QueryOptions::default()).await?;
        terminal::out(match (format.is_requested(), plugins.is_empty()) {
            (true, _) => format.render(&plugins)?,
            (false, true) => "No CSI plugins\n".to_owned(),
            (false, false) => table(plugins).render(context.style),
        });
        return Ok(SUCCESS);
    };
    let (plugin, _) = context.client.csi_plugin(&find(context, &given).await?, &QueryOptions::default()).await?;
    if format.is_requested() {
        terminal::out(format.render(&plugin)?);
    } else if short {
        terminal::out(overview(&plugin));
    } else {
        terminal::out(overview(&plugin) + &tasks(plugin, verbose, context.style));
    }
    Ok(SUCCESS)
}

/// The plugin whose ID is `given`, or the only one whose ID begins with it.
pub(super) async fn find(context: &Context, given: &str) -> anyhow::Result<String> {
    let (found, _) =
        context.client.csi_plugins(&QueryOptions { prefix: given.to_owned(), ..QueryOptions::default() }).await?;
    match &found[..] {
        [] => bail!("No plugin with the prefix or ID {given:?}"),
        [first, others @ ..] if others.is_empty() || first.id == given => Ok(first.id.clone()),
        _ => bail!("Prefix matched multiple plugins\n\n{}", table(found).render(Style::Plain).trim_end()),
    }
}

fn table(plugins: Vec<CsiPluginStub>) -> Table {
    let mut table = Table::new(["ID", "Provider", "Controllers Healthy/Expected", "Nodes Healthy/Expected"]);
    for plugin in plugins {
        let controllers = format!("{}/{}", plugin.controllers_healthy, plugin.controllers_expected);
        let nodes = format!("{}/{}", plugin.nodes_healthy, plugin.nodes_expected);
        table.row([plugin.id, or_none(&plugin.provider).to_owned(), controllers, nodes]);
    }
    table
}

fn overview(plugin: &CsiPlugin) -> String {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &plugin.id)
        .add("Provider", or_none(&plugin.provider))
        .add("Version", or_none(&plugin.version))
        .add("Controllers Healthy", plugin.controllers_healthy)
        .add("Controllers Expected", plugin.controllers_expected)
        .add("Nodes Healthy", plugin.nodes_healthy)
        .add("Nodes Expected", plugin.nodes_expected);
    pairs.render()
}

fn tasks(plugin: CsiPlugin, verbose: Verbose, style: Style) -> String {
    let mut table = Table::new(["Node ID", "Type", "Topology", "Health"]);
    for (kind, tasks) in [("controller", &plugin.controllers), ("node", &plugin.nodes)] {
        for (node, info) in tasks {
            let place = info.node_info.iter().flat_map(|node| &node.accessible_topology).map(super::volume::topology);
            let health = if info.healthy || info.health_description != "healthy" {
                &info.health_description
            } else {
                "its node does not respond"
            };
            table.row([&verbose.id(node), kind, or_none(&place.collect::<String>()), health]);
        }
    }
    let sections = [("Tasks", table), ("Allocations", allocations::table(plugin.allocations, verbose))];
    let shown = sections.into_iter().filter(|(_, table)| !table.is_empty());
    shown.map(|(title, table)| format!("\n{}\n{}", style.bold(title), table.render(style))).collect()
}
