//! A stopped job stays stopped, until a user runs it again or restores a backup in which it runs. No controller starts it, and
//! no older order of another region.

use std::collections::BTreeMap;

use orch_model::{JobKey, Timestamp};
use orch_state::{Command, State};

use super::Change;

/// The jobs that were stopped in this region: when, and whether the state has forgotten them since.
#[derive(Debug, Default)]
pub(super) struct Stops(BTreeMap<JobKey, (Timestamp, bool)>);

impl Stops {
    /// Once the clock is set back, no stop lies in the future.
    pub(super) fn step_clock(&mut self, to: Timestamp) {
        self.0.values_mut().for_each(|(time, _)| *time = to.min(*time));
    }

    /// A restore may start the jobs that run in its backup, but no launch.
    pub(super) fn restore(&mut self, backup: &State) {
        self.0.retain(|key, _| backup.job(key).is_none_or(|job| job.stop || !job.parent_id.is_empty()));
    }

    pub(super) fn check(&mut self, change: &Change<'_>) {
        let Change { before, after, command, .. } = change;
        let runs = |key: &JobKey| after.job(key).is_some_and(|job| !job.stop);
        for row in before.jobs().filter(|row| !row.job.stop) {
            let key = row.job.key();
            if runs(&key) {
                continue;
            }
            let at = match (command, after.region_rollout(&key)) {
                (Command::Reap(_), _) => continue,
                (Command::ChangeRollout(_), Some(rollout)) => rollout.order.id.stamp,
                _ => after.now(),
            };
            self.0.insert(key, (at, false));
        }
        for (key, (_, was_forgotten)) in &mut self.0 {
            *was_forgotten |= after.job(key).is_none() && after.region_rollout(key).is_none();
        }
        for (key, (stopped_at, was_forgotten)) in self.0.extract_if(.., |key, _| runs(key)) {
            let is_asked = match command {
                Command::RegisterJob(_) | Command::RevertJob(_) | Command::DispatchJob(_) => true,
                // For a commit, a sync, or because its user has asked for healing.
                Command::AdvanceApp(advance) => {
                    let source = before.app(&advance.key).unwrap();
                    let managed = before.managed_job(&advance.key, &key).unwrap();
                    let is_due = managed.current().is_none() || managed.obstacle.is_some();
                    is_due || source.sync.is_some() || source.heals()
                }
                // A clock that is set back repeats a time, and with it a name. `launches_once` allows no other repeat.
                Command::LaunchJob(_) => was_forgotten,
                // Nothing is left of a purged or collected job that has never been part of a rollout.
                Command::ChangeRollout(_) if was_forgotten => true,
                Command::ChangeRollout(_) => after.region_rollout(&key).unwrap().order.id.stamp >= stopped_at,
                _ => false,
            };
            assert!(is_asked, "{} starts the stopped job {key}", command.name());
        }
        for key in self.0.keys() {
            let is_placed = after.allocs_of_job(key).any(|alloc| before.alloc(&alloc.id).is_none());
            assert!(!is_placed, "the stopped job {key} gets an allocation");
        }
    }
}
