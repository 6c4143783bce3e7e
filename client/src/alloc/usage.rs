//! Resource usage of running tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::AllocResourceUsage;
use orch_api::stats::{CpuStats, IoStats, MemoryStats, ResourceUsage, TaskResourceUsage};
use orch_driver::{TaskId, TaskStats};
use orch_failure::ErrorChain;
use orch_model::units::float;
use orch_model::{AllocId, Timestamp};
use parking_lot::Mutex;

use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::runner::{RunningTask, TaskRequestError};
use crate::context::Context;
use crate::node::host_stats::core_capacity;

/// Memory statistics that drivers measure, for the API's list of them.
const MEASURED_MEMORY: [&str; 8] =
    ["RSS", "Cache", "Swap", "Mapped File", "Usage", "Max Usage", "Kernel Usage", "Kernel Max Usage"];

/// Measures the usage of running tasks.
///
/// CPU usage covers the time since the meter's previous measurement of the task. So each consumer has its own meter.
#[derive(Debug)]
pub(crate) struct TaskMeter {
    context: Arc<Context>,
    registry: Registry,
    samples: Mutex<TaskSamples>,
}

/// One measurement of a running task.
#[derive(Debug, Clone)]
pub(crate) struct TaskUsage {
    pub(crate) id: TaskId,
    pub(crate) time: Timestamp,
    pub(crate) stats: TaskStats,
    /// `stats` with rates instead of CPU times.
    pub(crate) usage: ResourceUsage,
}

impl TaskUsage {
    /// The task's memory, without the page cache where the driver can tell it apart.
    pub(crate) const fn resident_bytes(&self) -> u64 {
        match self.stats.memory_rss {
            0 => self.stats.memory_usage,
            rss => rss,
        }
    }
}

impl TaskMeter {
    pub(crate) fn new(context: Arc<Context>, registry: Registry) -> Self {
        Self { context, registry, samples: Mutex::default() }
    }

    /// Measures the running tasks of an allocation, or only the task `only`.
    pub(crate) async fn measure(
        &self,
        view: &AllocView,
        only: Option<&str>,
    ) -> Result<Vec<TaskUsage>, TaskRequestError> {
        if let Some(name) = only
            && view.task(name).is_none()
        {
            return Err(TaskRequestError::UnknownTask(name.to_owned()));
        }
        let mut measured = Vec::new();
        for RunningTask { id, driver } in view.running_tasks().await? {
            if only.is_some_and(|name| name != id.task) {
                continue;
            }
            let stats = match driver.stats(&id).await {
                Ok(stats) => stats,
                // The task has just ended.
                Err(orch_driver::Error::UnknownTask(_)) => continue,
                Err(error) => return Err(TaskRequestError::Driver(ErrorChain(&error).to_string())),
            };
            let time = self.context.clock.now();
            let is_known = |alloc| self.registry.get(alloc).is_some();
            let previous = self.samples.lock().replace(&id, (time, stats), is_known);
            let usage = self.rates(time, &stats, previous);
            measured.push(TaskUsage { id, time, stats, usage });
        }
        Ok(measured)
    }

    /// Measures an allocation for the API: the usage of its tasks, and their sum.
    pub(crate) async fn measure_alloc(
        &self,
        view: &AllocView,
        only: Option<&str>,
    ) -> Result<AllocResourceUsage, TaskRequestError> {
        let mut whole = AllocResourceUsage { timestamp: self.context.clock.now().0, ..AllocResourceUsage::default() };
        for TaskUsage { id, time, usage, .. } in self.measure(view, only).await? {
            add(&mut whole.resource_usage, &usage);
            let task = TaskResourceUsage { resource_usage: usage, timestamp: time.0, pids: BTreeMap::new() };
            whole.tasks.insert(id.task, task);
        }
        Ok(whole)
    }

    fn rates(&self, now: Timestamp, stats: &TaskStats, previous: Option<(Timestamp, TaskStats)>) -> ResourceUsage {
        let (since, before) = previous.unwrap_or((now, *stats));
        let elapsed = float(u64::try_from(now.since(since).0).unwrap_or(0));
        let percent = |now: u64, before: u64| {
            if elapsed > 0.0 { 100.0 * float(now.saturating_sub(before)) / elapsed } else { 0.0 }
        };
        let used = percent(stats.cpu_nanos, before.cpu_nanos);
        let mhz_per_core = core_capacity(&self.context.node.description.borrow());
        ResourceUsage {
            memory_stats: MemoryStats {
                rss: stats.memory_rss,
                cache: stats.memory_cache,
                swap: stats.memory_swap,
                mapped_file: stats.memory_mapped_file,
                usage: stats.memory_usage,
                max_usage: stats.memory_max_usage,
                kernel_usage: stats.memory_kernel_usage,
                kernel_max_usage: stats.memory_kernel_max_usage,
                oom_kills: stats.oom_kills,
                measured: MEASURED_MEMORY.map(str::to_owned).to_vec(),
            },
            cpu_stats: CpuStats {
                system_mode: percent(stats.cpu_system_nanos, before.cpu_system_nanos),
                user_mode: percent(stats.cpu_user_nanos, before.cpu_user_nanos),
                total_ticks: used / 100.0 * mhz_per_core,
                throttled_periods: stats.throttled_periods,
                throttled_time: stats.throttled_nanos,
                percent: used,
                measured: ["System Mode", "User Mode", "Percent", "Throttled Periods", "Throttled Time"]
                    .map(str::to_owned)
                    .to_vec(),
            },
            device_stats: Vec::new(),
            io_stats: IoStats {
                read_bytes: stats.io_read_bytes,
                write_bytes: stats.io_write_bytes,
                network_received_bytes: stats.network_received_bytes,
                network_sent_bytes: stats.network_sent_bytes,
            },
        }
    }
}

