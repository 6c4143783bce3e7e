//! Metrics of running tasks, in Prometheus' text format.
//!
//! They are not published through the metrics recorder: it never drops a series, and these end with their allocation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use metrics::Unit;
use orch_api::stats::ResourceUsage;
use orch_driver::TaskStats;
use orch_model::Allocation;
use orch_model::job::Task;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::alloc::registry::Registry;
use crate::alloc::usage::{TaskMeter, TaskUsage};
use crate::metrics::float;

/// Number of metrics per task.
const METRICS: usize = 22;

/// Labels of every metric of a task.
const LABELS: [&str; 5] = ["alloc_id", "job", "namespace", "task", "task_group"];

/// Name, unit and description of each metric.
const GAUGES: [(&str, Unit, &str); METRICS] = [
    ("nomad_client_allocs_cpu_allocated", Unit::Count, "CPU reserved for a task, in MHz"),
    ("nomad_client_allocs_cpu_system", Unit::Percent, "CPU use in kernel mode; 100 is one core"),
    ("nomad_client_allocs_cpu_user", Unit::Percent, "CPU use in user mode; 100 is one core"),
    ("nomad_client_allocs_cpu_throttled_periods", Unit::Count, "Periods in which a task hit its CPU limit"),
    ("nomad_client_allocs_cpu_throttled_time", Unit::Nanoseconds, "Time for which a task was throttled"),
    ("nomad_client_allocs_cpu_total_percent", Unit::Percent, "CPU use; 100 is one core"),
    ("nomad_client_allocs_cpu_total_ticks", Unit::Count, "CPU use, in MHz"),
    ("nomad_client_allocs_memory_allocated", Unit::Bytes, "Memory reserved for a task"),
    (
        "nomad_client_allocs_memory_max_allocated",
        Unit::Bytes,
        "The task's `memory_max`, or else its `memory`; 0 if unlimited",
    ),
    ("nomad_client_allocs_memory_rss", Unit::Bytes, "Anonymous memory"),
    ("nomad_client_allocs_memory_cache", Unit::Bytes, "Page cache"),
    ("nomad_client_allocs_memory_swap", Unit::Bytes, "Swapped memory"),
    ("nomad_client_allocs_memory_usage", Unit::Bytes, "Memory that counts towards the limit"),
    ("nomad_client_allocs_memory_max_usage", Unit::Bytes, "Peak of the memory that counts towards the limit"),
    ("nomad_client_allocs_memory_kernel_usage", Unit::Bytes, "Kernel memory"),
    ("nomad_client_allocs_memory_kernel_max_usage", Unit::Bytes, "Peak of the kernel memory"),
    ("nomad_client_allocs_io_read_bytes", Unit::Bytes, "Total read from block devices"),
    ("nomad_client_allocs_io_write_bytes", Unit::Bytes, "Total written to block devices"),
    ("nomad_client_allocs_network_received_bytes", Unit::Bytes, "Total received in the task's own network"),
    ("nomad_client_allocs_network_sent_bytes", Unit::Bytes, "Total sent from the task's own network"),
    ("nomad_client_allocs_oom_kills", Unit::Count, "Processes killed because the task ran out of memory"),
    ("nomad_client_allocs_processes", Unit::Count, "Running processes"),
];

/// Measures all running tasks every `period` and writes the metrics to `output`, until `shutdown`.
pub(crate) async fn publish(
    meter: TaskMeter,
    registry: Registry,
    period: Duration,
    output: watch::Sender<Arc<str>>,
    shutdown: CancellationToken,
) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.cancelled() => return,
        }
        let mut families = MetricFamilies::default();
        for view in registry.running() {
            let tasks = match meter.measure(&view, None).await {
                Ok(tasks) => tasks,
                Err(error) => {
                    debug!(alloc_id = %view.alloc.id, %error, "cannot measure an allocation");
                    continue;
                }
            };
            for TaskUsage { id, stats, usage, .. } in tasks {
                if let Some(task) = view.alloc.task_group().and_then(|group| group.task(&id.task)) {
                    families.add(&labels(&view.alloc, &id.task), &metrics(task, &usage, &stats));
                }
            }
        }
        output.send_replace(families.text().into());
    }
}

