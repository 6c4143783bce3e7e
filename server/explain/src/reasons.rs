//! The lines of an explanation, and their order.

use orch_api::why::{Reason, ReasonCode};
use orch_model::Timestamp;

/// How important a reason is. The lowest weight comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weight {
    /// A task or a check fails, or a task waits for data.
    Problem,
    /// A user must act, or the cluster must change.
    Stuck,
    /// The group waits for another group or job that is under way.
    Dependency,
    /// It changes by itself.
    Waiting,
    /// As it should be.
    Normal,
    /// The group has nothing left to do, so any other says more about the job.
    Done,
}

/// Reasons with their weights.
#[derive(Debug, Default)]
pub(crate) struct Reasons(Vec<(Weight, Reason)>);

impl Reasons {
    pub(crate) fn add(&mut self, weight: Weight, code: ReasonCode, text: String, until: Timestamp) {
        self.push(weight, Reason { code, text, until: until.into(), command: String::new(), remedy: None });
    }

    pub(crate) fn push(&mut self, weight: Weight, reason: Reason) {
        debug_assert_ne!(reason.code, ReasonCode::Unknown, "{}", reason.text);
        self.0.push((weight, reason));
    }

    /// The most important one first; those of equal weight in the order in which they were added.
    pub(crate) fn sorted(mut self) -> Vec<(Weight, Reason)> {
        self.0.sort_by_key(|(weight, _)| *weight);
        self.0
    }
}
