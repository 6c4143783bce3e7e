//! Admission of the jobs in requests: its inputs from a call, and its refusals as errors of the API. It has no routes.

use orch_acl::Workload;
use orch_admission::{AdmittedJob, Denial, Inputs, Permissions, Refusal, TaskAcl};
use orch_model::Job;
use orch_model::admission::{FieldError, FieldPath, Report};
use orch_model::error_code::ErrorCode;
use orch_state::State;

use crate::access::denied;
use crate::call::Call;
use crate::clock::now;
use crate::control::Consistency;
use crate::error::{Error, Kind};

/// Admits a job that the caller wants to register, against the current state.
pub(super) async fn admit(call: &Call, job: Job) -> Result<AdmittedJob, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    admit_in(call, &view, job).map_err(|refusal| match refusal {
        Refusal::Denied(denial) => forbidden(denial),
        Refusal::Invalid { report, .. } => Error::job_refused(report.to_string()),
    })
}

/// Like [`admit`], but tries this server's own state first.
///
/// `apply` repeats the checks that depend on the state, so local state is enough to accept a job, which saves a round
/// trip to the quorum. Local state may be behind, for example lack a new namespace, so only a linearizable read can
/// reject a job.
pub(super) async fn admit_optimistically(call: &Call, job: Job) -> Result<AdmittedJob, Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let job = match admit_in(call, &view, job) {
        Ok(admitted) => return Ok(admitted),
        Err(Refusal::Denied(denial)) => return Err(forbidden(denial)),
        Err(Refusal::Invalid { job, .. }) => *job,
    };
    drop(view);
    admit(call, job).await
}

/// Fills in defaults and validates a job for a plan or a simulation. The error lists all problems.
pub(super) async fn dry_run(call: &Call, job: &mut Job) -> Result<Report, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let report = examine(call, &view, job);
    if report.is_accepted() { Ok(report) } else { Err(Error::job_refused(report.to_string())) }
}

pub(super) fn examine(call: &Call, state: &State, job: &mut Job) -> Report {
    let mut report = with_inputs(call, state, |inputs| orch_admission::examine(inputs, job));
    report.warnings.extend(owner_warning(state, job));
    report
}

fn admit_in(call: &Call, state: &State, job: Job) -> Result<AdmittedJob, Refusal> {
    let mut admitted = with_inputs(call, state, |inputs| orch_admission::admit(inputs, job))?;
    if let Some((other, store)) = orch_apps::next_writer(state, admitted.job()) {
        let message = format!(
            "the job {:?} has taken {store} over from this one, and a second writer destroys a database: stop that job first",
            other.job_id.as_str()
        );
        let errors = vec![FieldError { path: FieldPath::default(), message }];
        return Err(Refusal::Invalid {
            report: Report { errors, ..Report::default() },
            job: Box::new(admitted.job().clone()),
        });
    }
    admitted.report.warnings.extend(owner_warning(state, admitted.job()));
    Ok(admitted)
}

/// Not a check of admission, because its application passes those.
fn owner_warning(state: &State, job: &Job) -> Option<String> {
    let managed = state.ownership(&job.key()).filter(|managed| managed.is_wanted())?;
    let app = state.app(&managed.app)?;
    if app.is_submitted() {
        let owner = app.key.described();
        return Some(format!(
            "this job belongs to {owner}, which shows a change as drift, and undoes it with its next revision"
        ));
    }
    let undone = if app.heals() && !app.is_paused { "at once" } else { "at the next sync, or when that file changes" };
    Some(format!(
        "git owns this job: it comes from {} of the source {:?}, which undoes a change {undone}",
        managed.rendering.file, app.key.name
    ))
}

pub(super) fn permit_use_of_nodes(call: &Call, job: &Job) -> Result<(), Error> {
    orch_admission::permit_use_of_nodes(&call.acl(), job).map_err(forbidden)
}

fn with_inputs<T>(call: &Call, state: &State, run: impl FnOnce(&Inputs<'_>) -> T) -> T {
    let submitter = call.acl();
    let task_acl: TaskAcl<'_> = &|workload: &Workload| call.callers.acl_of_task(state, workload).ok();
    let permissions = Permissions { submitter: &submitter, task_acl: call.agent.is_secured().then_some(task_acl) };
    let info = &call.agent.info;
    run(&Inputs { state, permissions, settings: &info.admission, region: &info.region, now: now() })
}

fn forbidden(denial: Denial) -> Error {
    denial.hint.map_or_else(denied, |hint| {
        Error::new(Kind::Forbidden, format!("Permission denied: {hint}")).with_code(ErrorCode::PermissionDenied)
    })
}
