//! Scaling a group of a job.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::evaluation::Trigger;
use orch_model::scaling::ScalingEvent;
use orch_model::{EvalId, Job, JobKey, StateIndex};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{MAX_GROUP_COUNT, Reply, index_conflict, requested_eval, resubmission, write_version};
use crate::row::Submitter;
use crate::rules::RULES_WITH_SERVING_VERSIONS;
use crate::tx::Tx;

/// Change the count of a group, which writes a new version of its job, or only record a scaling event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaleJob {
    pub key: JobKey,
    /// Name of the group.
    pub group: String,
    /// The new count; `None` to only record an event.
    #[serde(default)]
    pub count: Option<u32>,
    /// Reason for the event.
    #[serde(default)]
    pub message: String,
    /// Whether the event is an error. Not allowed together with a count.
    #[serde(default)]
    pub error: bool,
    /// Arbitrary data of the autoscaler.
    #[serde(default)]
    pub meta: BTreeMap<String, Value>,
    /// ID of the new evaluation, which is only created with a count.
    pub eval_id: EvalId,
    /// Reject the command unless the job was last written at this index.
    #[serde(default)]
    pub enforce_index: Option<StateIndex>,
    /// Needs [`RULES_WITH_SUBMITTERS`](crate::RULES_WITH_SUBMITTERS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<Submitter>,
}

impl ScaleJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        let Some(current) = tx.state.job(&self.key).cloned() else {
            return Reply::not_found("job not found");
        };
        if let Err(refusal) = self.check(tx, &current) {
            return refusal;
        }
        let previous_count = current.group(&self.group).map_or(0, |group| group.count);
        let job = match self.count {
            Some(count) if i64::from(count) != previous_count => self.write(tx, &current, count),
            Some(_) | None => current,
        };
        let event = ScalingEvent {
            time: tx.now,
            previous_count,
            count: self.count.map(i64::from),
            message: self.message.clone(),
            error: self.error,
            meta: self.meta.clone(),
            eval_id: self.count.map(|_| self.eval_id),
            create_index: tx.index,
        };
        record_event(tx, &self.key, &self.group, event);
        if self.count.is_some() {
            tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobScaling));
        }
        Reply::Job { eval_id: self.count.map(|_| self.eval_id), job_modify_index: job.job_modify_index }
    }

    fn check(&self, tx: &Tx<'_>, job: &Job) -> Result<(), Reply> {
        if let Some(message) = self.enforce_index.and_then(|wanted| index_conflict(wanted, Some(job))) {
            return Err(Reply::conflict(message));
        }
        let Some(group) = job.group(&self.group) else {
            return Err(Reply::invalid(format!(
                "task group {:?} specified for scaling does not exist in job",
                self.group
            )));
        };
        let Some(count) = self.count else { return Ok(()) };
        let wanted = i64::from(count);
        if self.error {
            return Err(Reply::invalid("scaling action should not contain count if error is true"));
        }
        if count > MAX_GROUP_COUNT {
            return Err(Reply::invalid(format!("group count {count} is more than {MAX_GROUP_COUNT}")));
        }
        if job.runs_on_every_node() && count > 1 {
            return Err(Reply::invalid("the count of a group of a system job is 0 or 1"));
        }
        if let Some(policy) = &group.scaling {
            if let Some(max) = policy.max.filter(|max| wanted > *max) {
                return Err(Reply::invalid(format!(
                    "group count was greater than scaling policy maximum: {wanted} > {max}"
                )));
            }
            if let Some(min) = policy.min.filter(|min| wanted < *min) {
                return Err(Reply::invalid(format!(
                    "group count was less than scaling policy minimum: {wanted} < {min}"
                )));
            }
        }
        if tx.state.active_deployment(&self.key).is_some() && tx.waiting_deployment(&self.key).is_none() {
            return Err(Reply::invalid("job scaling blocked due to active deployment"));
        }
        Ok(())
    }

    fn write(&self, tx: &mut Tx<'_>, current: &Job, count: u32) -> Arc<Job> {
        let scale = |job: &mut Job| {
            let scaled = job.task_groups.iter_mut().filter(|group| group.name == self.group);
            scaled.for_each(|group| group.count = i64::from(count));
        };
        tx.cancel_waiting_deployment(&self.key);
        // A new version would wait for its dependencies, and repeat a failed migration or the steps of a batch job.
        let has_progress = tx.state.job_row(&self.key).is_some_and(|row| !row.progress.is_empty());
        // It would also roll out again what has just failed, at the cost of the instances that work.
        let has_failed = tx.rules >= RULES_WITH_SERVING_VERSIONS && tx.state.failed_deployment(current).is_some();
        if has_progress || has_failed {
            tx.change_version(&current.version_key(), u64::from(count), scale);
            tx.invalidate_plans(&self.key);
            let scaled = tx.state.job(&self.key).cloned().expect("the job was changed above");
            // A group without instances claims no routes.
            tx.state.routes.put(&self.key, &scaled);
            return scaled;
        }
        let mut job = Job { version_tag: None, ..current.clone() };
        scale(&mut job);
        let submission = resubmission(tx, current, self.submitter.as_ref());
        write_version(tx, job, submission)
    }
}

pub(super) fn record_event(tx: &mut Tx<'_>, job: &JobKey, group: &str, event: ScalingEvent) {
    tx.update_row(job, |row, index| {
        let events = Arc::make_mut(&mut row.scaling).entry(group.to_owned()).or_default();
        events.insert(0, event);
        events.truncate(ScalingEvent::MAX_EVENTS);
        row.scaling_index = index;
        true
    });
}
