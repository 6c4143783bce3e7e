//! Measures running tasks: for recommendations of their sizes, and for charts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::{Driver, ExitStatus, TaskId, TaskStats};
use orch_host::disk::DiskRoom;
use orch_model::job::Task;
use orch_model::load::REPORT_INTERVAL;
use orch_model::timeline::{Activity, GroupId, Resolution};
use orch_model::units::float;
use orch_model::{Allocation, Nanos, Timestamp};

use crate::alloc::pacing;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::restarts::RestartCounter;
use crate::alloc::runner::RunningTask;
use crate::context::Context;
use crate::node::fingerprint::machine::memory;
use crate::node::host_stats::{HostMeter, core_capacity};
use crate::timeline::Round;
use crate::usage_history::Sample;

/// A driver that hangs must not end the sampling of other tasks.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The report of an exit waits for the last measurement.
const END_TIMEOUT: Duration = Duration::from_millis(500);

/// The tasks that a sampler measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sampled {
    /// Those with a sizing policy, which need more samples than a chart.
    WithPolicy,
    All,
}

impl Sampled {
    fn interval(self) -> Duration {
        match self {
            Self::WithPolicy => REPORT_INTERVAL,
            Self::All => Duration::from_secs(Resolution::Fine.seconds().into()),
        }
    }

    fn includes(self, task: &Task) -> bool {
        self == Self::All || task.is_sized()
    }

    /// Each task gets into the history of sizes through one sampler.
    fn records_size_of(self, task: &Task) -> bool {
        task.is_sized() == (self == Self::WithPolicy)
    }
}

/// The counters of one run of a task at its previous sample.
#[derive(Debug, Clone, Copy)]
struct Baseline {
    time: Timestamp,
    cpu_nanos: u64,
    oom_kills: u64,
    log_bytes_dropped: u64,
}

impl Baseline {
    const fn at_start(time: Timestamp) -> Self {
        Self { time, cpu_nanos: 0, oom_kills: 0, log_bytes_dropped: 0 }
    }

    /// Returns the sample, and the CPU usage in kHz.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
    fn advance(&mut self, now: Timestamp, stats: &TaskStats, mhz_per_core: f64) -> (Sample, u64) {
        let period = now.since(self.time).max(Nanos::from_secs(1));
        let cores = float(stats.cpu_nanos.saturating_sub(self.cpu_nanos)) / float(period.0.unsigned_abs());
        *self = Self { time: now, cpu_nanos: stats.cpu_nanos, oom_kills: stats.oom_kills, ..*self };
        let mhz = cores * mhz_per_core;
        let sample = Sample {
            period,
            mhz: mhz.ceil() as u32,
            memory_mb: mebibytes(needed_memory(stats)),
            peak_mb: peak_mb(stats),
        };
        (sample, (mhz * 1000.0) as u64)
    }
}

/// The kernel drops the page cache before it kills a task. Mapped files stay: programs, and shared memory.
fn needed_memory(stats: &TaskStats) -> u64 {
    let droppable = stats.memory_cache.saturating_sub(stats.memory_mapped_file);
    stats.memory_usage.saturating_sub(droppable).max(stats.memory_rss).saturating_add(stats.memory_swap)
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
    if status.oom_killed && !status.is_node_oom {
        history.record_kill(alloc, task, context.clock.now());
    } else if (task.is_sized() || history.has_measured(&alloc.job))
        && let Ok(Ok(stats)) = tokio::time::timeout(END_TIMEOUT, driver.stats(id)).await
    {
        history.record_peak(alloc, task, peak_mb(&stats), context.clock.now());
    }
}

/// Runs until the future is dropped.
pub(crate) async fn run(context: Arc<Context>, registry: Registry) {
    tokio::join!(sample_sized_tasks(&context, &registry), record_rounds(&context, &registry));
}

/// While no such task runs, it waits for a change of the allocations.
async fn sample_sized_tasks(context: &Context, registry: &Registry) {
    let interval = Sampled::WithPolicy.interval();
    let mut changes = registry.subscribe();
    let mut baselines = BTreeMap::new();
    let mut spent = Duration::ZERO;
    loop {
        tokio::time::sleep(interval.saturating_sub(spent)).await;
        let began = tokio::time::Instant::now();
        changes.mark_unchanged();
        let mut views = registry.running();
        views.retain(|view| view.alloc.task_group().is_some_and(|group| group.tasks.iter().any(Task::is_sized)));
        sample_all(context, &views, Sampled::WithPolicy, &mut baselines).await;
        spent = began.elapsed().min(interval / 2);
        if views.is_empty() && changes.changed().await.is_err() {
            return;
        }
    }
}

