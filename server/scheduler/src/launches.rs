//! Finds out when periodic jobs are launched.

use std::collections::BTreeMap;

use orch_model::{EvalId, JobKey, JobVersionKey, StateIndex, Timestamp};
use orch_state::commands::LaunchJob;
use orch_state::{RULES_WITH_DUE_LAUNCHES, State, Table};

const SECOND: i64 = 1_000_000_000;

/// The periodic jobs with their next launches.
///
/// This is a cache: an empty calendar finds the same launches.
#[derive(Debug, Default)]
pub struct LaunchCalendar {
    jobs: BTreeMap<JobKey, NextLaunch>,
    /// Index of the last change to a job that it has seen.
    index: StateIndex,
}

#[derive(Debug)]
struct NextLaunch {
    version: JobVersionKey,
    last: Timestamp,
    /// `None` if there is no further launch.
    at: Option<Timestamp>,
}

impl LaunchCalendar {
    /// The jobs to launch at `now`, each with the time of its launch.
    ///
    /// If several launches of a job were missed, for example during an outage, one at `now` makes up for all of them.
    pub fn due(&mut self, state: &State, now: Timestamp) -> Vec<(JobKey, Timestamp)> {
        let index = state.table_index(Table::Jobs);
        if self.index != index {
            self.index = index;
            self.update(state, now);
        }
        let due = self.jobs.iter().filter_map(|(key, next)| Some((key, next.at.filter(|at| *at <= now)?)));
        due.map(|(key, at)| (key.clone(), made_up_for(state, key, at, now))).collect()
    }

    /// The command for a launch that is [due](Self::due).
    pub fn command(&self, state: &State, job: JobKey, at: Timestamp, eval_id: EvalId) -> LaunchJob {
        let mut due = self.jobs.get(&job).and_then(|next| next.at);
        if due == Some(at) || state.rules() < RULES_WITH_DUE_LAUNCHES {
            due = None;
        }
        LaunchJob { job, at, due, force: false, eval_id }
    }

    /// The time of the next launch.
    pub fn wakes_at(&self) -> Option<Timestamp> {
        self.jobs.values().filter_map(|next| next.at).min()
    }

    fn update(&mut self, state: &State, now: Timestamp) {
        let mut known = std::mem::take(&mut self.jobs);
        for row in state.periodic_jobs() {
            let key = row.job.key();
            let version = row.job.version_key();
            let last = row.last_launch;
            let next = match known.remove(&key).filter(|next| next.version == version && next.last == last) {
                Some(next) => next,
                None => {
                    // A launch in the future was stamped by a clock that was wrong.
                    let after = last.max(row.job.submit_time).min(now);
                    NextLaunch { version, last, at: row.job.next_launch(after) }
                }
            };
            self.jobs.insert(key, next);
        }
    }
}

/// The time for a launch that was due at `at`: `now`, if another has become due since.
fn made_up_for(state: &State, key: &JobKey, at: Timestamp, now: Timestamp) -> Timestamp {
    let second = state.job(key).and_then(|job| job.next_launch(at));
    if second.is_some_and(|second| second <= now) { Timestamp(now.0 - now.0.rem_euclid(SECOND)) } else { at }
}
