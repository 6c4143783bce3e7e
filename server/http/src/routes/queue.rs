//! The queue of waiting jobs: reading it, and holding, resuming and cancelling the children of a job.

use orch_api::queue::{JobQueue, QueueCancelResponse};
use orch_explain::QueueSelection;
use orch_model::{JobId, JobKey};
use orch_state::Command;
use orch_state::commands::{ChangeQueue, QueueChange};

use super::jobs;
use crate::call::{Call, query};
use crate::clock::now;
use crate::error::Error;
use crate::route::{Access, Capability, Param, Route, text};
use crate::{Consistency, Response};

/// The waiting jobs of each namespace in an answer, by default and at most.
const DEFAULT_LIMIT: usize = 20;
const MAX_LIMIT: usize = 100_000;

pub(crate) fn routes() -> Vec<Route> {
    const STEER: Access = Access::Namespace(&[Capability::SubmitJob]);
    const CANCEL: Access = Access::Namespace(&[Capability::SubmitJob, Capability::DeregisterJob]);
    const JOB: Param = text("job", "Only this job and its children");
    const LIMIT: Param = text("limit", "The most waiting jobs of each namespace, up to 100000; default 20");
    vec![
        Route::get("/v1/orch/queue", Access::READ_JOB, "Read the queue of waiting jobs", read)
            .reads::<JobQueue>()
            .params(&[JOB, LIMIT]),
        Route::put("/v1/orch/job/{job_id*}/queue/hold", STEER, "Start no more children of a job", |call, id| {
            steer(call, id, QueueChange::Hold)
        }),
        Route::put("/v1/orch/job/{job_id*}/queue/resume", STEER, "Start the children of a job again", |call, id| {
            steer(call, id, QueueChange::Resume)
        }),
        Route::put("/v1/orch/job/{job_id*}/queue/cancel", CANCEL, "Stop the waiting children of a job", cancel)
            .answers::<QueueCancelResponse>(),
    ]
}

async fn read(call: Call) -> Result<Response, Error> {
    let job = call.params.find("job").filter(|id| !id.is_empty()).map(|id| jobs::key(&call, id));
    let limit = match call.params.find("limit") {
        None => DEFAULT_LIMIT,
        Some(text) => text
            .parse()
            .ok()
            .filter(|limit| *limit <= MAX_LIMIT)
            .ok_or_else(|| Error::invalid(format!("limit must be a number from 0 to {MAX_LIMIT}, not {text:?}")))?,
    };
    let scopes = jobs::scopes(call.read()?.namespace.as_ref());
    query::costly(&call, &scopes, move |view, read| {
        let is_wanted =
            |namespace: &_| read.is_in(namespace) && job.as_ref().is_none_or(|key| key.namespace == *namespace);
        Ok(orch_explain::explain_queue(view, QueueSelection { is_wanted: &is_wanted, job: job.as_ref(), limit }, now()))
    })
    .await
}

async fn steer(call: Call, id: String, change: fn(JobId) -> QueueChange) -> Result<Response, Error> {
    jobs::must_be_named(&id)?;
    let JobKey { namespace, job_id } = jobs::key(&call, &id);
    call.write_plain(Command::ChangeQueue(ChangeQueue { namespace, change: change(job_id) })).await
}

async fn cancel(call: Call, id: String) -> Result<Response, Error> {
    jobs::must_be_named(&id)?;
    let parent = jobs::key(&call, &id);
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    // The children of a purged job can be cancelled, too.
    if view.children_of(&parent).next().is_none() {
        let job = view.job(&parent).ok_or_else(jobs::not_found)?;
        if !job.is_template() {
            return Err(Error::invalid(format!("job {id:?} has no children to cancel: `orch job stop` stops it")));
        }
    }
    let waiting = view.waiting_children(&parent).into_iter();
    let mut children: Vec<_> = waiting.map(|row| (row.job.create_index, row.job.id.clone())).collect();
    let mut index = view.last_index();
    drop(view);
    // The oldest would start first.
    children.sort_unstable();
    for part in children.chunks(ChangeQueue::MAX_JOBS) {
        let change = QueueChange::Cancel(part.iter().map(|(_, id)| id.clone()).collect());
        let command = ChangeQueue { namespace: parent.namespace.clone(), change };
        index = call.propose(Command::ChangeQueue(command)).await?.index;
    }
    // Some may have started meanwhile.
    let view = control.view(Consistency::Stale).await?;
    let is_stopped = |id: &JobId| view.job(&JobKey::new(&parent.namespace, id)).is_none_or(|job| job.stop);
    let cancelled = children.iter().filter(|(_, id)| is_stopped(id)).count() as u64;
    call.written(&QueueCancelResponse { cancelled }, index)
}
