//! Why jobs and allocations are in their present state.

use orch_api::why::{AllocReasons, JobReasons};
use orch_model::AllocId;
use orch_model::evaluation::EvalStatus;

use super::{allocations, jobs};
use crate::Response;
use crate::call::Call;
use crate::control::{Scope, Table};
use crate::error::Error;
use crate::route::{Access, Route};
use crate::write::now;
use crate::{ids, query, reasons};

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
    // Allocations have no node only while an evaluation is blocked.
    let unplaced = if view.evals_of_job(&key).any(|eval| eval.status == EvalStatus::Blocked) {
        call.agent.control()?.unplaced(view.state.clone(), key).await?
    } else {
        Vec::new()
    };
    let mut response = call.answer(&reasons::explain_job(&view, row, &unplaced, now()))?;
    meta.write_to(response.headers_mut());
    Ok(response)
}

async fn alloc(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, allocations::MISSING)?;
    query::object(&call, &[Scope::Alloc(id)], |view| {
        let alloc = view.alloc(&id).ok_or_else(|| Error::not_found(allocations::MISSING))?;
        Ok(reasons::explain_alloc(view, alloc, now()))
    })
    .await
}
