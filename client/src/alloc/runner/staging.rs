//! The time before an allocation begins: it downloads what its tasks need, and waits for its predecessor to end.
//!
//! No deadline of a deployment runs meanwhile. Nothing is stored, so an agent that restarts stages it again.

use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use orch_model::allocation::EventKind;
use tokio_util::sync::CancellationToken;

use super::AllocRunner;
use super::handle::StartGate;
use super::machine::{AllocInput, TaskInput};
use crate::alloc::hooks;
use crate::alloc::note::Note;

/// How the staging of an allocation has ended.
#[derive(Debug)]
pub(super) enum Staged {
    /// The allocation begins, or stops if that was requested.
    Done,
    /// A download has failed with this event.
    Failed(Note),
    /// The agent stops.
    Detached,
}

impl AllocRunner {
    pub(super) async fn stage(&mut self, detach: &CancellationToken) -> Staged {
        self.step_tasks(&TaskInput::Staging(true));
        let setups: Vec<_> = (0..self.queues.len()).map(|index| self.setup(index, 0)).collect();
        let mut downloads = Box::pin(try_join_all(setups.into_iter().map(hooks::task::prefetch)));
        let mut desired = self.desired.clone();
        let mut is_complete = false;
        let staged = loop {
            let (is_stopped, gate) = {
                let desired = desired.borrow_and_update();
                (desired.stop.is_some(), desired.start)
            };
            match gate {
                _ if is_stopped => break Staged::Done,
                StartGate::Open(previous) if is_complete => {
                    self.previous = previous;
                    break Staged::Done;
                }
                StartGate::Open(_) | StartGate::Closed => {}
            }
            self.report().await;
            tokio::select! {
                () = detach.cancelled() => return Staged::Detached,
                Ok(()) = desired.changed() => {}
                Some(command) = self.commands.recv() => self.execute(*command),
                Some((index, report)) = self.hook_reports.recv() => self.apply_report(index, report),
                result = &mut downloads, if !is_complete => match result {
                    Ok(_) => {
                        is_complete = true;
                        self.is_downloading.store(false, Ordering::Release);
                        let note = EventKind::TaskSetup("Ready to start when the previous allocation has ended".into());
                        if gate == StartGate::Closed {
                            self.step_tasks(&TaskInput::Note(note.into()));
                        }
                    }
                    Err(event) => break Staged::Failed(event),
                },
            }
        };
        self.step_tasks(&TaskInput::Staging(false));
        staged
    }

    pub(super) fn step_tasks(&mut self, input: &TaskInput) {
        (0..self.queues.len()).for_each(|index| self.step(AllocInput::Task(index, input.clone())));
    }
}
