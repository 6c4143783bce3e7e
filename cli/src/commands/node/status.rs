//! `orch node status`.

use std::collections::BTreeMap;

use orch_api::allocation::AllocatedDeviceResource;
use orch_api::client::QueryOptions;
use orch_api::node::NodeDeviceResource;
use orch_api::{Allocation, HostStats, Node};
use orch_model::allocation::ClientStatus;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{
    DataFormat, Paging, Pairs, Style, Table, Verbose, announce_next_page, duration, mebibytes, or_none, size, time,
};
use crate::resolve;
use crate::terminal;
use crate::views::{fleet, nodes};

#[derive(Debug, clap::Args)]
pub(crate) struct NodeStatusArgs {
    /// ID of the node, or a unique prefix of it; lists all nodes if omitted
    node: Option<String>,
    /// Show the agent's own node
    #[arg(long = "self")]
    own: bool,
    /// Do not show events, resources and allocations
    #[arg(long)]
    short: bool,
    /// Print only IDs
    #[arg(long)]
    quiet: bool,
    /// Add the operating system to the list
    #[arg(long)]
    os: bool,
    /// Add the number of running allocations to the list
    #[arg(long)]
    allocs: bool,
    /// Also show the resource usage of the machine
    #[arg(long)]
    stats: bool,
    #[command(flatten)]
    paging: Paging,
    /// Count the nodes by pool, version and last contact, with their traffic and rollouts
    #[arg(long, conflicts_with_all = ["node", "own", "filter", "quiet"])]
    summary: bool,
    /// With -summary: also count by this key of node metadata
    #[arg(long, value_name = "key", requires = "summary")]
    label: Option<String>,
    /// With -summary: count only this node pool
    #[arg(long, value_name = "name", requires = "summary")]
    pool: Option<String>,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

impl NodeStatusArgs {
    /// The arguments for one node, with the defaults of the other options.
    pub(crate) fn of(node: &str, verbose: Verbose, ui: UiFlag) -> Self {
        Self {
            node: Some(node.to_owned()),
            own: false,
            short: false,
            quiet: false,
            os: false,
            allocs: false,
            stats: false,
            paging: Paging::default(),
            summary: false,
            label: None,
            pool: None,
            format: DataFormat::default(),
            ui,
            verbose,
        }
    }
}

pub(crate) async fn run(context: &Context, args: NodeStatusArgs) -> CommandResult {
    let id = match &args.node {
        Some(given) => resolve::node(context, given).await?.id,
        None if args.own => resolve::own_node(context).await?,
        None if args.summary => return summary(context, &args).await,
        None => return list(context, &args).await,
    };
    args.ui.open(context, Page::Node(&id));
    let (node, _) = context.client.node(&id, &QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&node)?);
        return Ok(SUCCESS);
    }
    if args.quiet {
        terminal::line(&node.id);
        return Ok(SUCCESS);
    }
    // Only the node itself knows its usage. The rest is shown even if it cannot be reached.
    let usage = if args.stats || args.verbose.on { context.client.host_stats(&id).await.ok() } else { None };
    terminal::out(overview(&node, usage.as_ref(), args.verbose).render());
    if args.short {
        return Ok(SUCCESS);
    }
    let (allocs, _) = context.client.node_allocations(&id, &QueryOptions::default()).await?;
    terminal::out(details(&node, usage.as_ref(), &allocs, args.verbose, context.style));
    Ok(SUCCESS)
}

async fn summary(context: &Context, args: &NodeStatusArgs) -> CommandResult {
    args.ui.open(context, Page::Fleet);
    let params = [("label", &args.label), ("pool", &args.pool)];
    let params = params.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect();
    let fleet = context.client.fleet(&QueryOptions { params, ..QueryOptions::default() }).await?;
    terminal::out(if args.format.is_requested() {
        args.format.render(&fleet)?
    } else {
        fleet::render(&fleet, args.verbose, context.style)
    });
    Ok(SUCCESS)
}

async fn list(context: &Context, args: &NodeStatusArgs) -> CommandResult {
    args.ui.open(context, Page::Nodes);
    let params = if args.os { vec![("os".to_owned(), "true".to_owned())] } else { Vec::new() };
    let (nodes, meta) = context.client.nodes(&QueryOptions { params, ..args.paging.options() }).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&nodes)?);
    } else if args.quiet {
        nodes.iter().for_each(|node| terminal::line(args.verbose.id_for_scripts(&node.id)));
    } else if nodes.is_empty() {
        terminal::line("No nodes registered");
    } else {
        let running = if args.allocs { Some(running_by_node(context).await?) } else { None };
        terminal::out(nodes::table(&nodes, args.os, args.verbose, running.as_ref()).render(context.style));
    }
    announce_next_page(&meta);
    Ok(SUCCESS)
}

