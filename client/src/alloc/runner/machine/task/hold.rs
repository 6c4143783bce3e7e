//! Holds: a task puts off the restarts that changed files and tokens ask for.

use orch_model::Timestamp;
use orch_model::allocation::{EventKind, TaskHold};

use super::{AfterExit, TaskAction, TaskMachine, TaskPhase};

impl TaskMachine {
    /// Whether the task runs, or is about to, and nothing has begun to stop it.
    pub(crate) fn may_hold(&self) -> bool {
        // A task may ask before its driver has reported its start.
        matches!(self.phase, TaskPhase::Starting | TaskPhase::Running | TaskPhase::Restoring { .. })
            && self.after_exit == AfterExit::ByPolicy
    }

    pub(super) fn set_hold(&mut self, now: Timestamp, hold: Option<Box<TaskHold>>, actions: &mut Vec<TaskAction>) {
        let message = match (&self.state.hold, &hold) {
            (None, None) => return,
            (Some(old), Some(new)) if old.reason == new.reason => None,
            (_, Some(new)) => Some(format!("Holding off restarts and updates: {}", new.reason)),
            (Some(old), None) if old.until <= now => Some("The hold has expired".to_owned()),
            (Some(_), None) => Some("The hold was released".to_owned()),
        };
        message.into_iter().for_each(|message| self.note(now, EventKind::TaskSetup(message.into())));
        self.state.hold = hold;
        actions.push(TaskAction::Save);
        if let Some(reason) = self.held_reload.take_if(|_| self.state.hold.is_none()) {
            self.reload(now, &reason, actions);
        }
    }

    pub(super) fn hold_deadline(&self) -> Option<Timestamp> {
        self.state.hold.as_ref().map(|hold| hold.until)
    }

    /// Ends the hold with the run that has set it. The next run reads the changed files anyway.
    pub(super) fn drop_hold(&mut self) {
        (self.state.hold, self.held_reload) = (None, None);
    }
}
