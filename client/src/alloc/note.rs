//! Task events on their way from a hook or a driver to the state of their task.

use orch_model::Timestamp;
use orch_model::allocation::{Diagnosis, EventKind, TaskEvent};

/// An event that has no time yet.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Note {
    pub(crate) kind: EventKind,
    pub(crate) diagnosis: Option<Box<Diagnosis>>,
}

impl Note {
    pub(crate) fn diagnosed(kind: EventKind, diagnosis: Diagnosis) -> Self {
        Self { kind, diagnosis: Some(Box::new(diagnosis)) }
    }

    /// A step of the setup that waits.
    pub(crate) fn wait(awaited: Diagnosis) -> Self {
        Self::diagnosed(EventKind::TaskSetup(format!("Waiting for {awaited}").into()), awaited)
    }

    pub(crate) fn at(self, time: Timestamp) -> TaskEvent {
        TaskEvent { time, kind: self.kind, diagnosis: self.diagnosis }
    }
}

impl From<EventKind> for Note {
    fn from(kind: EventKind) -> Self {
        Self { kind, diagnosis: None }
    }
}
