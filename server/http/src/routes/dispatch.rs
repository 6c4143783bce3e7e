//! Dispatching parameterized jobs, and launching periodic ones.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_api::job::{JobDispatchRequest, JobDispatchResponse, PeriodicForceResponse};
use orch_model::job::MAX_JOB_NAME;
use orch_state::{Command, Committed, Reply, commands};
use uuid::Uuid;

use super::jobs;
use crate::call::Call;
use crate::call::write::{new_eval_id, unexpected};
use crate::clock::now;
use crate::error::Error;
use crate::route::{Access, Capability, Param, Route, text};
use crate::{Consistency, Response, limits};

pub(crate) fn routes() -> Vec<Route> {
    const DISPATCH: Access = Access::Namespace(&[Capability::DispatchJob]);
    const TOKEN: Param =
        text("idempotency_token", "Return the job that was dispatched with the same token, if it still exists");
    vec![
        Route::put("/v1/job/{job_id*}/dispatch", DISPATCH, "Run a parameterized job", dispatch)
            .takes::<JobDispatchRequest>()
            .answers::<JobDispatchResponse>()
            .params(&[TOKEN]),
        Route::put(
            "/v1/job/{job_id*}/dispatch/payload",
            DISPATCH,
            "Run a parameterized job; the body is the payload as it is, and there is no metadata",
            dispatch_payload,
        )
        .answers::<JobDispatchResponse>()
        .params(&[TOKEN]),
        Route::put(
            "/v1/job/{job_id*}/periodic/force",
            Access::Namespace(&[Capability::SubmitJob, Capability::DispatchJob, Capability::ForcePeriodicJob]),
            "Launch a periodic job now, also beside a running one",
            launch,
        )
        .answers::<PeriodicForceResponse>(),
    ]
}

async fn launch(call: Call, id: String) -> Result<Response, Error> {
    jobs::must_be_named(&id)?;
    let key = jobs::key(&call, &id);
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    if let Some(risk) = view.job(&key).and_then(|job| orch_admission::risks::added_by_forced_launch(&view, job)) {
        return Err(Error::invalid(risk.error.to_string()));
    }
    drop(view);
    let command = commands::LaunchJob { job: key, at: now(), due: None, force: true, eval_id: new_eval_id() };
    let written = call.write_job(Command::LaunchJob(command)).await?;
    let response = PeriodicForceResponse {
        eval_create_index: written.eval_id.map_or(0, |_| written.index.0),
        eval_id: written.eval_id.map(|id| id.to_string()).unwrap_or_default(),
        index: written.index.0,
    };
    call.written(&response, written.index)
}

async fn dispatch(mut call: Call, id: String) -> Result<Response, Error> {
    let request: JobDispatchRequest = call.json_if_any().await?.unwrap_or_default();
    jobs::same_id(&request.job_id, &id)?;
    run(&call, &id, request).await
}

async fn dispatch_payload(mut call: Call, id: String) -> Result<Response, Error> {
    let payload = orch_node_api::read_body(std::mem::take(call.request_mut().body_mut()), limits::BODY_BYTES).await?;
    let request =
        JobDispatchRequest { payload: Some(BASE64_STANDARD.encode(&payload)), ..JobDispatchRequest::default() };
    run(&call, &id, request).await
}

async fn run(call: &Call, id: &str, request: JobDispatchRequest) -> Result<Response, Error> {
    jobs::must_be_named(id)?;
    let JobDispatchRequest { job_id: _, payload, meta, id_prefix_template, priority } = request;
    let payload = payload.unwrap_or_default();
    check_payload(&payload)?;
    let priority = match priority {
        0 => None,
        1..=100 => Some(priority),
        _ => return Err(Error::invalid("Priority must be between 1 and 100")),
    };
    if id_prefix_template.contains(|letter: char| letter.is_whitespace() || letter.is_control()) {
        return Err(Error::invalid("IdPrefixTemplate must not contain spaces"));
    }
    if id_prefix_template.len() > MAX_JOB_NAME {
        return Err(Error::invalid(format!("IdPrefixTemplate must not be longer than {MAX_JOB_NAME} bytes")));
    }
    let command = commands::DispatchJob {
        job: jobs::key(call, id),
        child_id: child_id(id, &id_prefix_template).as_str().into(),
        payload,
        meta,
        idempotency_token: call.params.get("idempotency_token").to_owned(),
        priority,
        eval_id: new_eval_id(),
    };
    let Committed { index, reply } = call.propose(Command::DispatchJob(Box::new(command))).await?;
    let Reply::Dispatched { job_id, eval_id, job_create_index } = reply else { return Err(unexpected(&reply)) };
    let response = JobDispatchResponse {
        dispatched_job_id: job_id.to_string(),
        eval_create_index: if eval_id.is_some() { index.0 } else { 0 },
        eval_id: eval_id.map(|id| id.to_string()).unwrap_or_default(),
        job_create_index: job_create_index.0,
        index: index.0,
    };
    call.written(&response, index)
}

fn check_payload(payload: &str) -> Result<(), Error> {
    let bytes = BASE64_STANDARD.decode(payload).map_err(|_| Error::invalid("Payload must be in base64"))?;
    if bytes.len() > limits::PAYLOAD_BYTES {
        let message = format!("Payload exceeds maximum size; {} > {} bytes", bytes.len(), limits::PAYLOAD_BYTES);
        return Err(Error::invalid(message));
    }
    Ok(())
}

/// A new ID, such as `convert/dispatch-1790000000-1a2b3c4d`.
fn child_id(parent: &str, template: &str) -> String {
    let seconds = now().0 / 1_000_000_000;
    let random = Uuid::new_v4().simple().to_string();
    let random = random.get(..8).unwrap_or_default();
    let template = if template.is_empty() { String::new() } else { format!("{template}-") };
    format!("{parent}/dispatch-{template}{seconds}-{random}")
}
