//! How a job stands that an application has written: whether it is still that job, and whether it works.

use orch_api::gitops::SourceJobStatus::{self, Failed, Healthy, Progressing, Waiting};
use orch_api::why::JobHealth;
use orch_explain::{Audience, Explainer, command};
use orch_model::apps::{AppliedJob, ManagedJob};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobStatus;
use orch_model::{Job, JobKey, Timestamp};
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

/// The standing of a periodic job by its launches, if one of its present version has gone wrong.
///
/// It is only shown: a failed launch is no reason to write its job again, nor to hold a prune back.
pub(crate) fn of_launches(state: &State, job: &JobKey, now: Timestamp) -> Option<Standing> {
    let row = state.job_row(job).filter(|row| row.follows_launches())?;
    // A revision may mend the job, and `sync` must not fail for a launch from before.
    let has_launched = state.children_of(job).any(|child| child.job.create_index > row.job.job_modify_index);
    if !has_launched && row.last_launch <= row.job.submit_time {
        return None;
    }
    let explained = Explainer::new(state, Audience::Reader, now).job(row, &[]);
    (explained.health >= Some(JobHealth::Waiting)).then_some((Failed, explained.summary.text))
}

/// Whether a stored job works: the verdict of `job why`, in the words of an application.
pub(crate) fn of_row(state: &State, row: &JobRow, now: Timestamp) -> Standing {
    let job = &row.job;
    if job.is_template() || job.stop {
        return (Healthy, String::new());
    }
    let explained = Explainer::new(state, Audience::Reader, now).job(row, &[]);
    let deployment = state.latest_deployment(&job.key()).filter(|latest| latest.job == job.version_key());
    let has_eval =
        |status| state.live_evals_of_job(&job.key()).any(|eval| eval.status == status && eval.wait_until <= now);
    let has_failed_dependency = row.progress.gates.values().any(|gate| gate.skip().is_some_and(|skip| skip.is_failure));
    let is_deployed = deployment.is_some_and(|latest| latest.status == DeploymentStatus::Successful);
    let status = match explained.health {
        _ if has_failed_dependency || deployment.is_some_and(|latest| latest.status == DeploymentStatus::Failed) => {
            Failed
        }
        _ if row.progress.is_waiting() => Waiting,
        // A failure may still pass.
        _ if row.active_deployment.is_some() || (job.is_batch() && row.status != JobStatus::Dead) => Progressing,
        _ if !is_deployed && has_eval(EvalStatus::Pending) => Progressing,
        Some(JobHealth::Failing) => Failed,
        Some(JobHealth::Degraded) if job.is_batch() => Failed,
        Some(JobHealth::Starting | JobHealth::Deploying | JobHealth::Waiting | JobHealth::Degraded) => Progressing,
        // Without the scheduler's word, a job for every node has no count to fall short of.
        _ if has_eval(EvalStatus::Blocked) && !is_deployed => Progressing,
        Some(JobHealth::Healthy | JobHealth::Complete | JobHealth::ScaledToZero | JobHealth::Stopped) | None => Healthy,
    };
    let reason = if status == Healthy {
        String::new()
    } else if status == Progressing && has_eval(EvalStatus::Blocked) {
        format!("No node can take it: {}", command("job why", &job.namespace, &[job.id.as_str()]))
    } else {
        explained.summary.text
    };
    (status, reason)
}