async fn running_by_node(context: &Context) -> anyhow::Result<BTreeMap<String, u64>> {
    let options = QueryOptions { namespace: Some("*".to_owned()), ..QueryOptions::default() };
    let (allocs, _) = context.client.allocations(&options).await?;
    let mut running = BTreeMap::new();
    for alloc in allocs.into_iter().filter(|alloc| alloc.client_status == ClientStatus::Running) {
        *running.entry(alloc.node_id).or_default() += 1;
    }
    Ok(running)
}

/// `false`, or `true` with the settings of the drain.
fn drain(node: &Node) -> String {
    let Some(strategy) = &node.drain_strategy else { return "false".to_owned() };
    let deadline = match strategy.deadline.0 {
        ..0 => "force drain".to_owned(),
        0 => "no deadline".to_owned(),
        1.. => format!("{} deadline", time(strategy.force_deadline)),
    };
    let suffix = if strategy.ignore_system_jobs { "; ignoring system jobs" } else { "" };
    format!("true; {deadline}{suffix}")
}

fn overview(node: &Node, usage: Option<&HostStats>, verbose: Verbose) -> Pairs {
    let drivers: Vec<String> = node
        .drivers
        .iter()
        .filter(|(_, info)| info.detected)
        .map(|(name, info)| if info.healthy { name.clone() } else { format!("{name} (unhealthy)") })
        .collect();
    let networks: Vec<&str> = node.host_networks.keys().map(String::as_str).collect();
    let ids = |plugins: &std::collections::BTreeMap<String, _>| plugins.keys().cloned().collect::<Vec<_>>().join(",");
    let volumes: Vec<&str> = node.host_volumes.keys().map(String::as_str).collect();
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &node.id)
        .add("Name", &node.name)
        .add("Node Pool", &node.node_pool)
        .add("Class", or_none(&node.node_class))
        .add("DC", &node.datacenter)
        .add("Drain", drain(node))
        .add("Eligibility", node.scheduling_eligibility)
        .add("Status", node.status);
    if verbose.on {
        pairs.add_some("Status Description", &node.status_description);
    }
    for condition in &node.conditions {
        pairs.add("Condition", &condition.text);
    }
    if let Some(usage) = usage {
        pairs.add("Uptime", duration(i64::try_from(usage.uptime).unwrap_or(0)));
    }
    pairs
        .add("Host Volumes", or_none(&volumes.join(",")))
        .add_some("CSI Controllers", &ids(&node.csi_controller_plugins))
        .add_some("CSI Drivers", &ids(&node.csi_node_plugins))
        .add("Host Networks", or_none(&networks.join(",")))
        .add("Driver Status", or_none(&drivers.join(",")));
    pairs
}

fn details(node: &Node, usage: Option<&HostStats>, allocs: &[Allocation], verbose: Verbose, style: Style) -> String {
    let section = |title: &str, body: String| format!("\n{}\n{body}", style.bold(title));
    let mut text = String::new();
    if verbose.on {
        text.push_str(&section("Drivers", driver_table(node).render(style)));
    }
    let devices = device_table(node, allocs, verbose);
    if !devices.is_empty() {
        text.push_str(&section("Devices", devices.render(style)));
    }
    text.push_str(&section("Node Events", event_table(node).render(style)));
    text.push_str(&section("Allocated Resources", allocated(node, allocs).render(style)));
    if let Some(usage) = usage {
        text.push_str(&section("Host Resource Utilization", utilisation(node, usage).render(style)));
    }
    let body = if allocs.is_empty() {
        "No allocations placed\n".to_owned()
    } else {
        alloc_table(allocs, verbose).render(style)
    };
    text.push_str(&section("Allocations", body));
    if verbose.on {
        text.push_str(&section("Attributes", pairs_of(&node.attributes)));
        text.push_str(&section("Meta", pairs_of(&node.meta)));
        for group in devices_of(node).filter(|group| !group.attributes.is_empty()) {
            let attributes = group.attributes.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
            text.push_str(&section(&format!("Attributes of {}", model(group)), pairs_of(&attributes)));
        }
    }
    text
}

fn pairs_of(map: &BTreeMap<String, String>) -> String {
    let mut pairs = Pairs::new();
    for (name, value) in map {
        pairs.add(name, value);
    }
    pairs.render()
}

fn driver_table(node: &Node) -> Table {
    let mut table = Table::new(["Driver", "Detected", "Healthy", "Message", "Time"]);
    for (name, info) in &node.drivers {
        table.row([
            name.clone(),
            info.detected.to_string(),
            info.healthy.to_string(),
            info.health_description.clone(),
            time(info.update_time),
        ]);
    }
    table
}

fn devices_of(node: &Node) -> impl Iterator<Item = &NodeDeviceResource> {
    node.node_resources.iter().flat_map(|resources| &resources.devices)
}

