//! A stopped job stays stopped, until a user runs it again or restores a backup. No controller starts it, and no older
//! order of another region.

use std::collections::BTreeMap;

use orch_model::{JobKey, Timestamp};
use orch_state::Command;

use super::Change;

/// The jobs that users have stopped in this region: when, and whether the state has forgotten them since.
#[derive(Debug, Default)]
pub(super) struct Stops(BTreeMap<JobKey, (Timestamp, bool)>);

impl Stops {
    pub(super) fn step_clock(&mut self, by: orch_model::Nanos) {
        // Orders keep their stamps, so a step forward does not put a stop after them.
        if by.0 > 0 {
            return;
        }
        self.0.values_mut().for_each(|(time, _)| *time = time.moved(by));
    }

    pub(super) fn check(&mut self, change: &Change<'_>) {
        let Change { before, after, command, .. } = change;
        let runs = |key: &JobKey| after.job(key).is_some_and(|job| !job.stop);
        match command {
            Command::DeregisterJob(stop) if before.job(&stop.job).is_some_and(|job| !job.stop) && !runs(&stop.job) => {
                self.0.insert(stop.job.clone(), (after.now(), false));
            }
            Command::RestoreState(_) => self.0.clear(),
            _ => {}
        }
        for (key, (_, was_forgotten)) in &mut self.0 {
            *was_forgotten |= after.job(key).is_none() && after.region_rollout(key).is_none();
        }
        for (key, (stopped_at, was_forgotten)) in self.0.extract_if(.., |key, _| runs(key)) {
            let is_asked = match command {
                Command::RegisterJob(_) | Command::RevertJob(_) | Command::DispatchJob(_) => true,
                // For a commit, a sync, or because its user has asked for healing.
                Command::AdvanceSource(_) => true,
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
