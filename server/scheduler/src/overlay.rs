//! Placements in flight: planned by workers, but not committed yet.

use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::allocation::AllocDevice;
use orch_model::plan::Plan;
use orch_model::units::Usage;
use orch_model::{AllocId, JobKey, NodeId, StateIndex, ids::PlanId};
use orch_state::State;
use smallvec::SmallVec;

/// Key of a plan in the overlay, minted by the worker that adds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease(pub u64);

/// Placements of plans that are being committed, so that workers do not all choose the same node.
///
/// A worker adds its plan before submitting it, and removes it when the reply arrives or the lease expires. Cloning is
/// O(1): workers share one overlay behind a lock and schedule with a clone. A wrong overlay causes refused or delayed
/// placements, never an over-committed node.
///
/// Stops are left out, because a stopping allocation holds its resources until its client reports the end. So are host
/// volumes, for which few allocations contend.
#[derive(Debug, Clone, Default)]
pub struct Overlay {
    in_flight: OrdMap<Lease, Arc<InFlightPlan>>,
}

/// The placements of one plan.
#[derive(Debug)]
struct InFlightPlan {
    plan: PlanId,
    job: JobKey,
    placed_index: StateIndex,
    placements: Vec<InFlightPlacement>,
}

#[derive(Debug)]
pub(crate) struct InFlightPlacement {
    pub(crate) node: NodeId,
    usage: Usage,
    /// The allocations whose resources it takes over if they are on its node.
    replaced: SmallVec<[AllocId; 1]>,
    pub(crate) ports: SmallVec<[(IpAddr, u16); 1]>,
    pub(crate) cores: SmallVec<[u16; 4]>,
    pub(crate) devices: Arc<[AllocDevice]>,
}

impl Overlay {
    /// Adds the placements of `plan` under `lease`, in place of an earlier plan of that lease.
    pub fn add(&mut self, lease: Lease, plan: &Plan) {
        if plan.placements.is_empty() {
            self.remove(lease);
            return;
        }
        let placements = plan
            .placements
            .iter()
            .map(|placement| InFlightPlacement {
                node: placement.node_id,
                usage: placement.usage,
                replaced: placement.previous.iter().chain(&placement.preempts).copied().collect(),
                ports: placement.ports.iter().map(|port| (port.address, port.value)).collect(),
                cores: placement.cores.clone(),
                devices: Arc::clone(&placement.devices),
            })
            .collect();
        self.in_flight.insert(
            lease,
            Arc::new(InFlightPlan {
                plan: plan.id,
                job: plan.job.job.clone(),
                placed_index: plan.placed_index,
                placements,
            }),
        );
    }

    /// Removes the plan of `lease`, if there is one.
    pub fn remove(&mut self, lease: Lease) {
        self.in_flight.remove(&lease);
    }

    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Number of plans in flight.
    pub fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// The placements of plans that `state` does not contain yet.
    pub(crate) fn pending<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a InFlightPlacement> {
        self.in_flight
            .values()
            .filter(|in_flight| !in_flight.is_decided(state))
            .flat_map(|in_flight| &in_flight.placements)
    }
}

impl InFlightPlacement {
    /// Its usage minus the usage of the allocations that it replaces. Counting both would block another job, and no
    /// later change would unblock it.
    pub(crate) fn added_usage(&self, state: &State) -> Usage {
        let replaced = self.replaced.iter().filter_map(|id| state.alloc(id));
        let held = replaced.filter(|old| old.node_id == self.node && old.holds_resources());
        held.fold(self.usage, |usage, old| usage.saturating_sub(old.usage))
    }
}

impl InFlightPlan {
    /// Whether the plan is committed, or stale and so never will be.
    fn is_decided(&self, state: &State) -> bool {
        let Some(row) = state.job_row(&self.job) else { return false };
        row.placed_index > self.placed_index || row.last_plan.as_ref().is_some_and(|(id, _)| *id == self.plan)
    }
}
