//! Checks invariants of the state, a few rows at a time.
//!
//! `orch_state::invariants` checks the complete state at once, which would take too long on a running leader. This task
//! also detects evaluations and deployments that wait too long.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::units::Usage;
use orch_model::{AllocId, JobKey, Nanos, Node, NodeId, StateIndex};
use orch_state::{JobRow, State};
use tracing::error;
use uuid::Uuid;

use super::Task;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::metrics;

/// Approximate number of rows per step.
const ROWS: usize = 2_000;

/// Time until an evaluation or deployment that is due counts as stuck.
const OVERDUE: Nanos = Nanos::from_secs(3600);

/// The most violations that one leader logs.
const MAX_LOGGED: usize = 1_000;

/// Logs each violated invariant once.
#[derive(Default)]
pub(super) struct InspectState {
    inspection: Inspection,
    logged: BTreeSet<String>,
}

#[async_trait]
impl Task for InspectState {
    fn name(&self) -> &'static str {
        "inspect_state"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        Duration::from_secs(1)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        for violation in self.inspection.step(&context.store.snapshot()) {
            metrics::invariant_violated();
            // Every round finds the same violations again.
            if self.logged.len() < MAX_LOGGED && self.logged.insert(violation.clone()) {
                error!(breach = violation, "invariant of the state violated");
            }
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Inspection {
    next: InspectionCursor,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum InspectionCursor {
    Nodes(NodeId),
    Jobs(Option<JobKey>),
}

impl Default for InspectionCursor {
    fn default() -> Self {
        Self::Nodes(NodeId::from_uuid(Uuid::nil()))
    }
}

impl Inspection {
    /// Checks the next rows. Returns a description of each violation.
    fn step(&mut self, state: &State) -> Vec<String> {
        let mut violations = Vec::new();
        let mut visited = 0;
        self.next = match std::mem::take(&mut self.next) {
            InspectionCursor::Nodes(first) => nodes(state, first, &mut visited, &mut violations),
            InspectionCursor::Jobs(after) => jobs(state, after.as_ref(), &mut visited, &mut violations),
        };
        violations
    }
}

fn nodes(state: &State, first: NodeId, visited: &mut usize, violations: &mut Vec<String>) -> InspectionCursor {
    for node in state.nodes_between(first, NodeId::from_uuid(Uuid::max())) {
        if *visited >= ROWS {
            return InspectionCursor::Nodes(node.id);
        }
        *visited += 1;
        check_node(state, node, visited, violations);
    }
    InspectionCursor::Jobs(None)
}

fn jobs(state: &State, after: Option<&JobKey>, visited: &mut usize, violations: &mut Vec<String>) -> InspectionCursor {
    let mut last = None;
    for row in state.jobs() {
        let key = row.job.key();
        if after.is_some_and(|after| key <= *after) {
            continue;
        }
        if *visited >= ROWS {
            return InspectionCursor::Jobs(last);
        }
        *visited += 1;
        check_job(state, row, &key, visited, violations);
        last = Some(key);
    }
    InspectionCursor::default()
}

/// Checks that no plan over-committed the node, that ports are unique per address, and that the recorded usage is
/// correct.
///
/// Two kinds of over-commitment are legitimate: a node whose capacity was reduced, and an allocation whose successor on
/// the same node ended first.
fn check_node(state: &State, node: &Node, visited: &mut usize, violations: &mut Vec<String>) {
    let id = node.id;
    let mut used = Usage::default();
    let mut placed = Usage::default();
    let mut newest = StateIndex::default();
    let mut ports: BTreeMap<(IpAddr, u16), AllocId> = BTreeMap::new();
    for alloc in state.allocs_of_node(&id) {
        *visited += 1;
        if !alloc.holds_resources() {
            continue;
        }
        used = used.saturating_add(alloc.usage);
        let successor = alloc.next.and_then(|next| state.alloc(&next));
        if alloc.desired.is_stop() && successor.is_some_and(|next| next.is_client_terminal()) {
            continue;
        }
        placed = placed.saturating_add(alloc.usage);
        newest = newest.max(alloc.create_index);
        for port in alloc.ports.iter().filter(|port| !port.ignore_collision) {
            if let Some(other) = ports.insert((port.address, port.value), alloc.id) {
                violations.push(format!("port {} of node {id} is held by {other} and {}", port.value, alloc.id));
            }
        }
    }
    if newest > node.modify_index && !placed.fits_in(node.capacity()) {
        violations.push(format!("node {id} is over-committed: {placed:?} of {:?}", node.capacity()));
    }
    match state.usage().row(&id) {
        Some(row) if row.used == used => {}
        Some(row) => violations
            .push(format!("node {id} has a recorded usage of {:?}, but its allocations use {used:?}", row.used)),
        None => violations.push(format!("node {id} has no recorded usage")),
    }
}

/// Checks the counters of a job, that it has at most one active deployment, and that nothing of it is stuck.
fn check_job(state: &State, row: &JobRow, key: &JobKey, visited: &mut usize, violations: &mut Vec<String>) {
    let mut allocs = 0_usize;
    let mut evals = 0_usize;
    let mut active = 0_usize;
    for alloc in state.allocs_of_job(key) {
        *visited += 1;
        allocs += usize::from(!alloc.is_terminal());
    }
    for eval in state.evals_of_job(key) {
        *visited += 1;
        evals += usize::from(!eval.status.is_terminal());
        let due = eval.wait_until.max(eval.modify_time);
        let paused = state.meta().scheduler.pause_eval_broker;
        if eval.status == EvalStatus::Pending && !paused && state.now().since(due) > OVERDUE {
            violations.push(format!("evaluation {} of job {key} has been due for more than an hour", eval.id));
        }
    }
    for deployment in state.deployments_of_job(key).filter(|deployment| deployment.is_active()) {
        *visited += 1;
        active += 1;
        let by = deployment.progress_by().filter(|_| deployment.status == DeploymentStatus::Running);
        // Without a progress deadline, a deployment may take a day.
        let waits = deployment.groups.values().map(|group| group.progress_deadline).min().is_some_and(|by| by.0 > 0);
        if waits && by.is_some_and(|by| state.now().since(by) > OVERDUE) {
            violations.push(format!("deployment {} of job {key} should have ended an hour ago", deployment.id));
        }
    }
    if allocs != row.live_allocs as usize || evals != row.live_evals as usize {
        let recorded = row.live_allocs;
        let counted = row.live_evals;
        violations.push(format!(
            "job {key} counts {recorded} allocations and {counted} evaluations, but has {allocs} and {evals}"
        ));
    }
    if active > 1 {
        violations.push(format!("job {key} has {active} active deployments"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::{EvalId, Timestamp};
    use orch_state::commands::{PutEvals, RegisterJob};
    use orch_state::{Command, Entry, RULES, apply};

    #[test]
    fn an_evaluation_that_is_not_processed_is_reported() {
        let mut state = State::default();
        let job = RegisterJob::new(orch_model::testing::job("a", 1), EvalId::from_uuid(Uuid::from_u128(1)));
        let entry = |stamp, command| Entry::new(RULES, Timestamp(1).plus(Nanos::from_secs(stamp)), command);
        apply(&mut state, 1, &entry(0, Command::RegisterJob(Box::new(job))));
        let round = |state: &State| {
            let mut inspection = Inspection::default();
            [inspection.step(state), inspection.step(state)].concat()
        };
        assert_eq!(round(&state), Vec::<String>::new());
        apply(&mut state, 2, &entry(3601, Command::PutEvals(PutEvals { evals: Vec::new() })));
        let violations = round(&state);
        assert_eq!(violations.len(), 1);
        assert!(violations[0].contains("has been due for more than an hour"), "{violations:?}");
    }

    #[test]
    fn a_round_visits_all_rows_and_starts_again() {
        let state = State::default();
        let mut inspection = Inspection::default();
        assert!(inspection.step(&state).is_empty());
        assert_eq!(inspection.next, InspectionCursor::Jobs(None));
        assert!(inspection.step(&state).is_empty());
        assert_eq!(inspection.next, InspectionCursor::default());
    }
}
