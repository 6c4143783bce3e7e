//! The CPU and memory that each job's tasks have used on this node. It outlasts allocations, and restarts of the agent.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orch_failure::OutageLog;
use orch_host::files::{self, Durability, Mode};
use orch_model::job::Task;
use orch_model::sizing::{JobHistory, OomKill, RETENTION, TaskHistory};
use orch_model::{Allocation, Job, JobKey, Nanos, Timestamp};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::clock::Clock;

/// A crash loses the samples of this time.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);
/// The interval doubles up to this, so that an agent that runs for long spares its flash memory. A crash then loses a
/// small part of a long history.
const LONGEST_SAVE_INTERVAL: Duration = Duration::from_secs(6 * 3600);

/// Beyond this number, the jobs that have not run for the longest time are forgotten.
const MAX_JOBS: usize = 2000;

/// The usage of a task since its previous sample, or since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) period: Nanos,
    pub(crate) mhz: u32,
    /// At the end of the period.
    pub(crate) memory_mb: u32,
    /// The high-water mark of the run.
    pub(crate) peak_mb: u32,
}

#[derive(Debug)]
pub(crate) struct UsageHistory {
    file: PathBuf,
    /// Each history with the time of its last sample, up to which it has decayed.
    jobs: Mutex<BTreeMap<JobKey, (Timestamp, JobHistory)>>,
    is_unsaved: AtomicBool,
}

impl UsageHistory {
    /// A missing or damaged file gives an empty history.
    pub(crate) fn open(state_dir: &Path) -> Self {
        let file = state_dir.join("usage-history.json");
        let read = std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let saved: Vec<(Timestamp, JobHistory)> = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %file.display(), %error, "cannot read the usage history: starting a new one");
            }
            Vec::new()
        });
        let jobs = saved.into_iter().map(|(time, history)| (history.key(), (time, history))).collect();
        Self { file, jobs: Mutex::new(jobs), is_unsaved: AtomicBool::new(false) }
    }

    pub(crate) fn of_job(&self, job: &JobKey, now: Timestamp) -> Option<JobHistory> {
        let (time, mut history) = self.jobs.lock().get(job)?.clone();
        history.decay(now.since(time).max(Nanos::ZERO));
        Some(history)
    }

    pub(crate) fn has_measured(&self, job: &Job) -> bool {
        self.jobs.lock().contains_key(&owner(job))
    }

    /// Records the high-water mark of a run that has ended.
    pub(crate) fn record_peak(&self, alloc: &Allocation, task: &Task, peak_mb: u32, now: Timestamp) {
        self.change(alloc, &task.name, now, &mut |history| history.memory_peaks.record(peak_mb, Nanos::ZERO));
    }

    /// Records that a process of a task was killed for lack of memory.
    pub(crate) fn record_kill(&self, alloc: &Allocation, task: &Task, now: Timestamp) {
        let kill = OomKill { limit_mb: task.memory_limit(alloc.oversubscribed), age: Nanos::ZERO };
        self.change(alloc, &task.name, now, &mut |history| history.record_kill(kill));
    }

    /// Records one round of samples, each with its allocation and the name of its task.
    pub(crate) fn record(&self, samples: &[(&Allocation, &str, Sample)], now: Timestamp) {
        let mut longest_periods: BTreeMap<_, Nanos> = BTreeMap::new();
        for (alloc, task, sample) in samples {
            let longest = longest_periods.entry((owner(&alloc.job), alloc.group_name(), *task)).or_default();
            let uncounted = (sample.period.0 - longest.0).max(0);
            *longest = sample.period.max(*longest);
            self.change(alloc, task, now, &mut |history| {
                history.cpu.record(sample.mhz, sample.period);
                history.memory.record(sample.memory_mb, sample.period);
                history.memory_peaks.record(sample.peak_mb, Nanos::ZERO);
                history.observed = Nanos(history.observed.0.saturating_add(uncounted)).min(RETENTION);
            });
        }
    }

    fn change(&self, alloc: &Allocation, task: &str, now: Timestamp, change: &mut dyn FnMut(&mut TaskHistory)) {
        let key = owner(&alloc.job);
        let create_index = alloc.job.create_index;
        let empty = JobHistory {
            namespace: key.namespace.clone(),
            job_id: key.job_id.clone(),
            create_index,
            tasks: BTreeMap::new(),
        };
        let mut jobs = self.jobs.lock();
        let (time, history) = jobs.entry(key).or_insert((now, empty));
        if alloc.job.parent_id.is_empty() && history.create_index != create_index {
            // The job was purged, and another has its ID.
            (history.create_index, history.tasks) = (create_index, BTreeMap::new());
        }
        history.create_index = history.create_index.max(create_index);
        let elapsed = now.since(std::mem::replace(time, now));
        if elapsed > Nanos::ZERO {
            history.decay(elapsed);
        }
        change(history.task_mut(alloc.group_name(), task));
        self.is_unsaved.store(true, Ordering::Relaxed);
    }

    /// Drops old jobs, and writes the others to disk.
    fn save(&self, now: Timestamp) -> io::Result<()> {
        let mut jobs = self.jobs.lock();
        let mut times: Vec<_> = jobs.values().map(|(time, _)| *time).collect();
        times.sort_unstable();
        let oldest = times.iter().rev().nth(MAX_JOBS - 1).copied().unwrap_or(Timestamp::NONE);
        jobs.retain(|_, (time, _)| *time >= oldest && now.since(*time) < RETENTION);
        let bytes = serde_json::to_vec(&jobs.values().collect::<Vec<_>>())?;
        drop(jobs);
        files::replace(&self.file, &bytes, Mode::Ordinary, Durability::Synced)
    }
}

