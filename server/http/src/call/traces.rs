//! The span of a request that has created an evaluation. It is the root of that evaluation's trace.

use http::HeaderName;
use orch_model::Timestamp;
use orch_state::Reply;
use orch_telemetry::traces::{Span, SpanContext, SpanKind, is_requested, tracer_for};

use super::Call;
use crate::control::Consistency;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// When a request arrived. Only an agent with a tracer notes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival(pub(crate) Timestamp);

/// Records the span of a request whose command was committed with `reply` at `end`.
pub(crate) async fn record_request(call: &Call, reply: &Reply, end: Timestamp) {
    let (Reply::Job { eval_id: Some(eval), .. } | Reply::Dispatched { eval_id: Some(eval), .. }) = *reply else {
        return;
    };
    let (Some(tracer), Ok(control)) = (tracer_for(eval), call.agent.control()) else { return };
    let Ok(view) = control.view(Consistency::Stale).await else { return };
    let Some(stored) = view.eval(&eval).filter(|stored| is_requested(stored.trigger)) else { return };
    let (method, start, link) = call.inspect_request(|request| {
        let caller = request.headers().get(TRACEPARENT).and_then(|header| header.to_str().ok());
        let start = request.extensions().get::<Arrival>().map_or(end, |arrival| arrival.0);
        (request.method().clone(), start, caller.and_then(SpanContext::from_traceparent))
    });
    // The star marks a variable that may contain slashes.
    let route = call.route_path().replace('*', "");
    let span = Span::new(SpanContext::request(eval), &format!("{method} {route}"), start, end)
        .with("http.request.method", method)
        .with("http.route", route)
        .with("orch.namespace", &stored.namespace)
        .with("orch.job.id", &stored.job_id);
    tracer.record(Span { kind: SpanKind::Server, link, ..span });
}
