//! Draining nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason};
use orch_model::evaluation::Trigger;
use orch_model::job::{JobType, TaskGroup};
use orch_model::node::{Drain, DrainDeadline, DrainRecord, DrainStatus, Eligibility};
use orch_model::seed::Seed;
use orch_model::{AllocId, Allocation, JobKey, Node, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::Reply;
use super::register_node::event;
use crate::rules::{RULES_WITH_FLEETS, RULES_WITH_OVERLAPPING_MOVES, RULES_WITH_SERVING_VERSIONS};
use crate::state::State;
use crate::tx::Tx;

/// Start or cancel the drain of a node.
///
/// A drain makes the node ineligible. The leader moves its allocations, see [`MigrateAllocs`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDrain {
    pub node_id: NodeId,
    /// The drain to start; `None` cancels the current one.
    pub drain: Option<DrainRequest>,
    /// Make the node eligible again. Only for cancelling.
    pub mark_eligible: bool,
    /// Free texts for [`DrainRecord::meta`].
    pub meta: BTreeMap<String, String>,
}

/// The settings of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRequest {
    pub deadline: DrainDeadline,
    pub ignore_system_jobs: bool,
}

impl SetDrain {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(old) = tx.state.node(&self.node_id).cloned() else {
            return Reply::not_found("node not found");
        };
        let mut node = (*old).clone();
        match self.drain {
            Some(request) => self.start(tx, &mut node, request),
            None => self.cancel(tx, &mut node),
        }
        if node != *old {
            tx.put_node(node);
        }
        Reply::Evals { eval_ids: Vec::new() }
    }

    fn start(&self, tx: &Tx<'_>, node: &mut Node, request: DrainRequest) {
        let started_at = node.drain.map_or(tx.now, |drain| drain.started_at);
        let DrainRequest { deadline, ignore_system_jobs } = request;
        node.drain = Some(Drain { started_at, deadline, force_at: deadline.from(tx.now), ignore_system_jobs });
        node.eligibility = Eligibility::Ineligible;
        let meta = self.meta.clone();
        node.last_drain = Some(DrainRecord { started_at, updated_at: tx.now, status: DrainStatus::Draining, meta });
        node.note(event(tx, "Drain", "Node drain strategy set"));
    }

    fn cancel(&self, tx: &mut Tx<'_>, node: &mut Node) {
        if node.drain.take().is_some() {
            if let Some(record) = &mut node.last_drain {
                record.status = DrainStatus::Canceled;
                record.updated_at = tx.now;
                record.meta.extend(self.meta.clone());
            }
            node.note(event(tx, "Drain", "Node drain canceled"));
            end_overlaps(tx, &node.id);
            keep_waiting_allocs(tx, &node.id);
        }
        if self.mark_eligible {
            node.eligibility = Eligibility::Eligible;
        }
    }
}

impl State {
    /// Whether an allocation that is marked for migration runs on until its replacement is ready.
    ///
    /// No user has chosen the moment at which a pool shrinks, so its drains must not cost a service an instance.
    pub fn moves_with_overlap(&self, alloc: &Allocation) -> bool {
        let shrinks_pool =
            |node: &Arc<Node>| node.drain.is_some() && node.last_drain.as_ref().is_some_and(DrainRecord::shrinks_pool);
        alloc.transition.migrate
            && self.rules() >= RULES_WITH_OVERLAPPING_MOVES
            && self.node(&alloc.node_id).is_some_and(shrinks_pool)
            && alloc.job.kind() == Some(JobType::Service)
            && alloc.task_group().is_some_and(TaskGroup::has_services)
            && !alloc.canary
            && alloc.can_run_beside_successor()
    }

    /// The later allocations of the same instance that should run, or have failed and wait to be rescheduled.
    pub fn replacements_of(&self, alloc: &Allocation) -> Vec<&Arc<Allocation>> {
        let replaces = |other: &&Arc<Allocation>| {
            let is_wanted =
                !other.desired.is_stop() && (!other.is_terminal() || other.client_status == ClientStatus::Failed);
            other.create_index > alloc.create_index && other.is_same_instance(alloc) && is_wanted && !other.canary
        };
        self.allocs_of_job(&alloc.job_key()).filter(replaces).collect()
    }
}

