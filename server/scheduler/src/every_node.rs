//! Eligible nodes of `system` and `sysbatch` jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::evaluation::Trigger;
use orch_model::job::{AskError, JobType, TaskGroup};
use orch_model::volume::VolumeAsk;
use orch_model::{Job, Node, NodeId};
use orch_state::fits::has_volume;
use orch_state::{NodeRow, State};

use crate::feasible::{ClassVerdict, NodeTable};
use crate::memo::{Feasibility, Memo};
use crate::reconcile::{Fitness, NodeTurn};

/// Fitness of every node for each group of a job, by the rows of the usage view.
pub(crate) struct NodeFitness {
    pub(crate) table: Arc<NodeTable>,
    pub(crate) groups: Vec<Vec<Fitness>>,
    /// For each group, the turn of each row in a staged rollout; empty for other groups.
    pub(crate) turns: Vec<Vec<NodeTurn>>,
}

impl NodeFitness {
    /// The fitness of all nodes for `job`; without groups unless its type runs on every node.
    pub(crate) fn of(state: &State, job: Option<&Job>, trigger: Trigger, memo: &mut Memo) -> Result<Self, AskError> {
        let mut nodes = Self { table: memo.table(state), groups: Vec::new(), turns: Vec::new() };
        let Some(job) = job.filter(|job| !job.is_stopped() && job.runs_on_every_node()) else { return Ok(nodes) };
        let newest = newest_allowed(state, job, trigger);
        for (group, position) in job.task_groups.iter().zip(0_u16..) {
            let feasibility = memo.feasibility(state, job, position)?;
            let volumes = state.volume_asks(&job.key(), group, 0);
            let rows = state.usage().chunks().iter().flat_map(|chunk| chunk.iter());
            let judge = |(row, class): (&NodeRow, &u32)| match &row.node {
                Some(node) if group.count > 0 => judge(row, node, *class, &feasibility, &volumes, newest(node)),
                Some(_) | None => Fitness::OutOfScope,
            };
            nodes.groups.push(rows.zip(&nodes.table.class_of).map(judge).collect());
            nodes.turns.push(turns(state, group)?);
        }
        Ok(nodes)
    }
}

fn turns(state: &State, group: &TaskGroup) -> Result<Vec<NodeTurn>, AskError> {
    let Some(update) = group.update.as_ref().filter(|update| update.is_staged()) else { return Ok(Vec::new()) };
    let asked = group.ask()?.usage;
    let turn = |row: &NodeRow| NodeTurn {
        stage: row.node.as_ref().map_or(0, |node| update.stage_of(&node.described)),
        has_room: row.used.saturating_add(asked).fits_in(row.capacity),
    };
    Ok(state.usage().chunks().iter().flat_map(|chunk| chunk.iter()).map(turn).collect())
}

/// Whether a node may get an instance, by the time at which it became eligible.
///
/// A `sysbatch` job runs on the nodes that are eligible when it is submitted, and again where it was interrupted. Later
/// evaluations, say after a failure, do not add others; only `job eval` and a new version do, and any evaluation while it has
/// not run anywhere.
fn newest_allowed(state: &State, job: &Job, trigger: Trigger) -> impl Fn(&Node) -> bool {
    let may_be_limited = job.kind() == Some(JobType::Sysbatch) && trigger != Trigger::JobRegister;
    let key = job.key();
    let allocs = state.allocs_of_job(&key).filter(|alloc| {
        may_be_limited && alloc.job.version == job.version && alloc.job.create_index == job.create_index
    });
    let known: BTreeSet<NodeId> = allocs.map(|alloc| alloc.node_id).collect();
    let submitted = job.job_modify_index;
    move |node| known.is_empty() || node.eligible_since <= submitted || known.contains(&node.id)
}

fn judge(
    row: &NodeRow,
    node: &Node,
    class: u32,
    feasibility: &Feasibility,
    volumes: &[VolumeAsk],
    is_early_enough: bool,
) -> Fitness {
    match feasibility.verdicts.get(class as usize) {
        None | Some(ClassVerdict::OtherPool | ClassVerdict::OtherDatacenter) => Fitness::OutOfScope,
        Some(ClassVerdict::Filtered(_)) => Fitness::Infeasible,
        Some(ClassVerdict::Feasible) => {
            let is_fit = feasibility.rules.unmet_constraint(node).is_none()
                && volumes.iter().all(|ask| has_volume(row, ask).is_ok());
            match (is_fit, row.ready && is_early_enough) {
                (false, _) => Fitness::Infeasible,
                (true, false) => Fitness::KeepOnly,
                (true, true) => Fitness::Eligible,
            }
        }
    }
}
