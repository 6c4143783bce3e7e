//! Evaluations as the API shows them.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::Evaluation as ModelEvaluation;
use orch_model::evaluation::EvalStatus;

use crate::allocation::AllocMetric;
use crate::job::PlanAnnotations;
use crate::json::Time;

/// An evaluation.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(omit_empty)]
pub struct Evaluation {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The job's namespace.
    pub namespace: String,
    /// Priority, from 1 to 100.
    pub priority: u64,
    /// Type of the scheduler, which is that of the job.
    pub r#type: String,
    /// Trigger of the evaluation, such as `job-register`.
    pub triggered_by: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Index of the job's specification.
    pub job_modify_index: u64,
    /// ID of the node that triggered it.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// ID of the deployment that triggered it, or that it has started.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// Status.
    #[json(keep_empty)]
    pub status: EvalStatus,
    /// Explanation of the status.
    pub status_description: String,
    /// Time before which it does not run.
    pub wait_until: Time,
    /// ID of the next evaluation.
    pub next_eval: String,
    /// ID of the previous evaluation.
    pub previous_eval: String,
    /// ID of the blocked evaluation for the allocations that could not be placed.
    pub blocked_eval: String,
    /// Related evaluations, if requested.
    pub related_evals: Vec<EvaluationStub>,
    /// Placement failures by group.
    #[json(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    /// The changes that it has planned.
    pub plan_annotations: Option<PlanAnnotations>,
    /// Eligibility by computed node class.
    pub class_eligibility: BTreeMap<String, bool>,
    /// Whether eligibility cannot be decided by node class.
    pub escaped_computed_class: bool,
    /// Name of the quota that it waits for.
    pub quota_limit_reached: String,
    /// Number of allocations that are not placed yet, by group.
    pub queued_allocations: BTreeMap<String, u64>,
    /// Index of the state that it was processed with.
    pub snapshot_index: u64,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// A related evaluation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EvaluationStub {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The job's namespace.
    pub namespace: String,
    /// Priority, from 1 to 100.
    pub priority: u64,
    /// Type of the scheduler, which is that of the job.
    pub r#type: String,
    /// Trigger of the evaluation, such as `job-register`.
    pub triggered_by: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// ID of the node that triggered it.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The deployment it belongs to.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// Status.
    pub status: EvalStatus,
    /// Explanation of the status.
    pub status_description: String,
    /// Time before which it does not run.
    pub wait_until: Time,
    /// ID of the next evaluation.
    pub next_eval: String,
    /// ID of the previous evaluation.
    pub previous_eval: String,
    /// ID of the blocked evaluation for the allocations that could not be placed.
    pub blocked_eval: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// Number of evaluations.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EvalCountResponse {
    /// The number.
    pub count: u64,
    /// Index of the response.
    pub index: u64,
    /// Time since the server last heard from the leader, in nanoseconds.
    pub last_contact: i64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Request to delete evaluations. It has either IDs or a filter.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EvalDeleteRequest {
    /// Their complete IDs.
    #[json(rename = "EvalIDs")]
    pub eval_ids: Vec<String>,
    /// An expression that selects evaluations of all namespaces.
    pub filter: String,
}

/// Evaluations were deleted.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EvalDeleteResponse {
    /// Their number.
    pub count: u64,
    /// Index of the write.
    pub index: u64,
}

fn text<T: ToString>(id: Option<T>) -> String {
    id.map(|id| id.to_string()).unwrap_or_default()
}

impl Evaluation {
    pub fn of(eval: &ModelEvaluation) -> Self {
        let ModelEvaluation {
            id,
            namespace,
            job_id,
            priority,
            kind,
            trigger,
            status,
            status_description,
            job_modify_index,
            node_id,
            deployment_id,
            wait_until,
            previous,
            next,
            blocked,
            outcome,
            waits_for,
            snapshot_index,
            create_index,
            modify_index,
            create_time,
            modify_time,
        } = eval;
        let outcome = outcome.as_deref();
        let waits_for = waits_for.as_deref();
        Self {
            id: id.to_string(),
            namespace: namespace.to_string(),
            priority: u64::from(*priority),
            r#type: kind.to_string(),
            triggered_by: trigger.to_string(),
            job_id: job_id.to_string(),
            job_modify_index: job_modify_index.0,
            node_id: text(*node_id),
            deployment_id: text(*deployment_id),
            status: *status,
            status_description: status_description.to_string(),
            wait_until: Time(*wait_until),
            next_eval: text(*next),
            previous_eval: text(*previous),
            blocked_eval: text(*blocked),
            related_evals: Vec::new(),
            failed_tg_allocs: outcome.map(|outcome| AllocMetric::by_group(&outcome.failed)).unwrap_or_default(),
            plan_annotations: outcome
                .filter(|outcome| !outcome.updates.is_empty())
                .map(|outcome| PlanAnnotations::of(&outcome.updates, Vec::new())),
            class_eligibility: waits_for
                .map(|waits| waits.classes.iter().map(|(class, able)| (class.to_string(), *able)).collect())
                .unwrap_or_default(),
            escaped_computed_class: waits_for.is_some_and(|waits| waits.escaped),
            quota_limit_reached: waits_for.map(|waits| waits.quota.clone()).unwrap_or_default(),
            queued_allocations: outcome
                .map(|outcome| outcome.queued.iter().map(|(group, count)| (group.clone(), u64::from(*count))).collect())
                .unwrap_or_default(),
            snapshot_index: snapshot_index.0,
            create_index: create_index.0,
            modify_index: modify_index.0,
            create_time: create_time.0,
            modify_time: modify_time.0,
        }
    }
}

impl EvaluationStub {
    /// The short form of `eval`.
    pub fn of(eval: &ModelEvaluation) -> Self {
        Self {
            id: eval.id.to_string(),
            namespace: eval.namespace.to_string(),
            priority: u64::from(eval.priority),
            r#type: eval.kind.to_string(),
            triggered_by: eval.trigger.to_string(),
            job_id: eval.job_id.to_string(),
            node_id: text(eval.node_id),
            deployment_id: text(eval.deployment_id),
            status: eval.status,
            status_description: eval.status_description.to_string(),
            wait_until: Time(eval.wait_until),
            next_eval: text(eval.next),
            previous_eval: text(eval.previous),
            blocked_eval: text(eval.blocked),
            create_index: eval.create_index.0,
            modify_index: eval.modify_index.0,
            create_time: eval.create_time.0,
            modify_time: eval.modify_time.0,
        }
    }
}
