//! Scaling groups, and the history of their counts.

use orch_api::job::JobRegisterResponse;
use orch_api::scaling::{ScalingRequest, TaskGroupScaleStatus};
use orch_api::{JobScaleStatus, ScalingEvent as ScalingEventShape};
use orch_model::allocation::ClientStatus;
use orch_model::scaling::{AutoscalingStatus, ScalingEvent};
use orch_model::{Job, JobKey, StateIndex};
use orch_state::{Command, commands};

use super::jobs;
use crate::Response;
use crate::call::write::new_eval_id;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::route::{Access, Capability, Route};

/// The servers keep the last scaling events of each group in memory.
const MAX_NOTE_BYTES: usize = 16 << 10;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Namespace(&[Capability::ReadJob, Capability::ReadJobScaling]);
    const SCALE: Access = Access::Namespace(&[Capability::ScaleJob, Capability::SubmitJob]);
    vec![
        Route::get("/v1/job/{job_id*}/scale", READ, "Read the counts of a job's groups, and their changes", status)
            .reads::<JobScaleStatus>(),
        Route::put("/v1/job/{job_id*}/scale", SCALE, "Change the count of a group", scale)
            .takes::<ScalingRequest>()
            .answers::<JobRegisterResponse>(),
        Route::get(
            "/v1/orch/job/{job_id*}/autoscaling",
            READ,
            "Explain the autoscaling of a job's groups",
            autoscaling,
        )
        .answers::<Vec<AutoscalingStatus>>()
        .of_leader(),
    ]
}

async fn autoscaling(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let control = call.agent.control()?;
    control.view(Consistency::Stale).await?.job(&key).ok_or_else(jobs::not_found)?;
    call.answer(&control.autoscaling(&key)?)
}

async fn status(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Table::Jobs, Table::Allocs].map(|table| Scope::Job(table, key.clone()));
    query::object(&call, &scopes, |view| {
        let job = view.job(&key).ok_or_else(jobs::not_found)?;
        Ok(status_of(view, &key, job))
    })
    .await
}

fn status_of(view: &View, key: &JobKey, job: &Job) -> JobScaleStatus {
    let events = view.scaling_events(key);
    let mut shown = JobScaleStatus {
        job_id: job.id.to_string(),
        namespace: job.namespace.to_string(),
        job_create_index: job.create_index.0,
        job_modify_index: job.job_modify_index.0,
        job_stopped: job.stop,
        ..JobScaleStatus::default()
    };
    for group in &job.task_groups {
        let status = TaskGroupScaleStatus {
            desired: u64::try_from(group.count).unwrap_or_default(),
            events: events.and_then(|events| events.get(&group.name)).into_iter().flatten().map(shape).collect(),
            ..TaskGroupScaleStatus::default()
        };
        shown.task_groups.insert(group.name.clone(), status);
    }
    for alloc in view.allocs_of_job(key).filter(|alloc| !alloc.is_terminal()) {
        let Some(status) = shown.task_groups.get_mut(alloc.group_name()) else { continue };
        status.placed += 1;
        status.running += u64::from(alloc.client_status == ClientStatus::Running);
        status.healthy += u64::from(alloc.is_healthy());
        status.unhealthy += u64::from(alloc.is_unhealthy());
    }
    shown
}

fn shape(event: &ScalingEvent) -> ScalingEventShape {
    let ScalingEvent { time, previous_count, count, message, error, meta, eval_id, create_index } = event;
    ScalingEventShape {
        time: u64::try_from(time.0).unwrap_or_default(),
        count: *count,
        previous_count: *previous_count,
        message: message.clone(),
        error: *error,
        meta: meta.clone(),
        eval_id: eval_id.map(|id| id.to_string()),
        create_index: create_index.0,
    }
}

async fn scale(mut call: Call, id: String) -> Result<Response, Error> {
    let request: ScalingRequest = call.json().await?;
    let key = jobs::key(&call, &id);
    let group = target(&request, &key)?.to_owned();
    let count = count(&request)?;
    if let Some(count) = count {
        admit_count(&call, &key, &group, count).await?;
    }
    let ScalingRequest { message, error, meta, enforce_index, job_modify_index, .. } = request;
    if message.len() + serde_json::to_string(&meta).map_or(0, |text| text.len()) > MAX_NOTE_BYTES {
        return Err(Error::invalid("the message and the metadata of a scaling event may have 16 KiB together"));
    }
    let enforce_index = enforce_index.then_some(StateIndex(job_modify_index));
    let command = commands::ScaleJob {
        key,
        group,
        count,
        message,
        error,
        meta,
        eval_id: new_eval_id(),
        enforce_index,
        submitter: call.submitter().await?,
    };
    let written = call.write_job(Command::ScaleJob(command)).await.map_err(Error::about_job)?;
    jobs::registered(&call, &written, String::new())
}

/// The target group; an error if it is missing, or if the target names another job.
fn target<'a>(request: &'a ScalingRequest, job: &JobKey) -> Result<&'a str, Error> {
    let of = |name: &str| request.target.get(name).map_or("", String::as_str);
    if !matches!(of("Job"), "") && of("Job") != job.job_id.as_str() {
        return Err(Error::invalid("job ID in the target does not match the one in the path"));
    }
    if !matches!(of("Namespace"), "") && of("Namespace") != job.namespace.as_str() {
        return Err(Error::invalid("namespace in the target does not match the one of the request"));
    }
    match of("Group") {
        "" => Err(Error::invalid("missing task group name for scaling action: set Target.Group")),
        group => Ok(group),
    }
}

fn count(request: &ScalingRequest) -> Result<Option<u32>, Error> {
    let Some(count) = request.count else { return Ok(None) };
    if count < 0 {
        return Err(Error::invalid("scaling action count can't be negative"));
    }
    let count = u32::try_from(count);
    count.map(Some).map_err(|_| Error::invalid(format!("scaling action count can't be above {}", u32::MAX)))
}

/// Applies the rules of admission that depend on a count.
async fn admit_count(call: &Call, key: &JobKey, group: &str, count: u32) -> Result<(), Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let job = view.job(key).ok_or_else(jobs::not_found)?;
    within_limit(call.agent.info.admission.max_count, job, group, count)?;
    let mut scaled = Job::clone(job);
    for scaled in scaled.task_groups.iter_mut().filter(|scaled| scaled.name == group) {
        scaled.count = i64::from(count);
    }
    match orch_admission::risks::judge(&view, &scaled).added.first() {
        Some(risk) => Err(Error::invalid(risk.error.to_string())),
        None => Ok(()),
    }
}

/// Applies the configured limit on a job's allocations. It is not part of the state, so `apply` cannot.
fn within_limit(limit: i64, job: &Job, group: &str, count: u32) -> Result<(), Error> {
    let others = job.task_groups.iter().filter(|other| other.name != group);
    let total = others.fold(i64::from(count), |sum, other| sum.saturating_add(other.count));
    if limit > 0 && total > limit {
        return Err(Error::invalid(format!(
            "the groups would have {total} allocations in total, above the limit of {limit}"
        )));
    }
    Ok(())
}
