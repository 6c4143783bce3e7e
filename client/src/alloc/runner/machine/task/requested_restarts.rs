//! Restarts that a user, a check or a changed file asks for.

use orch_model::allocation::{Diagnosis, EventCode, EventKind};
use orch_model::{Nanos, Timestamp};

use super::{AfterExit, TaskAction, TaskMachine, TaskPhase};
use crate::alloc::note::Note;

impl TaskMachine {
    pub(super) fn restart(&mut self, now: Timestamp, reason: &str, actions: &mut Vec<TaskAction>) {
        match &self.phase {
            TaskPhase::Running => {
                self.note(now, EventKind::RestartSignaled(reason.into()));
                self.after_exit = AfterExit::Restart;
                self.stop(actions);
            }
            TaskPhase::Backoff { .. } => {
                self.note(now, EventKind::RestartSignaled(reason.into()));
                self.prepare(actions);
                actions.push(TaskAction::Save);
            }
            TaskPhase::Waiting | TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Restoring { .. } => {}
            TaskPhase::Delaying { .. } | TaskPhase::Stopping(_) | TaskPhase::Dead => {}
        }
    }

    pub(super) fn restart_unhealthy(&mut self, now: Timestamp, reason: &str, actions: &mut Vec<TaskAction>) {
        if self.phase == TaskPhase::Running {
            let diagnosis = Diagnosis::new(EventCode::FailedCheck, reason);
            self.note(now, Note::diagnosed(EventKind::RestartSignaled(reason.into()), diagnosis));
            self.after_exit = AfterExit::Unhealthy;
            self.stop(actions);
        }
    }

    pub(super) fn reload(&mut self, now: Timestamp, reason: &str, actions: &mut Vec<TaskAction>) {
        match &self.phase {
            TaskPhase::Running => self.restart(now, reason, actions),
            TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Restoring { .. }
                if self.after_exit == AfterExit::ByPolicy =>
            {
                self.note(now, EventKind::RestartSignaled(reason.into()));
                self.after_exit = AfterExit::Restart;
            }
            TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Restoring { .. } => {}
            TaskPhase::Waiting
            | TaskPhase::Backoff { .. }
            | TaskPhase::Delaying { .. }
            | TaskPhase::Stopping(_)
            | TaskPhase::Dead => {}
        }
    }

    pub(super) fn restart_all(&mut self, now: Timestamp, reason: &str, actions: &mut Vec<TaskAction>) {
        if self.after_exit == AfterExit::Dead {
            return;
        }
        self.may_start = false;
        match &self.phase {
            TaskPhase::Running | TaskPhase::Backoff { .. } => self.restart(now, reason, actions),
            TaskPhase::Dead => {
                self.note(now, EventKind::RestartSignaled(reason.into()));
                self.state.failed = false;
                self.state.finished_at = Timestamp::NONE;
                self.schedule_restart(now, Nanos::ZERO, "", actions);
            }
            // The start cannot be taken back: restart the task once it runs.
            TaskPhase::Starting | TaskPhase::Restoring { .. } => {
                self.note(now, EventKind::RestartSignaled(reason.into()));
                self.after_exit = AfterExit::Restart;
            }
            TaskPhase::Waiting | TaskPhase::Preparing | TaskPhase::Delaying { .. } | TaskPhase::Stopping(_) => {}
        }
    }
}
