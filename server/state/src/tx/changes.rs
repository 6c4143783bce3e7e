//! The side effects of an entry, as data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::csi::VolumeKey;
use orch_model::node::ComputedClass;
use orch_model::{AllocId, Deployment, DeploymentId, Evaluation, JobKey, NodeId, StateIndex};

use crate::scope::Scopes;

/// What one or more entries changed.
///
/// Servers use it to wake blocking queries and to notify connected nodes. The leader also schedules evaluations by it.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Index of the newest entry.
    pub last_index: StateIndex,
    pub scopes: Scopes,
    /// Written evaluations.
    pub evals: Vec<Arc<Evaluation>>,
    /// Allocations to send to their node, because their desired state has changed or they were removed.
    pub allocs_to_send: Vec<(NodeId, AllocId)>,
    /// Written and removed nodes.
    pub nodes: BTreeSet<NodeId>,
    /// Nodes that have room for more than before, with their classes. Blocked evaluations wait for them.
    pub freed: BTreeMap<NodeId, ComputedClass>,
    /// Quotas that leave room for more than before. Blocked evaluations wait for them.
    pub freed_quotas: BTreeSet<String>,
    /// Jobs of which a child has ended. The next one may wait for their `max_running`.
    pub freed_parents: BTreeSet<JobKey>,
    /// Whether anything may have changed for the jobs in the queue, as after a restore or a step of the clock.
    pub wakes_queue: bool,
    /// CSI volumes whose record, users or attachments have changed. Blocked evaluations wait for them.
    pub csi_volumes: BTreeSet<VolumeKey>,
    /// Jobs that may ask for other room now, or whose children may: an allocation was collected, a rollout has advanced,
    /// a hold has ended.
    pub changed_needs: BTreeSet<JobKey>,
    /// Priorities of new allocations. A blocked evaluation could not preempt these allocations while they were only
    /// planned.
    pub placed_priorities: BTreeSet<i64>,
    /// Written deployments.
    pub deployments: Vec<Arc<Deployment>>,
    /// Deployments of which an allocation was placed, changed its health, or ended.
    pub deployment_allocs: BTreeSet<DeploymentId>,
    /// Index and digest of a checkpoint that was taken.
    pub checkpoint: Option<(StateIndex, u64)>,
    /// The checkpoint at which this server's state differs from the leader's. The server must stop using its state.
    pub diverged: Option<StateIndex>,
}

impl Changes {
    /// Adds the changes of a later entry.
    pub fn absorb(&mut self, later: Self) {
        let Self {
            last_index,
            scopes,
            evals,
            allocs_to_send,
            nodes,
            freed,
            freed_quotas,
            freed_parents,
            wakes_queue,
            csi_volumes,
            changed_needs,
            placed_priorities,
            deployments,
            deployment_allocs,
            checkpoint,
            diverged,
        } = later;
        self.last_index = self.last_index.max(last_index);
        self.scopes.append(scopes);
        self.evals.extend(evals);
        self.allocs_to_send.extend(allocs_to_send);
        self.nodes.extend(nodes);
        self.freed.extend(freed);
        self.freed_quotas.extend(freed_quotas);
        self.freed_parents.extend(freed_parents);
        self.wakes_queue |= wakes_queue;
        self.csi_volumes.extend(csi_volumes);
        self.changed_needs.extend(changed_needs);
        self.placed_priorities.extend(placed_priorities);
        self.deployments.extend(deployments);
        self.deployment_allocs.extend(deployment_allocs);
        self.checkpoint = checkpoint.or(self.checkpoint);
        self.diverged = self.diverged.or(diverged);
    }
}