/// The job that a user has written: for a launched or dispatched job, its first ancestor.
fn owner(job: &Job) -> JobKey {
    let id = match job.parent_id.rsplit_once("/dispatch-") {
        Some((grandparent, _)) => grandparent,
        None if job.parent_id.is_empty() => return job.key(),
        None => &job.parent_id,
    };
    JobKey::new(&job.namespace, &id.into())
}

/// Saves the history now and then, and at `shutdown`.
pub(crate) async fn keep_saved(history: Arc<UsageHistory>, clock: Clock, shutdown: CancellationToken) {
    let mut outage = OutageLog::default();
    let mut interval = SAVE_INTERVAL;
    while !shutdown.is_cancelled() {
        shutdown.run_until_cancelled(tokio::time::sleep(interval)).await;
        interval = (interval * 2).min(LONGEST_SAVE_INTERVAL);
        if !history.is_unsaved.swap(false, Ordering::Relaxed) {
            continue;
        }
        let (shared, now) = (Arc::clone(&history), clock.now());
        let saved = tokio::task::spawn_blocking(move || shared.save(now));
        let saved = saved.await.unwrap_or_else(|error| Err(error.into()));
        outage.record(&saved, |error| warn!(%error, "cannot save the usage history"));
        history.is_unsaved.fetch_or(saved.is_err(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use orch_model::{StateIndex, testing};

    use super::*;

    const MINUTE: Nanos = Nanos::from_secs(60);

    fn alloc(id: &str, parent: &str, created: u64) -> Allocation {
        let job = Job { parent_id: parent.into(), create_index: StateIndex(created), ..testing::job(id, 1) };
        testing::alloc(1, &Arc::new(job))
    }

    fn record(history: &UsageHistory, allocs: &[Allocation], memory_mb: u32, now: i64) {
        let sample = Sample { period: MINUTE, mhz: 1, memory_mb, peak_mb: memory_mb };
        history.record(&allocs.iter().map(|alloc| (alloc, "app", sample)).collect::<Vec<_>>(), Timestamp(now));
    }

    fn max_and_observed(history: &UsageHistory, job: &str) -> Option<(u32, Nanos)> {
        let job = history.of_job(&testing::job(job, 1).key(), Timestamp(1))?;
        job.task("web", "app").map(|task| (task.memory.max(), task.observed))
    }

    #[test]
    fn children_count_for_their_first_ancestor_and_parallel_instances_once() {
        let history = UsageHistory::open(tempfile::tempdir().unwrap().path());
        record(&history, &[alloc("etl/dispatch-1", "etl", 5), alloc("etl/dispatch-2", "etl", 6)], 90, 1);
        record(&history, &[alloc("etl/dispatch-3/periodic-1", "etl/dispatch-3", 7)], 20, 2);
        assert_eq!(max_and_observed(&history, "etl"), Some((90, Nanos::from_secs(120))));
    }

    #[test]
    fn a_new_job_does_not_inherit_the_history_of_a_purged_one() {
        let history = UsageHistory::open(tempfile::tempdir().unwrap().path());
        record(&history, &[alloc("web", "", 5)], 90, 1);
        record(&history, &[alloc("web", "", 9)], 20, 2);
        assert_eq!(max_and_observed(&history, "web"), Some((20, MINUTE)));
    }

    #[test]
    fn the_most_recent_jobs_are_saved_and_a_damaged_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let history = UsageHistory::open(directory.path());
        (1..=2001).for_each(|number| record(&history, &[alloc(&number.to_string(), "", 5)], 90, number));
        history.save(Timestamp(3000)).unwrap();
        let reopened = |job| max_and_observed(&UsageHistory::open(directory.path()), job);
        assert_eq!([reopened("1"), reopened("2")], [None, Some((90, MINUTE))]);
        std::fs::write(&history.file, "[[1, {").unwrap();
        assert_eq!(reopened("2"), None);
    }
}
