//! Gauges of the node, its machine and its allocations.
//!
//! They are not published through the metrics recorder: it never drops a series, and their labels change.

use metrics::Unit;
use orch_api::HostStats;
use orch_model::NodeId;
use orch_model::node::NodeDescription;
use orch_model::units::{Usage, float};
use orch_telemetry::{Labels, Readings};
use parking_lot::Mutex;

/// Labels of every gauge of this file.
const LABELS: [&str; 5] = ["node_id", "datacenter", "node_class", "node_pool", "node_status"];

/// Name, unit and description of each gauge.
const GAUGES: [(&str, Unit, &str); 32] = [
    ("nomad.client.host.cpu.user", Unit::Percent, "CPU time of a core in user mode, by cpu"),
    ("nomad.client.host.cpu.system", Unit::Percent, "CPU time of a core in kernel mode, by cpu"),
    ("nomad.client.host.cpu.idle", Unit::Percent, "Idle time of a core, by cpu"),
    ("nomad.client.host.cpu.total_percent", Unit::Percent, "CPU time of a core in user and kernel mode, by cpu"),
    ("nomad.client.host.cpu.total", Unit::Percent, "The older name of `total_percent`, by cpu"),
    ("nomad.client.host.cpu.total_ticks", Unit::Count, "Used capacity of a core, in MHz, by cpu"),
    ("nomad.client.host.memory.total", Unit::Bytes, "Total memory"),
    ("nomad.client.host.memory.available", Unit::Bytes, "Memory available to processes, reclaimable caches included"),
    ("nomad.client.host.memory.used", Unit::Bytes, "Memory that is not available"),
    ("nomad.client.host.memory.free", Unit::Bytes, "Unused memory, without reclaimable caches"),
    ("nomad.client.host.disk.size", Unit::Bytes, "Size of a file system, by disk"),
    ("nomad.client.host.disk.used", Unit::Bytes, "Used space of a file system, by disk"),
    ("nomad.client.host.disk.available", Unit::Bytes, "Free space of a file system for unprivileged users, by disk"),
    ("nomad.client.host.disk.used_percent", Unit::Percent, "Used space of a file system, by disk"),
    ("nomad.client.host.disk.inodes_percent", Unit::Percent, "Used inodes of a file system, by disk"),
    ("nomad.client.host.uptime", Unit::Seconds, "Time since the machine booted"),
    ("nomad.client.uptime", Unit::Seconds, "Nomad's name of `host_uptime`"),
    ("nomad.client.allocated.cpu", Unit::Count, "CPU reserved by allocations, in MHz"),
    ("nomad.client.allocated.memory", Unit::Mebibytes, "Memory reserved by allocations"),
    ("nomad.client.allocated.max_memory", Unit::Mebibytes, "Memory that allocations may use with oversubscription"),
    ("nomad.client.allocated.disk", Unit::Mebibytes, "Disk space reserved by allocations"),
    ("nomad.client.unallocated.cpu", Unit::Count, "CPU left for further allocations, in MHz"),
    ("nomad.client.unallocated.memory", Unit::Mebibytes, "Memory left for further allocations"),
    ("nomad.client.unallocated.disk", Unit::Mebibytes, "Disk space left for further allocations"),
    ("nomad.client.allocations.pending", Unit::Count, "Pending allocations of this node"),
    ("nomad.client.allocations.blocked", Unit::Count, "Pending allocations that wait for their predecessor to end"),
    ("nomad.client.allocations.migrating", Unit::Count, "Pending allocations that take over their predecessor's data"),
    ("nomad.client.allocations.running", Unit::Count, "Running allocations of this node"),
    ("nomad.client.allocations.terminal", Unit::Count, "Terminal allocations of this node"),
    ("nomad.client.tasks.pending", Unit::Count, "Tasks that wait to start or to restart"),
    ("nomad.client.tasks.running", Unit::Count, "Running tasks"),
    ("nomad.client.tasks.dead", Unit::Count, "Ended tasks of the allocations that this node still has"),
];

/// The latest measurements of a client.
#[derive(Debug, Default)]
pub(crate) struct NodeMetrics {
    pub(crate) allocs: Mutex<AllocFigures>,
    /// `None` unless the machine is measured.
    pub(crate) host: Mutex<Option<HostStats>>,
    /// Empty unless tasks are measured.
    pub(crate) tasks: Mutex<Readings>,
}

