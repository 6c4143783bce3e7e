//! Work that waits for room: its order, what the first in line reserves, and the nodes that it avoids.

use serde::{Deserialize, Serialize};

use crate::evaluation::{EvalStatus, Evaluation, Trigger};
use crate::job::{Job, JobType};

mod node_failures;

pub use crate::evaluation::{Reservation, ReservedInstance};
pub use node_failures::{Avoidance, NodeFailures};

/// The importance of waiting work. A higher level gets room first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level {
    pub priority: i64,
    /// Within a priority, services come before batch work, so that no backlog delays their updates and replacements.
    pub is_service: bool,
}

impl Level {
    pub fn of(job: &Job) -> Self {
        Self { priority: job.priority, is_service: !job.is_batch() }
    }
}

impl Evaluation {
    /// Whether the queue processes it, in its turn: it waits for room, or it submits batch work.
    pub fn is_queued(&self) -> bool {
        match self.status {
            EvalStatus::Blocked => true,
            EvalStatus::Pending => {
                self.kind == JobType::Batch && [Trigger::JobRegister, Trigger::PeriodicJob].contains(&self.trigger)
            }
            EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => false,
        }
    }

    /// The room and the quota that a blocked evaluation has reserved.
    pub fn reservation(&self) -> Option<&Reservation> {
        if self.status != EvalStatus::Blocked {
            return None;
        }
        self.waits_for.as_ref()?.reservation.as_deref()
    }
}

/// The part of a namespace in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceQueue {
    /// Its claim to the cluster, relative to other namespaces that wait. 0 selects the default.
    pub weight: u32,
    /// The most batch jobs that may wait. 0 selects the default.
    pub max_waiting: u32,
}

impl NamespaceQueue {
    pub const MAX_WEIGHT: u32 = 10_000;
    pub const DEFAULT_MAX_WAITING: u32 = 100_000;

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn weight(self) -> u32 {
        self.weight.max(1)
    }

    pub const fn max_waiting(self) -> u32 {
        if self.max_waiting == 0 { Self::DEFAULT_MAX_WAITING } else { self.max_waiting }
    }
}