/// Adds a round to the timeline at the end of each fine slot.
async fn record_rounds(context: &Context, registry: &Registry) {
    let clock = &context.clock;
    let (_, mut steps) = clock.steady();
    let machine = HostMeter::new(clock.clone(), context.config.alloc_dir.clone(), context.node.description.subscribe());
    // The first measurement covers the time since the boot.
    machine.measure_cores();
    let mut began = clock.now();
    let mut restarts = RestartCounter::new(began);
    let mut baselines = BTreeMap::new();
    loop {
        let slot = Resolution::Fine.slot_at(clock.now().max(began));
        let end = Resolution::Fine.start_of(slot + 1);
        tokio::select! {
            () = tokio::time::sleep_until(clock.instant(end)) => {}
            () = steps.stepped() => {
                began = clock.now();
                continue;
            }
        }
        let seconds = end.since(began.max(Resolution::Fine.start_of(slot))).to_std().as_secs().max(1);
        began = end;

        let mut machine = machine_activity(&machine);
        let mut groups = context.measurements.timeline.take_requests();
        for (group, count) in restarts.count(&registry.all(), end) {
            machine.restarts = machine.restarts.saturating_add(count);
            groups.entry(group).or_default().restarts = count;
        }
        for (group, usage) in sample_all(context, &registry.running(), Sampled::All, &mut baselines).await {
            let activity = groups.entry(group).or_default();
            activity.khz = usage.khz;
            activity.kib = usage.kib;
        }

        let seconds = u16::try_from(seconds).unwrap_or(u16::MAX);
        let disk_kib = DiskRoom::of(&context.config.alloc_dir).map(|room| (room.size - room.free) >> 10);
        let round = Round { slot, seconds, machine, disk_kib, groups: groups.into_iter().collect() };
        // A round that is dated too early would take the later ones for wrong.
        if clock.skew().is_some_and(|skew| skew < Nanos(-Resolution::Coarse.start_of(1).0)) {
            continue;
        }
        let timeline = Arc::clone(&context.measurements.timeline);
        let _cannot_fail = tokio::task::spawn_blocking(move || timeline.record(&round)).await;
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
fn machine_activity(meter: &HostMeter) -> Activity {
    let mhz: f64 = meter.measure_cores().iter().map(|core| core.total_ticks).sum();
    let memory = memory();
    Activity {
        khz: (mhz * 1000.0) as u64,
        kib: memory.total.saturating_sub(memory.available) >> 10,
        ..Activity::default()
    }
}

/// Measures one task after the other, so that a full node sees no burst. Returns the usage of each group.
async fn sample_all(
    context: &Context,
    views: &[AllocView],
    sampled: Sampled,
    baselines: &mut BTreeMap<TaskId, Baseline>,
) -> BTreeMap<GroupId, Activity> {
    let mhz_per_core = core_capacity(&context.node.description.borrow());
    let history = &context.measurements.usage_history;
    let mut previous = std::mem::take(baselines);
    let mut samples = Vec::new();
    let mut groups = BTreeMap::<GroupId, Activity>::new();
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
                // Told again only when it has doubled, or it would push all other events out.
                if stats.log_bytes_dropped > 2 * baseline.log_bytes_dropped {
                    baseline.log_bytes_dropped = stats.log_bytes_dropped;
                    let lost = format!(
                        "Task {:?} has lost {} bytes of its logs: they could not be written",
                        id.task, stats.log_bytes_dropped
                    );
                    view.runner.iter().for_each(|runner| runner.note_problem(lost.clone()));
                }
                if let Some(requests) = stats.requests
                    && view.task(&id.task).is_some_and(|state| state.request_limit != requests.limit)
                {
                    view.runner.iter().for_each(|runner| runner.set_request_limit(id.task.clone(), requests.limit));
                }
                // The task itself may survive the kill of one of its processes.
                let has_lost_process = stats.oom_kills > baseline.oom_kills;
                let (sample, khz) = baseline.advance(context.clock.now(), &stats, mhz_per_core);
                let group = groups.entry(GroupId::new(&view.alloc.job, view.alloc.group_name())).or_default();
                group.khz = group.khz.saturating_add(khz);
                group.kib = group.kib.saturating_add(needed_memory(&stats) >> 10);
                if sampled.records_size_of(task) {
                    if has_lost_process {
                        history.record_kill(&view.alloc, task, context.clock.now());
                    }
                    // After a restart of the agent, the first sample covers time that the history has already.
                    let period = sample.period.min((sampled.interval() * 2).into());
                    samples.push((&*view.alloc, task.name.as_str(), Sample { period, ..sample }));
                }
            }
            baselines.insert(id, baseline);
        }
    }
    history.record(&samples, context.clock.now());
    groups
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
            let (sample, _) = baseline.advance(Timestamp(0).plus(Nanos::from_secs(seconds)), &stats, 2000.0);
            (sample.mhz, sample.memory_mb, sample.peak_mb)
        };
        assert_eq!(sample(400, 100, 150), (500, 30, 150));
        assert_eq!(sample(410, 120, 400), (4000, 30, 400));
        assert_eq!(sample(420, 120, 0), (0, 30, 130), "the kernel has no high-water mark");
    }
}
