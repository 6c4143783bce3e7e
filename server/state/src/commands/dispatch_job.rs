//! Dispatching parameterized jobs.

use std::collections::BTreeMap;

use orch_model::evaluation::Trigger;
use orch_model::job::ParameterizedJobConfig;
use orch_model::{EvalId, Job, JobId, JobKey};
use serde::{Deserialize, Serialize};

use super::{Reply, child_of, requested_eval, write_version};
use crate::tx::Tx;

/// Create a child of a parameterized job, and run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DispatchJob {
    /// The parameterized job.
    pub job: JobKey,
    /// ID of the child.
    pub child_id: JobId,
    /// Payload in base64; may be empty.
    pub payload: String,
    pub meta: BTreeMap<String, String>,
    /// If the job has a child with the same token, that is returned instead of a new one. Ignored if it is empty.
    pub idempotency_token: String,
    /// Priority of the child; default: the job's.
    pub priority: Option<i64>,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
}

impl DispatchJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let child_key = JobKey::new(&self.job.namespace, &self.child_id);
        if let Some(child) = tx.state.job(&child_key) {
            return dispatched(child, tx.state.eval(&self.eval_id).map(|eval| eval.id));
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        let Some(parent) = tx.state.job(&self.job).cloned() else {
            return Reply::not_found("parameterized job not found");
        };
        let Some(config) = parent.parameterized_job.as_ref().filter(|_| parent.is_parameterized()) else {
            return Reply::invalid(format!("Specified job {:?} is not a parameterized job", parent.id.as_str()));
        };
        if parent.is_stopped() {
            return Reply::invalid(format!("Specified job {:?} is stopped", parent.id.as_str()));
        }
        if let Some(message) = self.parameter_error(config) {
            return Reply::invalid(message);
        }
        // Even a child that has ended counts, or a repeated request would run a short job twice.
        if let Some(child) = tx.state.child_with_token(&self.job, &self.idempotency_token) {
            return dispatched(child, None);
        }
        let child = write_version(tx, self.child_of(&parent), None);
        if child.is_periodic() {
            return dispatched(&child, None);
        }
        tx.put_eval(requested_eval(self.eval_id, &child, None, Trigger::JobRegister));
        dispatched(&child, Some(self.eval_id))
    }

    /// An error message if payload and metadata are not what the job asks for.
    fn parameter_error(&self, config: &ParameterizedJobConfig) -> Option<String> {
        match (config.payload.as_str(), self.payload.is_empty()) {
            ("required", true) => return Some("Payload is not provided but required by parameterized job".into()),
            ("forbidden", false) => return Some("Payload provided but forbidden by parameterized job".into()),
            _ => {}
        }
        let is_known = |key: &&String| config.meta_required.contains(key) || config.meta_optional.contains(key);
        let unknown: Vec<_> = self.meta.keys().filter(|key| !is_known(key)).map(String::as_str).collect();
        if !unknown.is_empty() {
            return Some(format!("Dispatch request included unpermitted metadata keys: {}", unknown.join(", ")));
        }
        let missing = config.meta_required.iter().filter(|key| !self.meta.contains_key(*key));
        let missing: Vec<_> = missing.map(String::as_str).collect();
        (!missing.is_empty()).then(|| format!("Dispatch did not provide required meta keys: {}", missing.join(", ")))
    }

    fn child_of(&self, parent: &Job) -> Job {
        let mut child = child_of(parent, self.child_id.clone());
        child.dispatched = true;
        child.dispatch_idempotency_token.clone_from(&self.idempotency_token);
        child.payload = (!self.payload.is_empty()).then(|| self.payload.clone());
        child.meta.extend(self.meta.clone());
        child.priority = self.priority.unwrap_or(parent.priority);
        child
    }
}

fn dispatched(child: &Job, eval_id: Option<EvalId>) -> Reply {
    Reply::Dispatched { job_id: child.id.clone(), eval_id, job_create_index: child.create_index }
}
