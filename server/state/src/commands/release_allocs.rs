//! Allocations that finish their open requests after the autoscaler has stopped them.

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::job::TaskGroup;
use orch_model::scaling::ScalingEvent;
use orch_model::{AllocId, Allocation};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::JobRow;
use crate::rules::RULES_WITH_FINISHED_REQUESTS;
use crate::tx::Tx;

/// Release allocations that were finishing their requests, so that their tasks stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseAllocs {
    pub allocs: Vec<AllocId>,
}

impl ReleaseAllocs {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        for id in &self.allocs {
            let Some(old) = tx.state.alloc(id).filter(|alloc| alloc.transition.finishes_requests) else { continue };
            let mut alloc = (**old).clone();
            alloc.transition.finishes_requests = false;
            tx.put_alloc_and_notify(alloc);
        }
        Reply::Done
    }
}

impl JobRow {
    /// The last change of a group, if the autoscaler has made it: no user has scaled, updated or stopped the job since.
    pub fn last_autoscaling(&self, group: &str) -> Option<&ScalingEvent> {
        let event = self.scaling.get(group)?.iter().find(|event| event.count.is_some())?;
        let is_last = !self.job.stop && event.create_index > self.job.job_modify_index;
        (is_last && event.meta.contains_key(ScalingEvent::CAUSE)).then_some(event)
    }

    /// Whether the last change of a group is a decrease by the autoscaler, at which requests may have been open.
    pub fn was_scaled_in(&self, group: &str) -> bool {
        self.last_autoscaling(group).is_some_and(|event| {
            event.count < Some(event.previous_count)
                && event.meta.get(ScalingEvent::CAUSE).is_some_and(|cause| cause != ScalingEvent::IDLE)
        })
    }
}

/// Whether an allocation that a plan stops finishes its requests first.
pub(super) fn finishes_requests(tx: &Tx<'_>, alloc: &Allocation) -> bool {
    tx.rules >= RULES_WITH_FINISHED_REQUESTS
        && alloc.stop_reason == Some(StopReason::NotNeeded)
        && alloc.client_status == ClientStatus::Running
        && alloc.task_group().is_some_and(TaskGroup::has_services)
        && tx.state.job_row(&alloc.job_key()).is_some_and(|row| row.was_scaled_in(alloc.group_name()))
}
