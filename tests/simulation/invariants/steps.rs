//! A group starts only after the groups that it waits for have completed, and no instance of a step succeeds twice.

use std::collections::BTreeSet;

use orch_model::JobVersionKey;
use orch_state::State;

/// The instances that have succeeded, garbage collected ones included.
#[derive(Debug, Default)]
pub(crate) struct SucceededSteps(BTreeSet<(JobVersionKey, String, u32)>);

impl SucceededSteps {
    /// Compares the states before and after a log entry.
    pub(crate) fn check(&mut self, before: &State, after: &State) {
        for alloc in after.allocs().filter(|alloc| alloc.job.dependencies().next().is_some()) {
            let version = alloc.job.version_key();
            let name = alloc.name();
            let step = (version.clone(), alloc.group_name().to_owned(), alloc.index);
            if before.alloc(&alloc.id).is_none() {
                assert!(!self.0.contains(&step), "{name} runs again in {version:?}");
                let row = after.job_row(&version.job).filter(|row| row.job.version_key() == version);
                // A restore may close a gate again behind instances that it keeps.
                let has_passed = after.meta().restored.is_some()
                    && before.allocs_of_job(&version.job).any(|other_alloc| {
                        other_alloc.job.version_key() == version && other_alloc.group == alloc.group
                    });
                assert!(
                    has_passed || row.is_none_or(|row| row.progress.gate(&step.1).is_open()),
                    "{name} starts behind its gate"
                );
            }
            if alloc.has_finished() || (alloc.job.is_batch() && alloc.has_succeeded()) {
                self.0.insert(step);
            } else if before.alloc(&alloc.id).is_some_and(|old| old.has_succeeded()) {
                // A user has stopped it, which asks for another run.
                self.0.remove(&step);
            }
        }
    }
}
