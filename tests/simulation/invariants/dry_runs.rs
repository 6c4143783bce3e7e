//! A dry run says what then happens. Checked in a settled cluster, where nothing else interferes.

use orch_model::allocation::StopReason;
use orch_model::seed::Seed;
use orch_model::{AllocId, Allocation, JobKey, NodeId, Timestamp};
use orch_scheduler::{DrainEffect, simulate_drain};
use orch_server::backup::preview;
use orch_state::State;
use orch_state::commands::DrainRequest;

#[derive(Debug, Default)]
pub(crate) struct Forecast {
    /// Allocations, with whether they go on.
    allocs: Vec<(AllocId, bool)>,
    /// Jobs that do not run afterwards.
    ended_jobs: Vec<JobKey>,
    drained: Option<NodeId>,
}

impl Forecast {
    pub(crate) fn of_restore(state: &State, backup: &State, now: Timestamp) -> Self {
        let mut forecast = Self::default();
        for (key, effect) in preview(state, backup, now).unwrap().jobs {
            // The backup may have a revision that was yet to be written.
            let is_due = backup.app_that_wants(&key).is_some_and(|app| app.is_submitted());
            if effect.restored.is_none_or(|job| job.is_stopped) && !is_due {
                forecast.ended_jobs.push(key.clone());
            }
            let running = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal());
            // An update that waits for room may get it from the restore.
            let waits = state.active_deployment(&key).is_some() || state.live_evals_of_job(&key).next().is_some();
            if effect.now == effect.restored && waits {
                continue;
            }
            // An update may fail, or find no room, and then leaves some of its allocations.
            if effect.stop == 0 || effect.start + effect.keep == 0 {
                forecast.allocs.extend(running.map(|alloc| (alloc.id, effect.stop == 0)));
            }
        }
        forecast
    }

    pub(crate) fn of_drain(state: &State, node: NodeId, drain: DrainRequest) -> Self {
        let effects = simulate_drain(state, node, drain, Seed::new(1)).allocs.into_iter();
        let allocs = effects.map(|(alloc, effect)| (alloc.id, effect == DrainEffect::Stays));
        Self { allocs: allocs.collect(), ended_jobs: Vec::new(), drained: Some(node) }
    }

    pub(super) fn check(self, state: &State) {
        for key in self.ended_jobs {
            let runs = state.allocs_of_job(&key).any(|alloc| !alloc.is_terminal());
            assert!(!runs, "by the dry run, {key} does not run");
        }
        // Controllers and more important jobs have their own reasons to stop a task.
        let is_excused = |alloc: &Allocation| match alloc.stop_reason {
            Some(StopReason::Preempted) => true,
            // A pool that shrinks drains other nodes.
            Some(StopReason::Migrating | StopReason::NodeTainted) => self.drained != Some(alloc.node_id),
            Some(StopReason::NotNeeded) => alloc.task_group().is_some_and(|group| group.is_autoscaled()),
            _ => false,
        };
        for (id, goes_on) in self.allocs {
            let Some(alloc) = state.alloc(&id).filter(|alloc| !is_excused(alloc)) else { continue };
            let said = if goes_on { "goes on" } else { "stops" };
            assert!(alloc.is_terminal() != goes_on, "by the dry run, allocation {} {said}", id.short());
        }
    }
}