/// Leaves one allocation of each instance that [runs twice](State::moves_with_overlap): the replacement only if it is ready.
fn end_overlaps(tx: &mut Tx<'_>, node: &NodeId) {
    let stopped = |alloc: &Allocation, reason| Allocation {
        desired: DesiredStatus::Stop,
        stop_reason: Some(reason),
        ..alloc.clone()
    };
    let overlaps = |alloc: &&Arc<Allocation>| !alloc.is_terminal() && tx.state.moves_with_overlap(alloc);
    let leaving: Vec<_> = tx.state.allocs_of_node(node).filter(overlaps).cloned().collect();
    let mut jobs = BTreeMap::new();
    for alloc in leaving {
        let replacements: Vec<_> = tx.state.replacements_of(&alloc).into_iter().cloned().collect();
        if replacements.iter().any(|replacement| replacement.is_ready()) {
            tx.put_alloc_and_notify(stopped(&alloc, StopReason::Migrating));
        } else {
            for replacement in replacements {
                tx.put_alloc_and_notify(stopped(&replacement, StopReason::NotNeeded));
            }
            tx.put_alloc(Allocation { next: None, ..(*alloc).clone() });
        }
        tx.invalidate_plans(&alloc.job_key());
        // The job may have a newer version than the allocation that stays.
        jobs.insert(alloc.job_key(), Trigger::NodeDrain);
    }
    tx.add_evals(jobs, None, Seed::of(node.as_uuid(), tx.index.0).next_u64());
}

/// Keeps the allocations of a node that were marked for migration but have no replacement yet.
fn keep_waiting_allocs(tx: &mut Tx<'_>, node: &NodeId) {
    let waits = |alloc: &&Arc<Allocation>| alloc.transition.migrate && !alloc.is_terminal();
    let waiting: Vec<_> = tx.state.allocs_of_node(node).filter(waits).cloned().collect();
    for alloc in waiting {
        let mut alloc = (*alloc).clone();
        alloc.transition.migrate = false;
        let key = alloc.job_key();
        tx.put_alloc(alloc);
        tx.invalidate_plans(&key);
    }
}

/// Move allocations off nodes that are being drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrateAllocs {
    /// Allocations that stop once a replacement has been placed.
    pub migrate: Vec<AllocId>,
    /// Allocations that stop at once, because the deadline of the drain has passed or their replacement is ready.
    pub stop: Vec<AllocId>,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl MigrateAllocs {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut jobs: BTreeMap<JobKey, Trigger> = BTreeMap::new();
        let orders = self.migrate.iter().map(|id| (id, false)).chain(self.stop.iter().map(|id| (id, true)));
        for (id, stops) in orders {
            let ends_stand_in = |alloc: &Allocation| stops && alloc.may_stand_in() && tx.rules >= RULES_WITH_FLEETS;
            let found = tx.state.alloc(id).filter(|alloc| !alloc.is_terminal() || ends_stand_in(alloc));
            let Some(old) = found.cloned() else { continue };
            let is_draining = tx.state.node(&old.node_id).is_some_and(|node| node.drain.is_some());
            if !is_draining || (old.transition.migrate && !stops) {
                continue;
            }
            if old.may_stand_in() {
                tx.put_alloc_and_notify(Allocation { stop_reason: Some(StopReason::NodeTainted), ..(*old).clone() });
                // Its instance belongs to its successor. If that has failed, no drain moves it.
                if tx.rules >= RULES_WITH_SERVING_VERSIONS {
                    tx.invalidate_plans(&old.job_key());
                    jobs.insert(old.job_key(), Trigger::NodeDrain);
                }
                continue;
            }
            let mut alloc = (*old).clone();
            alloc.transition.migrate = true;
            if stops {
                alloc.desired = DesiredStatus::Stop;
                alloc.stop_reason = Some(StopReason::Migrating);
                tx.put_alloc_and_notify(alloc);
            } else {
                tx.put_alloc(alloc);
            }
            tx.invalidate_plans(&old.job_key());
            jobs.insert(old.job_key(), Trigger::NodeDrain);
        }
        Reply::Evals { eval_ids: tx.add_evals(jobs, None, self.seed) }
    }
}

/// Complete the drain of a node that has no allocations left to move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteDrain {
    pub node_id: NodeId,
    /// Identifies the drain: another drain may have started since.
    pub started_at: Timestamp,
}

impl CompleteDrain {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(old) = tx.state.node(&self.node_id).cloned() else {
            return Reply::not_found("node not found");
        };
        let Some(drain) = old.drain.filter(|drain| drain.started_at == self.started_at) else { return Reply::Done };
        let mut node = (*old).clone();
        node.drain = None;
        if let Some(record) = &mut node.last_drain {
            record.status = DrainStatus::Complete;
            record.updated_at = tx.now;
        }
        let mut event = event(tx, "Drain", "Node drain complete");
        if drain.force_at.is_some_and(|at| at <= tx.now) {
            event.details.insert("deadline_reached".into(), "true".into());
        }
        node.note(event);
        tx.put_node(node);
        Reply::Done
    }
}
