//! Questions about the phase of a task.

use orch_model::allocation::EventKind;

use super::{AfterExit, TaskMachine, TaskPhase};

impl TaskMachine {
    /// The number of the current run, if the task is running.
    pub(crate) fn running(&self) -> Option<u32> {
        matches!(self.phase, TaskPhase::Running | TaskPhase::Delaying { .. }).then_some(self.run)
    }

    /// Whether the task runs, or has yet to exit after its kill signal.
    pub(crate) fn is_alive(&self) -> bool {
        self.running().is_some() || matches!(&self.phase, TaskPhase::Stopping(progress) if !progress.exited)
    }

    /// The number of the latest run, of which the driver may still hold resources.
    pub(crate) fn run(&self) -> u32 {
        self.run
    }

    /// Whether the task has not been recovered yet after a restart of the agent, so that it is unknown whether it runs.
    pub(crate) fn is_recovering(&self) -> bool {
        matches!(self.phase, TaskPhase::Restoring { .. }) || self.phase == TaskPhase::Waiting && self.handle.is_some()
    }

    /// Whether the task [is being recovered](Self::is_recovering), and neither a reboot nor a kill has come before.
    pub(crate) fn may_have_survived(&self) -> bool {
        let mut of_run = self.state.events.iter().rev().take_while(|event| event.kind != EventKind::Started);
        self.is_recovering() && !self.rebooted && !of_run.any(|event| matches!(event.kind, EventKind::Killing { .. }))
    }

    /// Whether the task was killed while it is being prepared or started.
    pub(crate) fn is_cancelled(&self) -> bool {
        matches!(self.phase, TaskPhase::Preparing | TaskPhase::Starting) && self.after_exit == AfterExit::Dead
    }

    /// Whether the task is being stopped to start again, although it is well.
    pub(crate) fn is_restarting(&self) -> bool {
        matches!(self.phase, TaskPhase::Stopping(_)) && self.after_exit == AfterExit::Restart
    }

    /// Whether the task has ended and will not be restarted.
    pub(crate) fn is_dead(&self) -> bool {
        self.phase == TaskPhase::Dead
    }

    /// Whether the task has failed, and waits for the delay of its restart policy.
    pub(crate) fn is_backing_off(&self) -> bool {
        matches!(self.phase, TaskPhase::Backoff { .. })
    }
}
