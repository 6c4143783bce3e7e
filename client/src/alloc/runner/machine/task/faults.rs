//! Faults of a task that runs: it goes on, but not as its job says.

use orch_model::allocation::Diagnosis;

use super::{TaskAction, TaskMachine};

/// The faults of one task that are kept.
const MAX_FAULTS: usize = 4;

impl TaskMachine {
    /// A fault is known by its code and its name. It lasts until it is mended, or the task starts again.
    pub(super) fn set_fault(&mut self, fault: Diagnosis, lasts: bool, actions: &mut Vec<TaskAction>) {
        let faults = &mut self.state.faults;
        match faults.iter().position(|other| (other.code, &other.name) == (fault.code, &fault.name)) {
            Some(position) if !lasts => drop(faults.remove(position)),
            None if lasts && faults.len() < MAX_FAULTS => faults.push(fault),
            Some(_) | None => return,
        }
        actions.push(TaskAction::Save);
    }
}
