//! Garbage collection of records that have ended.

use orch_model::{AllocId, DeploymentId, EvalId, JobKey, NodeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tables::Garbage;
use crate::tx::Tx;

/// Remove records that have ended. The leader selects them, but each is checked again when the command is applied.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reap {
    /// Evaluations without remaining allocations.
    pub evals: Vec<EvalId>,
    /// Allocations that have ended on their nodes.
    pub allocs: Vec<AllocId>,
    /// Dead jobs.
    pub jobs: Vec<JobKey>,
    /// Nodes that are down and have no running allocations.
    pub nodes: Vec<NodeId>,
    /// Deployments that have ended, without live allocations.
    pub deployments: Vec<DeploymentId>,
}

impl Reap {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        // The leader chose these records from an older state, so each is checked again before it is removed.
        for id in &self.allocs {
            let may_go = tx.state.alloc(id).is_some_and(|alloc| {
                alloc.is_client_terminal() && (!tx.knows_deployments() || tx.state.may_remove(Garbage::Alloc(alloc)))
            });
            if may_go {
                tx.remove_alloc(id);
            }
        }
        for id in &self.evals {
            if tx.state.eval(id).is_some_and(|eval| tx.state.may_remove(Garbage::Eval(eval))) {
                tx.remove_eval(id);
            }
        }
        for key in &self.jobs {
            if tx.state.may_remove(Garbage::Job(key)) {
                let evals: Vec<_> = tx.state.evals_of_job(key).map(|eval| eval.id).collect();
                tx.collect_job(key);
                evals.iter().for_each(|id| tx.remove_eval(id));
            }
        }
        for id in &self.nodes {
            if tx.state.node(id).is_some_and(|node| tx.state.may_remove(Garbage::Node(node))) {
                tx.remove_node(id);
            }
        }
        for id in &self.deployments {
            if tx.state.deployment(id).is_some_and(|deployment| tx.state.may_remove(Garbage::Deployment(deployment))) {
                tx.remove_deployment(id);
            }
        }
        Reply::Done
    }
}