fn labels(alloc: &Allocation, task: &str) -> String {
    let job = &alloc.job;
    let id = alloc.id.to_string();
    let values = [id.as_str(), job.id.as_str(), job.namespace.as_str(), task, alloc.group_name()];
    let quoted = LABELS.iter().zip(values).map(|(name, value)| {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        format!("{name}=\"{value}\"")
    });
    quoted.collect::<Vec<_>>().join(",")
}

/// Metrics of a task by name.
fn metrics(task: &Task, used: &ResourceUsage, stats: &TaskStats) -> [(&'static str, f64); METRICS] {
    let ask = task.ask().unwrap_or_default();
    let mib = |size: orch_model::MebiBytes| float(size.0.saturating_mul(1 << 20));
    let (cpu, memory) = (&used.cpu_stats, &used.memory_stats);
    [
        ("nomad_client_allocs_cpu_allocated", f64::from(ask.cpu.0)),
        ("nomad_client_allocs_cpu_system", cpu.system_mode),
        ("nomad_client_allocs_cpu_user", cpu.user_mode),
        ("nomad_client_allocs_cpu_throttled_periods", float(cpu.throttled_periods)),
        ("nomad_client_allocs_cpu_throttled_time", float(cpu.throttled_time)),
        ("nomad_client_allocs_cpu_total_percent", cpu.percent),
        ("nomad_client_allocs_cpu_total_ticks", cpu.total_ticks),
        ("nomad_client_allocs_memory_allocated", mib(ask.memory)),
        ("nomad_client_allocs_memory_max_allocated", ask.memory_max.map_or(0.0, mib)),
        ("nomad_client_allocs_memory_rss", float(memory.rss)),
        ("nomad_client_allocs_memory_cache", float(memory.cache)),
        ("nomad_client_allocs_memory_swap", float(memory.swap)),
        ("nomad_client_allocs_memory_usage", float(memory.usage)),
        ("nomad_client_allocs_memory_max_usage", float(memory.max_usage)),
        ("nomad_client_allocs_memory_kernel_usage", float(memory.kernel_usage)),
        ("nomad_client_allocs_memory_kernel_max_usage", float(memory.kernel_max_usage)),
        ("nomad_client_allocs_io_read_bytes", float(stats.io_read_bytes)),
        ("nomad_client_allocs_io_write_bytes", float(stats.io_write_bytes)),
        ("nomad_client_allocs_network_received_bytes", float(stats.network_received_bytes)),
        ("nomad_client_allocs_network_sent_bytes", float(stats.network_sent_bytes)),
        ("nomad_client_allocs_oom_kills", float(stats.oom_kills)),
        ("nomad_client_allocs_processes", f64::from(stats.processes)),
    ]
}

/// Samples by metric name: the text format groups them.
#[derive(Debug, Default)]
struct MetricFamilies(BTreeMap<&'static str, String>);

impl MetricFamilies {
    fn add(&mut self, labels: &str, metrics: &[(&'static str, f64)]) {
        for (name, value) in metrics {
            let lines = self.0.entry(name).or_default();
            // Writing to a string never fails.
            let _written = writeln!(lines, "{name}{{{labels}}} {value}");
        }
    }

    fn text(&self) -> String {
        let families = GAUGES.iter().filter_map(|(name, _, meaning)| {
            let lines = self.0.get(name)?;
            Some(format!("# HELP {name} {meaning}\n# TYPE {name} gauge\n{lines}\n"))
        });
        families.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_labelled_by_task() {
        let mut job = orch_model::testing::job("we\"b", 1);
        job.namespace = "prod".into();
        let alloc = crate::testing::alloc(1, &Arc::new(job));
        let task = &alloc.task_group().unwrap().tasks[0];
        let stats = TaskStats { io_read_bytes: 4096, ..TaskStats::default() };
        let mut families = MetricFamilies::default();
        families.add(&labels(&alloc, &task.name), &metrics(task, &ResourceUsage::default(), &stats));
        let text = families.text();
        let labels =
            format!("alloc_id=\"{}\",job=\"we\\\"b\",namespace=\"prod\",task=\"app\",task_group=\"web\"", alloc.id);
        for line in [
            "# TYPE nomad_client_allocs_io_read_bytes gauge".to_owned(),
            format!("nomad_client_allocs_io_read_bytes{{{labels}}} 4096"),
            format!("nomad_client_allocs_memory_allocated{{{labels}}} 104857600"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
        }
    }
}
