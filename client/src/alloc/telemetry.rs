//! Metrics of running tasks.
//!
//! They are not published through the metrics recorder: it never drops a series, and these end with their allocation.

use std::sync::Arc;
use std::time::Duration;

use metrics::Unit;
use orch_api::stats::ResourceUsage;
use orch_driver::{RequestStats, TaskStats};
use orch_model::Allocation;
use orch_model::job::Task;
use orch_model::units::float;
use orch_telemetry::{Labels, Readings};
use tokio::time::{MissedTickBehavior, interval};
use tracing::debug;

use crate::alloc::registry::Registry;
use crate::alloc::usage::{TaskMeter, TaskUsage};
use crate::node_metrics::NodeMetrics;

/// Number of metrics that every task has.
const METRICS: usize = 22;

/// Labels of every metric of a task.
const LABELS: [&str; 5] = ["job", "task_group", "alloc_id", "task", "namespace"];

/// Name, unit and description of each metric.
const GAUGES: [(&str, Unit, &str); METRICS + 4] = [
    ("nomad.client.allocs.cpu.allocated", Unit::Count, "CPU reserved for a task, in MHz"),
    ("nomad.client.allocs.cpu.system", Unit::Percent, "CPU use in kernel mode; 100 is one core"),
    ("nomad.client.allocs.cpu.user", Unit::Percent, "CPU use in user mode; 100 is one core"),
    ("nomad.client.allocs.cpu.throttled_periods", Unit::Count, "Periods in which a task hit its CPU limit"),
    ("nomad.client.allocs.cpu.throttled_time", Unit::Nanoseconds, "Time for which a task was throttled"),
    ("nomad.client.allocs.cpu.total_percent", Unit::Percent, "CPU use; 100 is one core"),
    ("nomad.client.allocs.cpu.total_ticks", Unit::Count, "CPU use, in MHz"),
    ("nomad.client.allocs.memory.allocated", Unit::Bytes, "Memory reserved for a task"),
    (
        "nomad.client.allocs.memory.max_allocated",
        Unit::Bytes,
        "The task's `memory_max`, or else its `memory`; 0 if unlimited",
    ),
    ("nomad.client.allocs.memory.rss", Unit::Bytes, "Anonymous memory"),
    ("nomad.client.allocs.memory.cache", Unit::Bytes, "Page cache"),
    ("nomad.client.allocs.memory.swap", Unit::Bytes, "Swapped memory"),
    ("nomad.client.allocs.memory.usage", Unit::Bytes, "Memory that counts towards the limit"),
    ("nomad.client.allocs.memory.max_usage", Unit::Bytes, "Peak of the memory that counts towards the limit"),
    ("nomad.client.allocs.memory.kernel_usage", Unit::Bytes, "Kernel memory"),
    ("nomad.client.allocs.memory.kernel_max_usage", Unit::Bytes, "Peak of the kernel memory"),
    ("nomad.client.allocs.io.read_bytes", Unit::Bytes, "Total read from block devices"),
    ("nomad.client.allocs.io.write_bytes", Unit::Bytes, "Total written to block devices"),
    ("nomad.client.allocs.network.received_bytes", Unit::Bytes, "Total received in the task's own network"),
    ("nomad.client.allocs.network.sent_bytes", Unit::Bytes, "Total sent from the task's own network"),
    ("nomad.client.allocs.oom_kills", Unit::Count, "Processes killed because the task ran out of memory"),
    ("nomad.client.allocs.processes", Unit::Count, "Running processes"),
    ("nomad.client.allocs.requests.limit", Unit::Count, "Requests that a Wasm task serves at once"),
    ("nomad.client.allocs.requests.failed", Unit::Count, "Total of requests that a Wasm task has failed"),
    ("nomad.client.allocs.requests.abandoned", Unit::Count, "Total of requests whose callers left a Wasm task"),
    ("nomad.client.allocs.requests.rejected", Unit::Count, "Total of requests that waited too long for a Wasm task"),
];

