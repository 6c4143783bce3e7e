//! How a job stands that an application has written: whether it is still that job, and whether it works.

use orch_api::gitops::SourceJobStatus::{self, Failed, Healthy, Progressing, Waiting};
use orch_api::why::JobHealth;
use orch_explain::command;
use orch_model::apps::{AppliedJob, ManagedJob};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobStatus;
use orch_model::{Job, Timestamp};
use orch_state::{JobRow, State};

use crate::intentions;

/// A status, and the sentence that explains it.
pub(crate) type Standing = (SourceJobStatus, String);

/// Whether a job runs, or can again without a registration: a service at zero instances counts as dead, but is not over.
pub(crate) fn is_in_service(row: &JobRow) -> bool {
    !row.job.stop && (row.status != JobStatus::Dead || !row.job.is_batch())
}

/// What somebody has done to the job or its intentions since its application wrote it.
pub(crate) fn drift(state: &State, managed: &ManagedJob, applied: &AppliedJob) -> Option<String> {
    // To undo a change of a batch job would do its work again.
    if applied.is_completed {
        return None;
    }
    let Some(stored) = state.job(&managed.key()) else { return Some("The job was purged".to_owned()) };
    if !managed.is_equivalent(&applied.job, stored) {
        let verb = if stored.stop && !applied.job.stop { "stopped" } else { "changed" };
        return Some(format!("The job was {verb}{}, in version {}", author(state, stored), stored.version));
    }
    intentions::drift(state, &applied.intentions)
}

fn author(state: &State, job: &Job) -> String {
    let submitter = state.submission(&job.version_key()).and_then(|submission| submission.submitter.as_ref());
    match submitter.map(|submitter| (submitter.name.as_str(), submitter.accessor)) {
        Some(("", Some(accessor))) => format!(" by the token {accessor}"),
        Some((name, Some(_))) => format!(" by the token {name:?}"),
        Some((name, None)) if name.starts_with("task ") => format!(" by {name}"),
        // A version that only changes a count keeps the submitter of the one before.
        Some((_, None)) | None => String::new(),
    }
}

/// The standing of a job that is written for its present rendering.
pub(crate) fn of_applied(state: &State, managed: &ManagedJob, applied: &AppliedJob, now: Timestamp) -> Standing {
    match (drift(state, managed, applied), state.job_row(&managed.key())) {
        // Whatever has happened since: to heal the job would deploy the broken version.
        (Some(drift), row) if applied.is_reverted && row.is_none_or(|row| row.job.stop) => {
            (Failed, format!("{drift}, after its deployment had failed. `sync` tries that version again"))
        }
        (Some(_), _) if applied.is_reverted => {
            let next = command("job deployments", &applied.job.namespace, &[applied.job.id.as_str()]);
            (Failed, format!("The deployment has failed, and the job has gone back to an earlier version: {next}"))
        }
        (Some(drift), _) => (SourceJobStatus::Drifted, drift),
        (None, Some(row)) if !applied.is_completed => of_row(state, row, now),
        (None, _) => (Healthy, String::new()),
    }
}

/// Whether a stored job works.
pub(crate) fn of_row(state: &State, row: &JobRow, now: Timestamp) -> Standing {
    let job = &row.job;
    if job.is_template() || job.stop {
        return (Healthy, String::new());
    }
    let explained = orch_explain::explain_job(state, &orch_explain::Drains::default(), row, &[], now);
    let deployment = state.latest_deployment(&job.key()).filter(|latest| latest.job == job.version_key());
    let has_eval =
        |status| state.live_evals_of_job(&job.key()).any(|eval| eval.status == status && eval.wait_until <= now);
    let has_failed_dependency = row.progress.gates.values().any(|gate| gate.skip().is_some_and(|skip| skip.is_failure));
    let status = match (deployment.map(|deployment| deployment.status), explained.health) {
        (Some(DeploymentStatus::Failed), _) => Failed,
        _ if has_failed_dependency => Failed,
        _ if row.progress.is_waiting() => Waiting,
        _ if row.active_deployment.is_some() || job.is_batch() && row.status != JobStatus::Dead => Progressing,
        // Its instances may have gone since, such as with a drain.
        (Some(DeploymentStatus::Successful), health)
            if !matches!(health, Some(JobHealth::Failing | JobHealth::Waiting)) =>
        {
            Healthy
        }
        _ if has_eval(EvalStatus::Pending) => Progressing,
        (_, Some(JobHealth::Failing)) => Failed,
        (_, Some(JobHealth::Degraded)) if job.is_batch() => Failed,
        (_, Some(JobHealth::Starting | JobHealth::Deploying | JobHealth::Waiting)) => Progressing,
        _ if has_eval(EvalStatus::Blocked) => Progressing,
        _ => Healthy,
    };
    let reason = match status {
        Healthy => String::new(),
        Progressing if has_eval(EvalStatus::Blocked) => {
            format!("No node can take it: {}", command("job why", &job.namespace, &[job.id.as_str()]))
        }
        Progressing
        | Waiting
        | Failed
        | SourceJobStatus::Drifted
        | SourceJobStatus::Orphaned
        | SourceJobStatus::Conflict => explained.summary.text,
    };
    (status, reason)
}
