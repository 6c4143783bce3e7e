//! A group starts only after the groups that it waits for have completed, and no instance of a step succeeds twice.

use std::collections::BTreeSet;

use orch_model::JobVersionKey;
use orch_state::Command;

use super::Change;

/// The instances that have succeeded, garbage collected ones included.
#[derive(Debug, Default)]
pub(crate) struct SucceededSteps(BTreeSet<(JobVersionKey, String, u32)>);

impl SucceededSteps {
    pub(super) fn check(&mut self, &Change { before, after, command, .. }: &Change<'_>) {
        for alloc in after.allocs().filter(|alloc| alloc.job.dependencies().next().is_some()) {
            let version = alloc.job.version_key();
            let name = alloc.name();
            let step = (version.clone(), alloc.group_name().to_owned(), alloc.index);
            if before.alloc(&alloc.id).is_none() {
                assert!(!self.0.contains(&step), "{name} runs again in {version:?}");
                let row = after.job_row(&version.job).filter(|row| row.job.version_key() == version);
                assert!(row.is_none_or(|row| row.progress.gate(&step.1).is_open()), "{name} starts behind its gate");
            }
            if alloc.has_finished() || (alloc.job.is_batch() && alloc.has_succeeded()) {
                self.0.insert(step);
            } else if matches!(command, Command::StopAlloc(stop) if stop.alloc_id == alloc.id) {
                // A user has stopped it, which asks for another run.
                self.0.remove(&step);
            }
        }
    }
}
