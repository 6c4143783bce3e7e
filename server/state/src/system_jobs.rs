//! Evaluations of `system` and `sysbatch` jobs for nodes that begin to take work.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::job::JobType;
use orch_model::seed::Seed;
use orch_model::{Allocation, Evaluation, Job, JobKey, JobVersionKey, Node};

use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

/// Creates evaluations for the `system` and `sysbatch` jobs that may be missing on a node which now takes work.
///
/// A `sysbatch` job runs only on nodes that were eligible when it was submitted, so it may lack the node only if it was
/// interrupted there, or has not run at all.
pub(crate) fn evaluate_system_jobs(tx: &mut Tx<'_>, node: &Node) {
    let in_pool = |job: &Job| matches!(job.node_pool.as_str(), "" | "all") || job.node_pool == node.described.node_pool;
    let is_interrupted = |alloc: &&Arc<Allocation>| {
        // A plan from before the node's return may be about to stop the allocation.
        let is_at_risk = tx.rules >= crate::RULES_WITH_SUCCESSION && !alloc.is_client_terminal();
        is_at_risk || alloc.desired.is_stop() || alloc.client_status == ClientStatus::Lost
    };
    let interrupted: BTreeSet<JobVersionKey> =
        tx.state.allocs_of_node(&node.id).filter(is_interrupted).map(|alloc| alloc.job.version_key()).collect();
    let has_run = |job: &Job| {
        let is_purged = |own: &Job| own.create_index != job.create_index && tx.rules >= crate::RULES_WITH_SUCCESSION;
        tx.state.allocs_of_job(&job.key()).any(|alloc| alloc.job.version == job.version && !is_purged(&alloc.job))
    };
    let may_lack =
        |job: &Job| job.kind() == Some(JobType::System) || interrupted.contains(&job.version_key()) || !has_run(job);
    let is_wanted =
        |key: &&JobKey| tx.state.job(key).is_some_and(|job| in_pool(job) && may_lack(job)) && !is_queued(tx.state, key);
    let jobs = tx.state.system_jobs.iter().filter(is_wanted);
    let jobs: Vec<_> = jobs.map(|key| (key.clone(), Trigger::NodeUpdate)).collect();
    let seed = Seed::of(node.id.as_uuid(), tx.index.0).next_u64();
    tx.add_evals(jobs, Some(node.id), seed);
}

/// Whether a job has two pending evaluations: at most one of them is being processed, and may miss a new node.
fn is_queued(state: &State, key: &JobKey) -> bool {
    let pending = |eval: &&Arc<Evaluation>| eval.status == EvalStatus::Pending && eval.wait_until.is_none();
    state.live_evals_of_job(key).filter(pending).nth(1).is_some()
}

/// Makes up for evaluations of system jobs that the leader has `canceled`. While those evaluations were pending, they
/// stood for new nodes too. So a node may have become ready without an evaluation of its own.
pub(crate) fn evaluate_missed_nodes<'a>(tx: &mut Tx<'_>, canceled: impl Iterator<Item = &'a Evaluation>) {
    let nodes_changed = tx.state.table_index(Table::Nodes);
    let keys = canceled.filter(|eval| eval.create_index < nodes_changed).map(Evaluation::job_key);
    let unqueued = keys.filter(|key| tx.state.system_jobs.contains(key) && !is_queued(tx.state, key));
    let jobs: Vec<_> = unqueued.map(|key| (key, Trigger::NodeUpdate)).collect();
    tx.add_evals(jobs, None, Seed::of(uuid::Uuid::nil(), tx.index.0).next_u64());
}
