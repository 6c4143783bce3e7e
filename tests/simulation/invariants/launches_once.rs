//! A periodic job is launched at most once for a time. An instance of a launch or a dispatch that is known to have
//! succeeded does not start again, unless a user asks for that.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::{Allocation, JobKey, StateIndex, Timestamp};
use orch_state::{Command, State};

use super::Change;

#[derive(Debug, Default)]
pub(super) struct Launches {
    /// Children with the times of their launches.
    launched: BTreeMap<JobKey, Timestamp>,
    /// The time of the latest launch of each periodic job, by its key and the index of its creation.
    latest: BTreeMap<(JobKey, StateIndex), Timestamp>,
    /// Children with the indexes of their instances.
    succeeded: BTreeSet<(JobKey, u32)>,
}

impl Launches {
    pub(super) fn check_entry(&mut self, change: &Change<'_>) {
        let Change { before, after, .. } = change;
        match change.command {
            Command::LaunchJob(launch) => {
                let children = after.children_of(&launch.job).map(|child| child.job.key());
                for key in children.filter(|key| before.job(key).is_none()) {
                    assert!(self.launched.insert(key.clone(), launch.at).is_none(), "{key} is launched a second time");
                    self.succeeded.retain(|(job, _)| *job != key);
                    // A launch that makes up for an outage has a name of its own.
                    let parent = before.job(&launch.job).unwrap();
                    if let Some(last) = self.latest.insert((launch.job.clone(), parent.create_index), launch.at) {
                        let is_due = parent.next_launch(last).is_some_and(|next| next <= launch.at);
                        assert!(is_due, "{key} is launched, although no time has come since the last launch");
                    }
                }
            }
            // A clock that is set back repeats its times, and users expect the launches of the true ones.
            Command::StepClock(step) => {
                self.latest.values_mut().for_each(|last| *last = step.to.min(*last));
                self.launched.retain(|_, at| *at <= step.to);
            }
            Command::UpdateAllocs(command) => {
                let was_open = |id| before.alloc(&id).is_some_and(|alloc| !alloc.is_terminal());
                let reported = command.updates.iter().filter(|(_, update)| was_open(update.id));
                let allocs = reported.filter_map(|(_, update)| after.alloc(&update.id));
                // With a successor, the servers had given it up while its node was silent.
                let done = allocs
                    .filter(|alloc| !alloc.job.parent_id.is_empty() && alloc.has_succeeded() && alloc.next.is_none());
                self.succeeded.extend(done.map(|alloc| (alloc.job_key(), alloc.index)));
            }
            Command::StopAlloc(stop) => {
                let stopped = before.alloc(&stop.alloc_id).map(|alloc| (alloc.job_key(), alloc.index));
                self.succeeded.retain(|instance| Some(instance) != stopped.as_ref());
            }
            // Without an ID, a repeated dispatch is recognised only while its child exists.
            Command::DispatchJob(dispatch) => {
                let child = JobKey::new(&dispatch.job.namespace, &dispatch.child_id);
                self.succeeded.retain(|(job, _)| *job != child || before.job(&child).is_some());
            }
            _ => {}
        }
    }

    pub(super) fn check_start(&self, alloc: &Allocation, state: &State) {
        // Its node was silent and has yet to hear of the replacement.
        if state.alloc(&alloc.id).is_none_or(|stored| stored.next.is_some() || stored.is_terminal()) {
            return;
        }
        let has_succeeded = self.succeeded.contains(&(alloc.job_key(), alloc.index));
        assert!(!has_succeeded, "{} has succeeded, and runs again as {}", alloc.name(), alloc.id.short());
    }
}
