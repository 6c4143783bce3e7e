//! The route on the socket of a task by which it holds off restarts and updates.
//!
//! It needs no token and no server: only the task reaches its socket, and the route concerns nothing else.

use axum::response::IntoResponse as _;
use http::{Method, StatusCode};
use orch_api::allocation::AllocHoldRequest;
use orch_node_api::{Body, Response};
use tokio::sync::oneshot;

use crate::alloc::hooks::{TaskReport, TaskReporter};
use crate::alloc::runner::HoldRequest;

pub(super) const PATH: &str = "/v1/orch/task/hold";

const MAX_BODY_BYTES: usize = 4096;

pub(super) async fn answer(request: http::Request<Body>, reporter: &TaskReporter) -> Response {
    let hold = match *request.method() {
        Method::PUT | Method::POST => match read(request.into_body()).await {
            Ok(hold) => Some(hold),
            Err(reason) => return (StatusCode::BAD_REQUEST, reason).into_response(),
        },
        Method::DELETE => None,
        _ => return (StatusCode::METHOD_NOT_ALLOWED, "PUT sets a hold, and DELETE ends it").into_response(),
    };
    let (reply, result) = oneshot::channel();
    reporter.send(TaskReport::Hold(hold, reply)).await;
    match result.await {
        Ok(Ok(())) => StatusCode::OK.into_response(),
        Ok(Err(error)) => (StatusCode::CONFLICT, error.to_string()).into_response(),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "the agent is stopping").into_response(),
    }
}

async fn read(body: Body) -> Result<HoldRequest, String> {
    let body = axum::body::to_bytes(body, MAX_BODY_BYTES).await;
    let body = body.map_err(|_| format!("the body must not be longer than {MAX_BODY_BYTES} bytes"))?;
    let request: AllocHoldRequest = serde_json::from_slice(&body).map_err(|error| format!("invalid JSON: {error}"))?;
    HoldRequest::parse(&request)
}
