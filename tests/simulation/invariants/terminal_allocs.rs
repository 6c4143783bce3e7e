//! A terminal allocation never runs again: it would run beside its replacement. Only a lost one that has none may, and
//! one that an update has stopped: its client ends it before the successor starts.

use std::collections::BTreeMap;

use orch_model::AllocId;
use orch_model::allocation::{ClientStatus, TaskRunState};
use orch_state::State;

#[derive(Debug, Default)]
pub(crate) struct TerminalAllocs {
    statuses: BTreeMap<AllocId, ClientStatus>,
    /// Whether a task was running when the allocation became terminal, as with lost ones.
    had_running_task: BTreeMap<AllocId, bool>,
}

impl TerminalAllocs {
    pub(crate) fn check(&mut self, state: &State) {
        for alloc in state.allocs() {
            if alloc.is_client_terminal() {
                let has_running_task = alloc.tasks.iter().any(|task| task.state == TaskRunState::Running);
                let had_running_task = *self.had_running_task.entry(alloc.id).or_insert(has_running_task);
                assert!(
                    !has_running_task || had_running_task,
                    "a task of allocation {} started after it was {}",
                    alloc.id,
                    alloc.client_status
                );
                self.statuses.insert(alloc.id, alloc.client_status);
            } else if let Some(before) = self.statuses.remove(&alloc.id) {
                let is_reclaimed = before == ClientStatus::Lost
                    && (alloc.next.is_none() || alloc.may_stand_in() && alloc.keeps_node());
                // A node may go back to an allocation that an update has ended.
                let is_fallback = before == ClientStatus::Complete && alloc.may_stand_in();
                assert!(is_reclaimed || is_fallback, "{before} allocation {} became {}", alloc.id, alloc.client_status);
                self.had_running_task.remove(&alloc.id);
            }
        }
        self.statuses.retain(|id, _| state.alloc(id).is_some());
        self.had_running_task.retain(|id, _| state.alloc(id).is_some());
    }
}
