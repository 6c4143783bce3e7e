//! The problems of jobs, nodes and servers that may need a person.

use orch_api::json::Time;
use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_api::why::{JobHealth, JobReasons, Reason};
use orch_model::deployment::{DeploymentReason, DeploymentStatus, GroupRollout};
use orch_model::node::NodeStatus;
use orch_model::region::Region;
use orch_model::units::Usage;
use orch_model::{Deployment, Job, Node, Timestamp};
use orch_state::State;

use crate::command::{command, status_command};
use crate::job_why::deployment::{pause_reason, promotion_reason};
use crate::wording::{count, verb};

/// Share of its CPU or memory, in percent, from which a node counts as full.
const FULL_PERCENT: u64 = 95;

/// How bad a problem is. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    NoLeader,
    /// Before the jobs, whose problems it often causes.
    LostNode,
    /// Tokens that were deleted in the authoritative region stay valid meanwhile.
    Replication,
    FailingJob,
    DegradedJob,
    WaitingJob,
    /// One that is paused, or whose canaries wait for their promotion.
    HeldDeployment,
    Drain,
    /// A CSI plugin whose job does not say whether a detach is a fence.
    UndeclaredFence,
    /// A node without allocations, such as one that was drained and then shut down.
    LostEmptyNode,
    FullNode,
}

/// The allocations of a node that the caller may read.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeLoad {
    pub reserved: Usage,
    /// Number of allocations that have not ended.
    pub live: usize,
    /// Number of allocations that were lost since the node's status last changed.
    pub lost: usize,
}

pub fn leader_problem() -> (Severity, ClusterProblem) {
    let problem = ClusterProblem {
        kind: ProblemSubject::Cluster,
        state: "no_leader".to_owned(),
        text: "This server knows no leader: it accepts no changes, and its state may be out of date".to_owned(),
        command: "orch server members".to_owned(),
        ..ClusterProblem::default()
    };
    (Severity::NoLeader, problem)
}

/// The problem of a region whose records cannot be replicated here.
pub fn replication_problem(region: &Region) -> Option<(Severity, ClusterProblem)> {
    let error = region.replication_error.as_ref()?;
    let problem = ClusterProblem {
        kind: ProblemSubject::Cluster,
        state: "failing".to_owned(),
        text: format!("The replication from region {:?} fails: {error}", region.description.name),
        command: "orch region list".to_owned(),
        ..ClusterProblem::default()
    };
    Some((Severity::Replication, problem))
}

/// The problem of a job, or else that of its deployment.
pub fn job_problem(state: &State, job: &Job, reasons: &JobReasons) -> Option<(Severity, ClusterProblem)> {
    let health = reasons.health?;
    let problem = |kind, reason: Reason| ClusterProblem {
        kind,
        namespace: job.namespace.to_string(),
        id: job.id.to_string(),
        name: job.name.clone(),
        state: health.to_string(),
        text: reason.text,
        command: reason.command,
        ..ClusterProblem::default()
    };
    let severity = match health {
        JobHealth::Failing => Severity::FailingJob,
        JobHealth::Degraded => Severity::DegradedJob,
        JobHealth::Waiting => Severity::WaitingJob,
        JobHealth::Deploying | JobHealth::Starting | JobHealth::Healthy => {
            let reason = match state.active_deployment(&job.key()) {
                Some(active) if active.status == DeploymentStatus::Paused => pause_reason(active),
                Some(active) if awaits_promotion(active) => promotion_reason(active),
                Some(_) | None => {
                    let reason = crate::volumes::csi::undeclared_fence(state, job)?;
                    return Some((Severity::UndeclaredFence, problem(ProblemSubject::Job, reason)));
                }
            };
            return Some((Severity::HeldDeployment, problem(ProblemSubject::Deployment, reason)));
        }
        JobHealth::Complete | JobHealth::ScaledToZero | JobHealth::Stopped => return None,
    };
    let mut problem = problem(ProblemSubject::Job, reasons.summary.clone());
    if problem.command.is_empty() {
        problem.command = command("job why", &job.namespace, &[job.id.as_str()]);
    }
    if let Some(cause) = &reasons.cause {
        (problem.allocation, problem.task) = (cause.allocation.clone(), cause.task.clone());
    }
    Some((severity, problem))
}

/// Whether all canaries are healthy, and only a user can promote them.
fn awaits_promotion(deployment: &Deployment) -> bool {
    let mut with_canaries = deployment.groups.values().filter(|group| group.is_due_for_promotion()).peekable();
    deployment.status == DeploymentStatus::Running
        && deployment.running_reason() == DeploymentReason::NeedsPromotion
        && with_canaries.peek().is_some()
        && with_canaries.all(GroupRollout::has_enough_healthy)
}

pub fn node_problem(node: &Node, load: NodeLoad) -> Option<(Severity, ClusterProblem)> {
    let (severity, state, text) = match (node.status, node.drain) {
        (NodeStatus::Down, _) => lost_node(node, "Down", "had", load.live + load.lost),
        (NodeStatus::Disconnected, _) => lost_node(node, "Disconnected", "has", load.live + load.lost),
        (NodeStatus::Ready | NodeStatus::Initializing, Some(drain)) => {
            let left = format!("{} {} left", count(load.live, "allocation"), verb(load.live, "is", "are"));
            let until = drain.force_at.map(|at| format!(", until {} at the latest", time(at))).unwrap_or_default();
            (Severity::Drain, "draining", format!("Draining since {}; {left}{until}", time(drain.started_at)))
        }
        (NodeStatus::Ready | NodeStatus::Initializing, None) => (Severity::FullNode, "full", shortage(node, load)?),
    };
    let problem = ClusterProblem {
        kind: ProblemSubject::Node,
        id: node.id.to_string(),
        name: node.described.name.clone(),
        state: state.to_owned(),
        text,
        command: status_command(node),
        ..ClusterProblem::default()
    };
    Some((severity, problem))
}

fn lost_node(node: &Node, status: &str, has: &str, allocs: usize) -> (Severity, &'static str, String) {
    let (severity, load) = match allocs {
        // Lost allocations may have been collected since, so it would be wrong to say that it had none.
        0 => (Severity::LostEmptyNode, "has no allocations".to_owned()),
        _ => (Severity::LostNode, format!("{has} {}", count(allocs, "allocation"))),
    };
    (severity, node.status.as_str(), format!("{status} since {}; it {load}", time(node.status_updated_at)))
}

/// The resource that a node has run out of, if it would take allocations otherwise.
fn shortage(node: &Node, load: NodeLoad) -> Option<String> {
    let capacity = node.capacity();
    let reserved = load.reserved;
    let is_full = |used: u64, all: u64| used > 0 && used.saturating_mul(100) >= all.saturating_mul(FULL_PERCENT);
    let max_allocs = node.described.max_allocs as usize;
    if !node.is_ready() {
        None
    } else if is_full(reserved.memory.0, capacity.memory.0) {
        Some(format!("{} of {} of memory are reserved", reserved.memory.0, capacity.memory))
    } else if is_full(reserved.cpu.0.into(), capacity.cpu.0.into()) {
        Some(format!("{} of {} of CPU are reserved", reserved.cpu.0, capacity.cpu))
    } else if max_allocs > 0 && load.live >= max_allocs {
        Some(format!("It has its maximum of {}", count(max_allocs, "allocation")))
    } else {
        None
    }
}

/// RFC 3339 in whole seconds.
fn time(at: Timestamp) -> String {
    Time(Timestamp(at.0 - at.0 % 1_000_000_000)).text().unwrap_or_else(|| "an unknown time".to_owned())
}
