//! Why jobs and allocations are in their present state.

use std::collections::BTreeMap;

use orch_api::why::{AllocReasons, JobReasons};
use orch_explain::{Audience, Explainer};
use orch_model::evaluation::EvalStatus;
use orch_model::{AllocId, JobKey};
use orch_state::JobRow;

use super::{allocations, jobs};
use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::protocol::ids;
use crate::route::{Access, Level, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/orch/job/{job_id*}/why", Access::READ_JOB, "Explain the state of a job", job)
            .reads::<JobReasons>(),
        Route::get(
            "/v1/orch/allocation/{alloc_id}/why",
            allocations::READ,
            "Explain the state of an allocation",
            alloc,
        )
        .reads::<AllocReasons>(),
    ]
}

async fn job(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Table::Jobs, Table::Allocs, Table::Evals].map(|table| Scope::Job(table, key.clone()));
    let (view, meta) = query::view(&call, &scopes).await?;
    let row = view.job_row(&key).ok_or_else(jobs::not_found)?;
    let mut explained = explain_jobs(&call, &view, &[row]).await?.pop().ok_or_else(jobs::not_found)?;
    if let Some((position, all)) = orch_explain::queue_position(&view, &key).filter(|(_, all)| *all > 1) {
        explained.summary.text.push_str(&format!("; it is number {position} of {all} in the queue of its namespace"));
    }
    if !call.acl().allows_node(Level::Read) {
        let excluded = explained.groups.iter_mut().flat_map(|group| &mut group.excluded);
        excluded.for_each(|nodes| nodes.examples.clear());
    }
    let mut response = call.answer(&explained)?;
    meta.write_to(response.headers_mut());
    Ok(response)
}

/// The health and the reasons of each of `rows`.
pub(super) async fn explain_jobs(call: &Call, view: &View, rows: &[&JobRow]) -> Result<Vec<JobReasons>, Error> {
    // Allocations have no node only while an evaluation is blocked.
    let is_blocked = |key: &JobKey| view.live_evals_of_job(key).any(|eval| eval.status == EvalStatus::Blocked);
    let blocked: Vec<_> =
        rows.iter().filter(|row| row.live_evals > 0).map(|row| row.job.key()).filter(is_blocked).collect();
    let mut unplaced = BTreeMap::new();
    if !blocked.is_empty() {
        let groups = call.agent.control()?.unplaced(view.state.clone(), blocked.clone()).await?;
        unplaced.extend(blocked.into_iter().zip(groups));
    }
    let explainer = Explainer::new(view, Audience::Reader, now());
    let explain = |row: &&JobRow| {
        let unplaced = unplaced.get(&row.job.key()).map(Vec::as_slice).unwrap_or_default();
        explainer.job(row, unplaced)
    };
    Ok(rows.iter().map(explain).collect())
}

async fn alloc(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, allocations::MISSING)?;
    query::object(&call, &[Scope::Alloc(id)], |view| {
        let alloc = view.alloc(&id).ok_or_else(|| Error::not_found(allocations::MISSING))?;
        Ok(orch_explain::explain_alloc(view, alloc, now()))
    })
    .await
}