/// Measures all running tasks every `period` and writes the metrics to `output`.
pub(crate) async fn publish(meter: TaskMeter, registry: Registry, period: Duration, output: Arc<NodeMetrics>) {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut readings = Readings::default();
        readings.describe(&GAUGES);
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
                    add_task(&mut readings, &view.alloc, task, &usage, &stats);
                }
            }
        }
        *output.tasks.lock() = readings;
    }
}

fn add_task(readings: &mut Readings, alloc: &Allocation, task: &Task, used: &ResourceUsage, stats: &TaskStats) {
    let job = &alloc.job;
    let id = alloc.id.to_string();
    let values = [job.id.as_str(), alloc.group_name(), &id, &task.name, job.namespace.as_str()];
    let labels = Labels::of_job(job, LABELS.into_iter().zip(values));
    for (name, value) in metrics(task, used, stats) {
        readings.add(name, &labels, value);
    }
    if let Some(RequestStats { limit, failed, abandoned, rejected }) = stats.requests {
        readings.add("nomad.client.allocs.requests.limit", &labels, f64::from(limit));
        readings.add("nomad.client.allocs.requests.failed", &labels, float(failed));
        readings.add("nomad.client.allocs.requests.abandoned", &labels, float(abandoned));
        readings.add("nomad.client.allocs.requests.rejected", &labels, float(rejected));
    }
}

/// Metrics of a task by name.
fn metrics(task: &Task, used: &ResourceUsage, stats: &TaskStats) -> [(&'static str, f64); METRICS] {
    let ask = task.ask().unwrap_or_default();
    let mib = |size: orch_model::MebiBytes| float(size.0.saturating_mul(1 << 20));
    let cpu = &used.cpu_stats;
    let memory = &used.memory_stats;
    [
        ("nomad.client.allocs.cpu.allocated", f64::from(ask.cpu.0)),
        ("nomad.client.allocs.cpu.system", cpu.system_mode),
        ("nomad.client.allocs.cpu.user", cpu.user_mode),
        ("nomad.client.allocs.cpu.throttled_periods", float(cpu.throttled_periods)),
        ("nomad.client.allocs.cpu.throttled_time", float(cpu.throttled_time)),
        ("nomad.client.allocs.cpu.total_percent", cpu.percent),
        ("nomad.client.allocs.cpu.total_ticks", cpu.total_ticks),
        ("nomad.client.allocs.memory.allocated", mib(ask.memory)),
        ("nomad.client.allocs.memory.max_allocated", ask.memory_max.map_or(0.0, mib)),
        ("nomad.client.allocs.memory.rss", float(memory.rss)),
        ("nomad.client.allocs.memory.cache", float(memory.cache)),
        ("nomad.client.allocs.memory.swap", float(memory.swap)),
        ("nomad.client.allocs.memory.usage", float(memory.usage)),
        ("nomad.client.allocs.memory.max_usage", float(memory.max_usage)),
        ("nomad.client.allocs.memory.kernel_usage", float(memory.kernel_usage)),
        ("nomad.client.allocs.memory.kernel_max_usage", float(memory.kernel_max_usage)),
        ("nomad.client.allocs.io.read_bytes", float(stats.io_read_bytes)),
        ("nomad.client.allocs.io.write_bytes", float(stats.io_write_bytes)),
        ("nomad.client.allocs.network.received_bytes", float(stats.network_received_bytes)),
        ("nomad.client.allocs.network.sent_bytes", float(stats.network_sent_bytes)),
        ("nomad.client.allocs.oom_kills", float(stats.oom_kills)),
        ("nomad.client.allocs.processes", f64::from(stats.processes)),
    ]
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
        let mut readings = Readings::default();
        add_task(&mut readings, &alloc, task, &ResourceUsage::default(), &stats);
        let text = readings.to_prometheus(None);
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
