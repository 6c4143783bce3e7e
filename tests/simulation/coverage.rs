//! Counts the situations that the simulation reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobType;
use orch_model::plan::PlanResult;
use orch_state::commands::{
    AppStep, MoveStep, MoveVolumes, NotifierStep, ServiceAction, ServiceStep, VariableChange, WriteCause,
};
use orch_state::{Command, Reply, State};

/// Situations that every full simulation must reach: invariants that hold without them prove little.
const EXPECTED: &[&str] = &[
    "log entry",
    "submission",
    "question about data",
    "handover",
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
    "replacement by the serving version",
    "failing checks",
    "allocation on every node",
    "preempted allocation",
    "completed drain",
    "dispatched job",
    "launched job",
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
    "disk taken over",
    "disk migrated",
    "retry without a link",
    "mounted host volume",
    "moved host volume",
    "deleted host volume",
    "mounted CSI volume",
    "fenced node",
    "order from another region",
    "restore",
    "lock",
    "named readers",
    "intention",
    "standalone service",
    "selected allocation",
    "job of a commit",
    "healed job",
    "pruned job",
    "service of a commit",
    "pruned service",
    "delivered message",
    "failed delivery",
    "host name handed over",
    "reused mesh address",
    "full disk",
    "restart without a quorum",
    "step of the clock",
];

/// How often a simulation reached each of the expected situations.
#[derive(Debug, Default)]
pub(crate) struct Coverage(BTreeMap<&'static str, usize>);

impl Coverage {
    pub(crate) fn add(&mut self, situation: &'static str, times: usize) {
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
        let draining = |state: &State| state.nodes().filter(|node| node.drain.is_some()).count();
        self.add("completed drain", draining(before).saturating_sub(draining(after)));
        self.record_deployments(before, after);
        let is_outdated = |alloc: &&Arc<Allocation>| {
            after
                .job(&alloc.job_key())
                .is_some_and(|job| job.create_index == alloc.job.create_index && job.version > alloc.job.version)
        };
        let new = after.allocs().filter(|alloc| alloc.create_index == after.last_index());
        self.add("replacement by an older version", new.filter(is_outdated).count());
    }

    /// Counts the records of a state.
    pub(crate) fn sample(&mut self, state: &State) {
        let mut allocs = |situation, matches: fn(&Allocation) -> bool| {
            let count = state.allocs().filter(|alloc| matches(alloc)).count();
            self.add(situation, count);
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
            let count = state.evals().filter(|eval| eval.status == status).count();
            self.add(situation, count);
        };
        evals("blocked evaluation", EvalStatus::Blocked);
        evals("canceled evaluation", EvalStatus::Canceled);
        evals("failed evaluation", EvalStatus::Failed);
        let mut jobs = |situation, part: &str| {
            let count = state.jobs().filter(|row| row.job.id.as_str().contains(part)).count();
            self.add(situation, count);
        };
        jobs("dispatched job", "/dispatch-");
        jobs("launched job", "/periodic-");
    }

    pub(crate) fn record_command(&mut self, command: &Command, reply: &Reply) {
        let situation = match command {
            _ if matches!(reply, Reply::Rejected(_)) => return,
            Command::Autoscale(change) if change.from == 0 => "wake",
            Command::Autoscale(change) if change.to == 0 => "sleep",
            Command::Autoscale(change) if change.to > change.from => "scale-out",
            Command::Autoscale(_) => "scale-in",
            Command::MoveVolumes(MoveVolumes::Advance { step: MoveStep::Switch { .. }, .. }) => "moved host volume",
            Command::RestoreState(_) => "restore",
            Command::ChangeVariable(it) => match it.change {
                VariableChange::Lock { .. } => "lock",
                VariableChange::Put { readers: Some(_), .. } => "named readers",
                _ => return,
            },
            Command::ChangeIntentions(_) => "intention",
            Command::ChangeService(_) => "standalone service",
            Command::RetryJob(_) => "retry",
            Command::AdvanceNotifier(it) if matches!(it.step, NotifierStep::Delivered(_)) => "delivered message",
            Command::AdvanceNotifier(it) if matches!(it.step, NotifierStep::Failed(_)) => "failed delivery",
            Command::SubmitApp(_) => "submission",
            Command::AdvanceApp(it) => match it.step {
                AppStep::Write { cause: WriteCause::Commit, .. } => "job of a commit",
                AppStep::Write { cause: WriteCause::Heal, .. } => "healed job",
                AppStep::Write { cause: WriteCause::Prune, .. } => "pruned job",
                AppStep::Yield { .. } => "handover",
                AppStep::Service(ServiceStep { action: ServiceAction::Write, .. }) => "service of a commit",
                AppStep::Service(ServiceStep { action: ServiceAction::Prune, .. }) => "pruned service",
                _ => return,
            },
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

    pub(crate) fn assert_complete(&self) {
        let reached: BTreeSet<_> = self.0.iter().filter(|(_, times)| **times > 0).map(|(name, _)| *name).collect();
        let expected = EXPECTED.iter().copied().collect();
        let odd: Vec<_> = reached.symmetric_difference(&expected).collect();
        assert!(odd.is_empty(), "no seed has reached these, or they are not listed: {odd:?}");
    }
}