/// Numbers and resources of the allocations on this node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AllocFigures {
    pub(crate) pending: u32,
    pub(crate) blocked: u32,
    pub(crate) migrating: u32,
    pub(crate) running: u32,
    pub(crate) terminal: u32,
    pub(crate) tasks_pending: u32,
    pub(crate) tasks_running: u32,
    pub(crate) tasks_dead: u32,
    pub(crate) allocated: Usage,
    /// In MiB.
    pub(crate) max_memory: u64,
    pub(crate) unallocated: Usage,
}

impl NodeMetrics {
    /// All gauges of the node and its tasks. `status` is the node's status as the client sees it.
    pub(crate) fn read(&self, id: NodeId, node: &NodeDescription, status: &str) -> Readings {
        let mut readings = self.tasks.lock().clone();
        readings.describe(&GAUGES);
        let id = id.to_string();
        let class = if node.node_class.is_empty() { "none" } else { &node.node_class };
        let labels =
            Labels::new(LABELS.into_iter().zip([id.as_str(), &node.datacenter, class, &node.node_pool, status]));
        add_allocs(&mut readings, &labels, &self.allocs.lock());
        if let Some(stats) = &*self.host.lock() {
            add_host(&mut readings, &labels, stats);
        }
        readings
    }
}

fn add_all(readings: &mut Readings, labels: &Labels, figures: &[(&'static str, f64)]) {
    figures.iter().for_each(|(name, value)| readings.add(name, labels, *value));
}

fn add_allocs(readings: &mut Readings, labels: &Labels, allocs: &AllocFigures) {
    let figures = [
        ("nomad.client.allocations.pending", f64::from(allocs.pending)),
        ("nomad.client.allocations.blocked", allocs.blocked.into()),
        ("nomad.client.allocations.migrating", allocs.migrating.into()),
        ("nomad.client.allocations.running", allocs.running.into()),
        ("nomad.client.allocations.terminal", allocs.terminal.into()),
        ("nomad.client.tasks.pending", allocs.tasks_pending.into()),
        ("nomad.client.tasks.running", allocs.tasks_running.into()),
        ("nomad.client.tasks.dead", allocs.tasks_dead.into()),
        ("nomad.client.allocated.cpu", allocs.allocated.cpu.0.into()),
        ("nomad.client.allocated.memory", float(allocs.allocated.memory.0)),
        ("nomad.client.allocated.max_memory", float(allocs.max_memory)),
        ("nomad.client.allocated.disk", float(allocs.allocated.disk.0)),
        ("nomad.client.unallocated.cpu", allocs.unallocated.cpu.0.into()),
        ("nomad.client.unallocated.memory", float(allocs.unallocated.memory.0)),
        ("nomad.client.unallocated.disk", float(allocs.unallocated.disk.0)),
    ];
    add_all(readings, labels, &figures);
}

fn add_host(readings: &mut Readings, labels: &Labels, stats: &HostStats) {
    for core in &stats.cpu {
        let figures = [
            ("nomad.client.host.cpu.user", core.user),
            ("nomad.client.host.cpu.system", core.system),
            ("nomad.client.host.cpu.idle", core.idle),
            ("nomad.client.host.cpu.total", core.total_percent),
            ("nomad.client.host.cpu.total_percent", core.total_percent),
            ("nomad.client.host.cpu.total_ticks", core.total_ticks),
        ];
        add_all(readings, &labels.and("cpu", &core.cpu), &figures);
    }
    // Several file systems can name one device, such as `tmpfs`. Prometheus rejects a series that comes twice.
    let disks: std::collections::BTreeMap<_, _> = stats.disk_stats.iter().map(|disk| (&disk.device, disk)).collect();
    for (device, disk) in disks {
        let figures = [
            ("nomad.client.host.disk.size", float(disk.size)),
            ("nomad.client.host.disk.used", float(disk.used)),
            ("nomad.client.host.disk.available", float(disk.available)),
            ("nomad.client.host.disk.used_percent", disk.used_percent),
            ("nomad.client.host.disk.inodes_percent", disk.inodes_used_percent),
        ];
        add_all(readings, &labels.and("disk", device), &figures);
    }
    let figures = [
        ("nomad.client.host.memory.total", float(stats.memory.total)),
        ("nomad.client.host.memory.available", float(stats.memory.available)),
        ("nomad.client.host.memory.used", float(stats.memory.used)),
        ("nomad.client.host.memory.free", float(stats.memory.free)),
        ("nomad.client.host.uptime", float(stats.uptime)),
        ("nomad.client.uptime", float(stats.uptime)),
    ];
    add_all(readings, labels, &figures);
}
