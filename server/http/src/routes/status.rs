//! Leader and peers; garbage collection.

use crate::Response;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::Error;
use crate::route::{Access, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/status/leader", Access::Anyone, "RPC address of the leader; \"\" if there is none", leader)
            .answers::<String>(),
        Route::get("/v1/status/peers", Access::Anyone, "RPC addresses of the servers", peers).answers::<Vec<String>>(),
        Route::put("/v1/system/gc", Access::Management, "Remove ended jobs, allocations and evaluations now", gc),
        Route::put(
            "/v1/system/reconcile/summaries",
            Access::Management,
            "Accepted for compatibility: job summaries are always up to date",
            reconcile_summaries,
        ),
    ]
}

async fn leader(call: Call) -> Result<Response, Error> {
    let leader = call.agent.control()?.leader().await.unwrap_or_default();
    call.answer(&leader)
}

async fn peers(call: Call) -> Result<Response, Error> {
    let peers = call.agent.control()?.peers().await?;
    call.answer(&peers)
}

async fn gc(call: Call) -> Result<Response, Error> {
    call.agent.control()?.system_gc().await?;
    Ok(call.done())
}

/// Summaries are always consistent, because the same log entry changes an allocation and its job's summary. So this
/// only waits until the server's state contains all acknowledged writes.
async fn reconcile_summaries(call: Call) -> Result<Response, Error> {
    call.agent.control()?.view(Consistency::Linearizable).await?;
    Ok(call.done())
}
