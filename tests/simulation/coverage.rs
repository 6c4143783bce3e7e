//! Counts the situations that the simulation reaches.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobType;
use orch_model::plan::PlanResult;
use orch_state::{Command, Reply, State};

use crate::workload::Workload;

/// Situations that every full simulation must reach: invariants that hold without them prove little.
const EXPECTED: [&str; 27] = [
    "log entry",
    "repeated log entry",
    "change of leader",
    "placement",
    "refused placement",
    "stale plan",
    "blocked evaluation",
    "canceled evaluation",
    "failed evaluation",
    "lost allocation",
    "unknown allocation",
    "allocation handed over",
    "unhealthy allocation",
    "allocation marked for rescheduling",
    "collected allocation",
    "successful deployment",
    "failed deployment",
    "automatic revert",
    "cancelled deployment",
    "paused deployment",
    "canary",
    "replacement by an older version",
    "allocation on every node",
    "preempted allocation",
    "completed drain",
    "dispatched job",
    "launched job",
];

/// The same for [`Workload::Steered`].
const EXPECTED_STEERED: [&str; 12] = [
    "scale-out",
    "scale-in",
    "sleep",
    "wake",
    "passed analysis",
    "failed analysis",
    "completed migration",
    "skipped group",
    "retry",
    "recommendation",
    "requested node",
    "released node",
];

/// How often a simulation reached each of the expected situations.
#[derive(Debug, Default)]
pub(crate) struct Coverage(BTreeMap<&'static str, usize>);

impl Coverage {
    pub(crate) fn add(&mut self, situation: &'static str, times: usize) {
        assert!(EXPECTED.contains(&situation) || EXPECTED_STEERED.contains(&situation), "{situation:?} is not listed");
        *self.0.entry(situation).or_default() += times;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(situation, times)| self.add(situation, *times));
    }

    /// Compares the states before and after a log entry.
    pub(crate) fn record(&mut self, before: &State, after: &State, reply: &Reply) {
        self.add("log entry", 1);
        if let Reply::Plans(results) = reply {
            for result in results {
                match result {
                    PlanResult::Committed { refused, .. } => self.add("refused placement", refused.len()),
                    PlanResult::Stale { .. } => self.add("stale plan", 1),
                }
            }
        }
        self.add("placement", after.alloc_count().saturating_sub(before.alloc_count()));
        self.add("collected allocation", before.alloc_count().saturating_sub(after.alloc_count()));
        let mut allocs = |situation, matches: fn(&Allocation) -> bool| {
            let count = |state: &State| state.allocs().filter(|alloc| matches(alloc)).count();
            self.add(situation, count(after).saturating_sub(count(before)));
        };
        allocs("lost allocation", |alloc| alloc.client_status == ClientStatus::Lost);
        allocs("unknown allocation", |alloc| alloc.client_status == ClientStatus::Unknown);
        allocs("allocation handed over", |alloc| alloc.handed_over);
        allocs("allocation on every node", |alloc| alloc.job.kind() == Some(JobType::System));
        allocs("preempted allocation", |alloc| alloc.preempted_by().is_some());
        allocs("canary", |alloc| alloc.canary);
        allocs("unhealthy allocation", Allocation::is_unhealthy);
        allocs("allocation marked for rescheduling", |alloc| alloc.transition.reschedule);
        let mut evals = |situation, status| {
            let count = |state: &State| state.evals().filter(|eval| eval.status == status).count();
            self.add(situation, count(after).saturating_sub(count(before)));
        };
        evals("blocked evaluation", EvalStatus::Blocked);
        evals("canceled evaluation", EvalStatus::Canceled);
        evals("failed evaluation", EvalStatus::Failed);
        let mut jobs = |situation, part: &str| {
            let count = |state: &State| state.jobs().filter(|row| row.job.id.as_str().contains(part)).count();
            self.add(situation, count(after).saturating_sub(count(before)));
        };
        jobs("dispatched job", "/dispatch-");
        jobs("launched job", "/periodic-");
        let draining = |state: &State| state.nodes().filter(|node| node.drain.is_some()).count();
        self.add("completed drain", draining(before).saturating_sub(draining(after)));
        self.record_deployments(before, after);
        let is_outdated = |alloc: &&Arc<Allocation>| {
            after
                .job(&alloc.job_key())
                .is_some_and(|job| job.create_index == alloc.job.create_index && job.version > alloc.job.version)
        };
        let new = after.allocs().filter(|alloc| before.alloc(&alloc.id).is_none());
        self.add("replacement by an older version", new.filter(is_outdated).count());
    }

    pub(crate) fn record_command(&mut self, command: &Command, reply: &Reply) {
        let situation = match command {
            _ if matches!(reply, Reply::Rejected(_)) => return,
            Command::Autoscale(change) if change.from == 0 => "wake",
            Command::Autoscale(change) if change.to == 0 => "sleep",
            Command::Autoscale(change) if change.to > change.from => "scale-out",
            Command::Autoscale(_) => "scale-in",
            Command::RetryJob(_) => "retry",
            _ => return,
        };
        self.add(situation, 1);
    }

    fn record_deployments(&mut self, before: &State, after: &State) {
        for deployment in after.deployments() {
            if before.deployment(&deployment.id).map(|before| before.status) == Some(deployment.status) {
                continue;
            }
            match deployment.status {
                DeploymentStatus::Running => {}
                DeploymentStatus::Paused => self.add("paused deployment", 1),
                DeploymentStatus::Successful => self.add("successful deployment", 1),
                DeploymentStatus::Failed => self.add("failed deployment", 1),
                DeploymentStatus::Cancelled => self.add("cancelled deployment", 1),
            }
            if deployment.description().contains(" - rolling back") {
                self.add("automatic revert", 1);
            }
        }
    }

    pub(crate) fn assert_complete(&self, workload: Workload) {
        let expected: &[&str] = match workload {
            Workload::Plain => &EXPECTED,
            Workload::Steered => &EXPECTED_STEERED,
        };
        for situation in expected {
            assert!(self.0.get(situation).is_some_and(|times| *times > 0), "no seed reached: {situation}");
        }
    }
}
