//! Resource usage of the machine, for the API and for metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_api::HostStats;
use orch_api::stats::{HostCpuStats, HostDiskStats, HostMemoryStats};
use orch_model::node::NodeDescription;
use orch_model::units::float;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tracing::error;

use crate::clock::Clock;
use crate::node::fingerprint::machine::{Filesystem, filesystem, memory};
use crate::node_metrics::NodeMetrics;

/// Measures the machine.
///
/// CPU usage covers the time since the meter's previous measurement, or since boot for the first. So each consumer has
/// its own meter.
#[derive(Debug)]
pub(crate) struct HostMeter {
    clock: Clock,
    alloc_dir: PathBuf,
    description: watch::Receiver<Arc<NodeDescription>>,
    /// The previous measurement, by core.
    cpu_times: Mutex<BTreeMap<String, CpuTimes>>,
}

/// CPU time of a core since boot, in clock ticks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CpuTimes {
    user: u64,
    system: u64,
    idle: u64,
}

impl CpuTimes {
    fn total(self) -> u64 {
        self.user + self.system + self.idle
    }
}

impl HostMeter {
    pub(crate) fn new(clock: Clock, alloc_dir: PathBuf, description: watch::Receiver<Arc<NodeDescription>>) -> Self {
        Self { clock, alloc_dir, description, cpu_times: Mutex::default() }
    }

    /// Measures now. Blocks: a file system may be slow to answer.
    pub(crate) fn measure(&self) -> HostStats {
        let cpu = self.measure_cores();
        let memory = memory();
        HostStats {
            memory: HostMemoryStats {
                total: memory.total,
                available: memory.available,
                used: memory.total.saturating_sub(memory.available),
                free: memory.free,
            },
            cpu_ticks_consumed: cpu.iter().map(|core| core.total_ticks).sum(),
            cpu,
            disk_stats: disks(),
            alloc_dir_stats: filesystem(&self.alloc_dir).map(disk_stats).unwrap_or_default(),
            device_stats: Vec::new(),
            uptime: sysinfo::System::uptime().unwrap_or(0),
            timestamp: self.clock.now().0,
        }
    }

    /// Reads no file system, so it does not block.
    pub(crate) fn measure_cores(&self) -> Vec<HostCpuStats> {
        let cores = read_cpu_times(&fs::read_to_string("/proc/stat").unwrap_or_default());
        let previous = std::mem::replace(&mut *self.cpu_times.lock(), cores.clone());
        let mhz_per_core = core_capacity(&self.description.borrow());
        cores
            .iter()
            .map(|(name, now)| core_stats(name, *now, previous.get(name).copied().unwrap_or_default(), mhz_per_core))
            .collect()
    }

    /// Publishes measurements as metrics every `period`.
    pub(crate) async fn publish(self, period: Duration, output: Arc<NodeMetrics>) {
        let meter = Arc::new(self);
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let meter = Arc::clone(&meter);
            match spawn_blocking(move || meter.measure()).await {
                Ok(stats) => *output.host.lock() = Some(stats),
                Err(error) => {
                    error!(%error, "measuring the machine panicked: host metrics stop");
                    return;
                }
            }
        }
    }
}

/// Average capacity of one core, in MHz.
pub(crate) fn core_capacity(node: &NodeDescription) -> f64 {
    f64::from(node.resources.cpu.0) / f64::from(node.resources.total_cores.max(1))
}

/// Parses `/proc/stat`; keys are `cpu0`, `cpu1` and so on.
fn read_cpu_times(stat: &str) -> BTreeMap<String, CpuTimes> {
    let lines = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    let cores = lines.filter_map(|line| {
        let mut fields = line.split_whitespace();
        let name = fields.next()?.to_owned();
        let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
        let sum = |columns: &[usize]| columns.iter().filter_map(|column| ticks.get(*column)).sum();
        // Columns: user, nice, system, idle, iowait, irq, softirq, steal.
        Some((name, CpuTimes { user: sum(&[0, 1]), system: sum(&[2, 5, 6, 7]), idle: sum(&[3, 4]) }))
    });
    cores.collect()
}

fn core_stats(name: &str, now: CpuTimes, previous: CpuTimes, mhz_per_core: f64) -> HostCpuStats {
    let total = now.total().saturating_sub(previous.total());
    let percent = |now: u64, previous: u64| {
        if total > 0 { 100.0 * float(now.saturating_sub(previous)) / float(total) } else { 0.0 }
    };
    let user = percent(now.user, previous.user);
    let system = percent(now.system, previous.system);
    HostCpuStats {
        cpu: name.to_owned(),
        user,
        system,
        idle: percent(now.idle, previous.idle),
        total_percent: user + system,
        total_ticks: (user + system) / 100.0 * mhz_per_core,
    }
}

/// File systems on block devices. A device with several mounts is listed once.
fn disks() -> Vec<HostDiskStats> {
    let mut seen = BTreeSet::new();
    let mounts = orch_host::mounts::list().unwrap_or_default().into_iter();
    let devices = mounts.filter(|mount| mount.source.starts_with("/dev/") && seen.insert(mount.source.clone()));
    devices.filter_map(|mount| filesystem(Path::new(&mount.target))).map(disk_stats).collect()
}

fn disk_stats(filesystem: Filesystem) -> HostDiskStats {
    let Filesystem { device, mount_point, size, free, available, inodes, inodes_free } = filesystem;
    let percent = |part: u64, whole: u64| if whole > 0 { 100.0 * float(part) / float(whole) } else { 0.0 };
    let used = size.saturating_sub(free);
    HostDiskStats {
        device,
        mountpoint: mount_point,
        size,
        used,
        available,
        used_percent: percent(used, size),
        inodes_used_percent: percent(inodes.saturating_sub(inodes_free), inodes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_covers_the_time_since_the_previous_measurement() {
        let first = read_cpu_times("cpu  9 9 9 9\ncpu0 10 0 10 80 0 0 0 0\n");
        let second = read_cpu_times("cpu  9 9 9 9\ncpu0 40 0 20 140 0 0 0 0\nintr 5\n");
        assert_eq!(second.len(), 1);
        let stats = core_stats("cpu0", second["cpu0"], first["cpu0"], 2000.0);
        assert!((stats.user - 30.0).abs() < 1e-9 && (stats.system - 10.0).abs() < 1e-9, "{stats:?}");
        assert!((stats.total_ticks - 800.0).abs() < 1e-9, "{stats:?}");
    }
}
