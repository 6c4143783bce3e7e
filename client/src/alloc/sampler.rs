//! Measures running tasks for their history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::{Driver, ExitStatus, TaskId, TaskStats};
use orch_model::job::Task;
use orch_model::load::REPORT_INTERVAL;
use orch_model::units::float;
use orch_model::{Allocation, Nanos, Timestamp};

use crate::alloc::pacing;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::runner::RunningTask;
use crate::context::Context;
use crate::node::host_stats::core_capacity;
use crate::usage_history::Sample;

/// A driver that hangs must not end the sampling of other tasks.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The report of an exit waits for the last measurement.
const END_TIMEOUT: Duration = Duration::from_millis(500);

/// The tasks that a sampler measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sampled {
    WithPolicy,
    WithoutPolicy,
}

impl Sampled {
    const fn interval(self) -> Duration {
        match self {
            Self::WithPolicy => REPORT_INTERVAL,
            Self::WithoutPolicy => Duration::from_secs(60),
        }
    }

    fn includes(self, task: &Task) -> bool {
        task.is_sized() == (self == Self::WithPolicy)
    }
}

/// The counters of one run of a task at its previous sample.
#[derive(Debug, Clone, Copy)]
struct Baseline {
    time: Timestamp,
    cpu_nanos: u64,
    oom_kills: u64,
}

impl Baseline {
    const fn at_start(time: Timestamp) -> Self {
        Self { time, cpu_nanos: 0, oom_kills: 0 }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
    fn advance(&mut self, now: Timestamp, stats: &TaskStats, mhz_per_core: f64) -> Sample {
        // The kernel drops the page cache before it kills a task. Mapped files stay: programs, and shared memory.
        let droppable = stats.memory_cache.saturating_sub(stats.memory_mapped_file);
        let memory =
            stats.memory_usage.saturating_sub(droppable).max(stats.memory_rss).saturating_add(stats.memory_swap);
        let period = now.since(self.time).max(Nanos::from_secs(1));
        let cores = float(stats.cpu_nanos.saturating_sub(self.cpu_nanos)) / float(period.0.unsigned_abs());
        *self = Self { time: now, cpu_nanos: stats.cpu_nanos, oom_kills: stats.oom_kills };
        Sample {
            period,
            mhz: (cores * mhz_per_core).ceil() as u32,
            memory_mb: mebibytes(memory),
            peak_mb: peak_mb(stats),
        }
    }
}

fn mebibytes(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX)
}

/// 0 if the driver cannot measure the task.
fn peak_mb(stats: &TaskStats) -> u32 {
    mebibytes(stats.memory_max_usage.max(stats.memory_usage).max(stats.memory_rss))
}

/// Records the peak of a run that has just ended, and whether it ran out of memory.
pub(crate) async fn record_end(
    context: &Context,
    alloc: &Allocation,
    driver: &dyn Driver,
    id: &TaskId,
    status: &ExitStatus,
) {
    let Some(task) = alloc.task_group().and_then(|group| group.task(&id.task)) else { return };
    let history = &context.measurements.usage_history;
    if status.oom_killed {
        history.record_kill(alloc, task, context.clock.now());
    } else if (task.is_sized() || history.has_measured(&alloc.job))
        && let Ok(Ok(stats)) = tokio::time::timeout(END_TIMEOUT, driver.stats(id)).await
    {
        history.record_peak(alloc, task, peak_mb(&stats), context.clock.now());
    }
}

/// Runs until the future is dropped.
pub(crate) async fn run(context: Arc<Context>, registry: Registry) {
    tokio::join!(repeat(&context, &registry, Sampled::WithPolicy), repeat(&context, &registry, Sampled::WithoutPolicy));
}

/// While no such task runs, it waits for a change of the allocations.
async fn repeat(context: &Context, registry: &Registry, sampled: Sampled) {
    let mut changes = registry.subscribe();
    let mut baselines = BTreeMap::new();
    let mut spent = Duration::ZERO;
    loop {
        tokio::time::sleep(sampled.interval().saturating_sub(spent)).await;
        let began = tokio::time::Instant::now();
        changes.mark_unchanged();
        let mut views = registry.running();
        views.retain(|view| {
            view.alloc.task_group().is_some_and(|group| group.tasks.iter().any(|task| sampled.includes(task)))
        });
        baselines = sample_all(context, &views, sampled, baselines).await;
        spent = began.elapsed().min(sampled.interval() / 2);
        if views.is_empty() && changes.changed().await.is_err() {
            return;
        }
    }
}

/// Measures one task after the other, so that a full node sees no burst. Returns the new baselines.
async fn sample_all(
    context: &Context,
    views: &[AllocView],
    sampled: Sampled,
    mut previous: BTreeMap<TaskId, Baseline>,
) -> BTreeMap<TaskId, Baseline> {
    let mhz_per_core = core_capacity(&context.node.description.borrow());
    let mut baselines = BTreeMap::new();
    let mut samples = Vec::new();
    for view in views {
        tokio::time::sleep(pacing::gap(sampled.interval(), views.len())).await;
        for RunningTask { id, driver } in view.running_tasks().await.unwrap_or_default() {
            let task =
                view.alloc.task_group().and_then(|group| group.task(&id.task)).filter(|task| sampled.includes(task));
            let started = view.task(&id.task).map(|state| state.started_at).filter(|started| !started.is_none());
            let Some((task, started)) = task.zip(started) else { continue };
            let mut baseline = previous.remove(&id).unwrap_or(Baseline::at_start(started));
            if let Ok(Ok(stats)) = tokio::time::timeout(DRIVER_TIMEOUT, driver.stats(&id)).await
                && peak_mb(&stats) > 0
            {
                // The task itself may survive the kill of one of its processes.
                if stats.oom_kills > baseline.oom_kills {
                    context.measurements.usage_history.record_kill(&view.alloc, task, context.clock.now());
                }
                let sample = baseline.advance(context.clock.now(), &stats, mhz_per_core);
                // After a restart of the agent, the first sample covers time that the history has already.
                let period = sample.period.min((sampled.interval() * 2).into());
                samples.push((&*view.alloc, task.name.as_str(), Sample { period, ..sample }));
            }
            baselines.insert(id, baseline);
        }
    }
    context.measurements.usage_history.record(&samples, context.clock.now());
    baselines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_peak_of_a_sample_includes_the_page_cache() {
        let mut baseline = Baseline::at_start(Timestamp(0));
        let mut sample = |seconds, cpu_seconds: u64, max_usage_mb: u64| {
            let stats = TaskStats {
                cpu_nanos: cpu_seconds * 1_000_000_000,
                memory_rss: 20 << 20,
                memory_cache: 110 << 20,
                memory_mapped_file: 10 << 20,
                memory_usage: 130 << 20,
                memory_max_usage: max_usage_mb << 20,
                ..TaskStats::default()
            };
            let sample = baseline.advance(Timestamp(0).plus(Nanos::from_secs(seconds)), &stats, 2000.0);
            (sample.mhz, sample.memory_mb, sample.peak_mb)
        };
        assert_eq!(sample(400, 100, 150), (500, 30, 150));
        assert_eq!(sample(410, 120, 400), (4000, 30, 400));
        assert_eq!(sample(420, 120, 0), (0, 30, 130), "the kernel has no high-water mark");
    }
}
