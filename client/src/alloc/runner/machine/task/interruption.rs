//! Runs that the end of the machine has interrupted. They have not succeeded, whatever their exit status says. No I/O.

use orch_model::allocation::EventKind;
use orch_model::{Nanos, Timestamp};

use super::{TaskAction, TaskMachine};

impl TaskMachine {
    /// Forbids another run after an interruption: for batch work that allows neither a restart nor rescheduling.
    pub(crate) fn run_only_once(&mut self) {
        self.runs_once = true;
    }

    /// Starts the task again at once, regardless of its restart policy.
    pub(super) fn restart_after_reboot(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        self.handle = None;
        self.note(now, EventKind::FailedRestoring("The machine was rebooted".into()));
        actions.push(TaskAction::Destroy { run: self.run });
        if !self.runs_once {
            return self.schedule_restart(now, Nanos::ZERO, "", actions);
        }
        self.note(now, EventKind::NotRestarting("The job allows neither a restart nor rescheduling".into()));
        self.state.failed = true;
        self.die(now, actions);
    }
}
