//! Reports of hooks to the runner of their allocation.

use orch_model::allocation::{Diagnosis, EventKind};
use tokio::sync::{mpsc, oneshot};

use super::effects::{Changed, Effects};
use crate::alloc::note::Note;
use crate::alloc::runner::{HoldRequest, TaskRequestError};

/// A report about a task, from a hook or from the template rendering that it started.
#[derive(Debug)]
pub(crate) enum TaskReport {
    /// An event for the task's state.
    Event(Note),
    /// A fault of the running task has begun, goes on, or is mended.
    Fault { fault: Box<Diagnosis>, lasts: bool },
    /// Files of the task have changed: their `change_mode` applies.
    Changed(Changed, Effects),
    /// A template can no longer be rendered. The task fails with this event.
    TemplateFailed(EventKind),
    /// Whether its templates still get services of other namespaces, as they did under an older agent.
    GuessesNamespaces(bool),
    /// The task is a CSI plugin that has not been healthy for too long. It is restarted, which counts as a failure.
    Unhealthy(String),
    /// A mount of one of its CSI volumes has died. It is restarted with a new one.
    MountLost,
    /// The task holds off restarts and updates, or with `None` ends that.
    Hold(Option<HoldRequest>, oneshot::Sender<Result<(), TaskRequestError>>),
}

/// Sends the reports of one task.
#[derive(Debug, Clone)]
pub(crate) struct TaskReporter {
    sender: mpsc::Sender<(usize, TaskReport)>,
    /// The task's position in the group.
    index: usize,
}

impl TaskReporter {
    pub(crate) fn new(sender: mpsc::Sender<(usize, TaskReport)>, index: usize) -> Self {
        Self { sender, index }
    }

    /// Adds an event to the task's state. It is dropped if the runner is overloaded.
    pub(crate) fn event(&self, note: impl Into<Note>) {
        let _full_or_ended = self.sender.try_send((self.index, TaskReport::Event(note.into())));
    }

    /// Says what the setup of the task waits for.
    pub(crate) fn wait(&self, awaited: Diagnosis) {
        self.event(Note::wait(awaited));
    }

    /// Reports the outcome of something that a running task needs again and again. `error` makes `fault` last.
    pub(crate) async fn outcome(&self, fault: Diagnosis, error: Option<String>) {
        let lasts = error.is_some();
        self.send(TaskReport::Fault { fault: Box::new(fault.because(error.unwrap_or_default())), lasts }).await;
    }

    /// Sends a report, waiting while the queue is full.
    pub(super) async fn send(&self, report: TaskReport) {
        let _runner_ended = self.sender.send((self.index, report)).await;
    }
}