/// `nvidia/gpu/Tesla T4`.
fn model(group: &NodeDeviceResource) -> String {
    format!("{}/{}/{}", group.vendor, group.r#type, group.name)
}

/// The devices of the node, each with the live allocation that holds it.
fn device_table(node: &Node, allocs: &[Allocation], verbose: Verbose) -> Table {
    let holds = |alloc: &&Allocation, group: &NodeDeviceResource, id: &String| {
        let tasks = alloc.allocated_resources.iter().flat_map(|resources| resources.tasks.values());
        let mut held = tasks.flat_map(|task| &task.devices);
        let is_own = |held: &AllocatedDeviceResource| {
            (&held.vendor, &held.r#type, &held.name) == (&group.vendor, &group.r#type, &group.name)
        };
        held.any(|held| is_own(held) && held.device_ids.contains(id))
    };
    let mut table = Table::new(["Device", "ID", "Healthy", "Message", "Allocation"]);
    for group in devices_of(node) {
        for device in &group.instances {
            let holder = live(allocs).find(|alloc| holds(alloc, group, &device.id));
            table.row([
                model(group),
                device.id.clone(),
                device.healthy.to_string(),
                device.health_description.clone(),
                holder.map(|alloc| verbose.id(&alloc.id)).unwrap_or_default(),
            ]);
        }
    }
    table
}

/// Allocations that hold resources of the node.
fn live(allocs: &[Allocation]) -> impl Iterator<Item = &Allocation> {
    allocs.iter().filter(|alloc| {
        matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown)
    })
}

fn event_table(node: &Node) -> Table {
    let mut table = Table::new(["Time", "Subsystem", "Message"]);
    for event in node.events.iter().rev() {
        table.row([time(event.timestamp), event.subsystem.clone(), event.message.clone()]);
    }
    table
}

/// Resources reserved by live allocations, and the total that the node offers.
fn allocated(node: &Node, allocs: &[Allocation]) -> Table {
    let resources = || live(allocs).filter_map(|alloc| alloc.allocated_resources.as_ref());
    let tasks = || resources().flat_map(|resources| resources.tasks.values());
    let cpu: i64 = tasks().map(|task| task.cpu.cpu_shares).sum();
    let memory: i64 = tasks().map(|task| task.memory.memory_mb).sum();
    let disk: u64 = resources().map(|resources| resources.shared.disk_mb).sum();
    let all = node.node_resources.clone().unwrap_or_default();
    let reserved = node.reserved_resources.clone().unwrap_or_default();
    let cpu_total = all.cpu.cpu_shares.saturating_sub(reserved.cpu.cpu_shares);
    let memory_total = all.memory.memory_mb.saturating_sub(reserved.memory.memory_mb);
    let disk_total = all.disk.disk_mb.saturating_sub(reserved.disk.disk_mb);
    let count = live(allocs).count();
    let count = if node.node_max_allocs > 0 { format!("{count}/{}", node.node_max_allocs) } else { count.to_string() };
    let mut table = Table::new(["CPU", "Memory", "Disk", "Alloc Count"]);
    table.row([
        format!("{cpu}/{cpu_total} MHz"),
        format!("{}/{}", mebibytes(u64::try_from(memory).unwrap_or(0)), mebibytes(memory_total)),
        format!("{}/{}", mebibytes(disk), mebibytes(disk_total)),
        count,
    ]);
    table
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "whole megahertz are precise enough")]
fn utilisation(node: &Node, usage: &HostStats) -> Table {
    let total = node.node_resources.as_ref().map_or(0, |resources| resources.cpu.cpu_shares);
    let disk = &usage.alloc_dir_stats;
    let mut table = Table::new(["CPU", "Memory", "Disk"]);
    table.row([
        format!("{}/{total} MHz", usage.cpu_ticks_consumed as u64),
        format!("{}/{}", size(usage.memory.used), size(usage.memory.total)),
        format!("{}/{}", size(disk.used), size(disk.size)),
    ]);
    table
}

fn alloc_table(allocs: &[Allocation], verbose: Verbose) -> Table {
    let mut sorted: Vec<&Allocation> = allocs.iter().collect();
    sorted.sort_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
    let mut table =
        Table::new(["ID", "Node ID", "Job ID", "Task Group", "Version", "Desired", "Status", "Created", "Modified"]);
    for alloc in sorted {
        table.row([
            verbose.id(&alloc.id),
            verbose.id(&alloc.node_id),
            alloc.job_id.clone(),
            alloc.task_group.clone(),
            alloc.job.as_ref().map(|job| job.version.to_string()).unwrap_or_default(),
            alloc.desired_status.to_string(),
            alloc.client_status.to_string(),
            verbose.time(alloc.create_time),
            verbose.time(alloc.modify_time),
        ]);
    }
    table
}
