//! Registering jobs.

use std::sync::Arc;

use orch_model::admission::check_change;
use orch_model::diff::same_spec;
use orch_model::evaluation::Trigger;
use orch_model::{EvalId, Job};

use super::namespaces::namespace_or_pool_error;
use super::{Reply, count_error, index_conflict, requested_eval, write_version};
use crate::job_change::RegisterJob;
use crate::tx::Tx;

impl RegisterJob {
    /// A registration without conditions and options.
    pub const fn new(job: Job, eval_id: EvalId) -> Self {
        Self {
            job,
            eval_id,
            eval_priority: None,
            enforce_index: None,
            submission: None,
            preserve_counts: false,
            preserve_resources: false,
        }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        if let Some(message) = count_error(&self.job).filter(|_| tx.knows_deployments()) {
            return Reply::invalid(message);
        }
        if let Some(message) = namespace_or_pool_error(tx, &self.job) {
            return Reply::invalid(message);
        }
        if let Some(message) = tx.state.standalone_conflict(&self.job) {
            return Reply::invalid(message);
        }
        if let Some(message) = tx.state.dependency_cycle(&self.job) {
            return Reply::invalid(message);
        }
        let current = tx.state.job(&self.job.key()).cloned();
        if let Some(message) = self.enforce_index.and_then(|wanted| index_conflict(wanted, current.as_deref())) {
            return Reply::conflict(message);
        }
        let mut job = self.job.clone();
        if let Some(current) = &current {
            // The count of a paused policy is kept at admission, because older servers would not keep it here.
            job.keep_autoscaled_counts(current, |scaling| scaling.enabled && scaling.keep_count);
            job.preserve(current, self.preserve_counts, self.preserve_resources);
            let change = check_change(current, &job);
            if tx.checks_job_changes() && !change.is_accepted() {
                return Reply::conflict(change.to_string());
            }
        }
        tx.pin_variables(&mut job);
        // A repeated submission of a service whose migration has failed must not look like a success.
        let is_retry = !job.is_batch() && tx.state.job_row(&job.key()).is_some_and(|row| row.progress.has_skipped());
        let job = match current {
            Some(current) if same_spec(&current, &job) && !is_retry => current,
            Some(current) if !is_retry && only_rewords_volumes(tx, &current, &job) => self.reword(tx, &current, job),
            Some(_) | None => write_version(tx, job, self.submission.clone().map(Arc::new)),
        };
        // Periodic and parameterized jobs have nothing to schedule: only their children run.
        if job.is_template() {
            return Reply::Job { eval_id: None, job_modify_index: job.job_modify_index };
        }
        tx.put_eval(requested_eval(self.eval_id, &job, self.eval_priority, Trigger::JobRegister));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: job.job_modify_index }
    }

    /// Gives the current version the volumes of `job`. A new version would run a batch job again.
    fn reword(&self, tx: &mut Tx<'_>, current: &Job, job: Job) -> Arc<Job> {
        let version = current.version_key();
        tx.change_version(&version, tx.index.0, |stored| {
            for (group, sent) in stored.task_groups.iter_mut().zip(job.task_groups) {
                group.volumes = sent.volumes;
            }
        });
        if let Some(submission) = &self.submission {
            tx.put_submission(version, Arc::new(submission.clone()));
        }
        tx.state.job(&current.key()).cloned().expect("the job was changed above")
    }
}

/// Whether `job` differs from the `current` one at most in stating or omitting the default modes of host volumes.
fn only_rewords_volumes(tx: &Tx<'_>, current: &Job, job: &Job) -> bool {
    let mut groups = current.task_groups.iter().zip(&job.task_groups);
    if tx.rules < crate::RULES_WITH_STATED_ACCESS || groups.all(|(old, new)| old.volumes == new.volumes) {
        return false;
    }
    let mut reworded = job.clone();
    reworded.word_volumes_like(current, |_, _| true);
    same_spec(current, &reworded)
}