/// The latest measurement of each task.
#[derive(Debug, Default)]
struct TaskSamples {
    tasks: BTreeMap<TaskId, (Timestamp, TaskStats)>,
    /// Number of samples after unknown allocations were last removed.
    retained: usize,
}

impl TaskSamples {
    /// Stores a sample and returns the previous one of the same run. Samples of earlier runs are removed.
    fn replace(
        &mut self,
        id: &TaskId,
        sample: (Timestamp, TaskStats),
        is_known: impl Fn(AllocId) -> bool,
    ) -> Option<(Timestamp, TaskStats)> {
        let first_run = TaskId { run: 0, ..id.clone() };
        let earlier: Vec<TaskId> =
            self.tasks.range(first_run..id.clone()).map(|(earlier, _)| earlier.clone()).collect();
        for earlier in &earlier {
            self.tasks.remove(earlier);
        }
        // Amortised: checking all allocations on each call would be quadratic.
        if self.tasks.len() > 2 * self.retained + 64 {
            self.tasks.retain(|task, _| is_known(task.alloc_id));
            self.retained = self.tasks.len();
        }
        self.tasks.insert(id.clone(), sample)
    }
}

fn add(sum: &mut ResourceUsage, one: &ResourceUsage) {
    let memory = &mut sum.memory_stats;
    let cpu = &mut sum.cpu_stats;
    let io = &mut sum.io_stats;
    io.read_bytes += one.io_stats.read_bytes;
    io.write_bytes += one.io_stats.write_bytes;
    io.network_received_bytes += one.io_stats.network_received_bytes;
    io.network_sent_bytes += one.io_stats.network_sent_bytes;
    memory.oom_kills += one.memory_stats.oom_kills;
    memory.rss += one.memory_stats.rss;
    memory.cache += one.memory_stats.cache;
    memory.swap += one.memory_stats.swap;
    memory.mapped_file += one.memory_stats.mapped_file;
    memory.usage += one.memory_stats.usage;
    memory.max_usage += one.memory_stats.max_usage;
    memory.kernel_usage += one.memory_stats.kernel_usage;
    memory.kernel_max_usage += one.memory_stats.kernel_max_usage;
    memory.measured.clone_from(&one.memory_stats.measured);
    cpu.system_mode += one.cpu_stats.system_mode;
    cpu.user_mode += one.cpu_stats.user_mode;
    cpu.total_ticks += one.cpu_stats.total_ticks;
    cpu.throttled_periods += one.cpu_stats.throttled_periods;
    cpu.throttled_time += one.cpu_stats.throttled_time;
    cpu.percent += one.cpu_stats.percent;
    cpu.measured.clone_from(&one.cpu_stats.measured);
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn samples_keep_the_latest_run_of_each_task_and_drop_unknown_allocations() {
        let alloc = |number| AllocId::from_uuid(Uuid::from_u128(number));
        let id = |number, task: &str, run| TaskId { alloc_id: alloc(number), task: task.to_owned(), run };
        let mut samples = TaskSamples::default();
        let mut replace = |id: &TaskId, time| {
            let is_known = |found| found == alloc(1) || found == alloc(2);
            samples.replace(id, (Timestamp(time), TaskStats::default()), is_known).map(|(time, _)| time.0)
        };
        assert_eq!(replace(&id(1, "a", 0), 1), None);
        assert_eq!(replace(&id(1, "a", 0), 2), Some(1));
        assert_eq!(replace(&id(1, "a", 1), 3), None, "rates don't span runs");
        replace(&id(1, "b", 0), 4);
        replace(&id(2, "a", 0), 5);
        (3..200).for_each(|number| assert_eq!(replace(&id(number, "a", 0), 6), None));
        let known: Vec<_> = samples.tasks.keys().take(3).cloned().collect();
        assert_eq!(known, [id(1, "a", 1), id(1, "b", 0), id(2, "a", 0)]);
        assert!(samples.tasks.len() < 100, "{}", samples.tasks.len());
    }
}
