//! Passes the HTTP requests of tasks on one by one, for a service with `orch_protocol`.

use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use orch_http_server::Buffers;
use orch_proxy::backend::Backend;
use orch_proxy::body::{RequestBody, is_grpc};
use orch_proxy::connect::{Remote, SendError};
use orch_proxy::cut::CutAware;
use orch_proxy::dispatch::{FailedAttempt, InFlight};
use orch_proxy::headers::{for_instance, is_plainly_coded, remove_hop_by_hop, take_upgrade};
use orch_proxy::http1::InstanceRequest;
use orch_proxy::meter::MeteredRequest;
use orch_proxy::response::{
    Content, Reply, RequestRecord, ResponseBody, body_kind, grpc_refusal, is_invalid_switch, is_server_error,
    switch_protocols,
};
use orch_proxy::{http1, http2};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::call::{Attempt, CallFailure, refusal};
use super::heads::{HeadLimit, HeadProgress};
use super::route::Route;
use super::target::Target;
use crate::mesh::stream::TaskStream;

/// A retry after a status costs as much as so many requests pay off: retries add at most a fifth to a failing service's load.
const RETRY_COST: u32 = 5;
/// The retries of a burst, which a service with few requests needs.
const MAX_RETRY_DEBT: u32 = 10 * RETRY_COST;
/// With them, 31 uploads that their instances do not read stall no other request of a connection.
const BUFFERS: Buffers = Buffers { stream_window: 128 << 10, connection_window: 4 << 20, ..Buffers::USUAL };

/// A request as all its attempts share it.
pub(crate) struct TaskRequest {
    head: Parts,
    body: RequestBody,
    upgrade: Option<OnUpgrade>,
}

impl TaskRequest {
    pub(crate) fn new(request: Request<Incoming>, upgrade: Option<OnUpgrade>) -> Self {
        let (head, body) = request.into_parts();
        Self { body: RequestBody::new(body, &head), head, upgrade }
    }

    /// Sends the request in the version of HTTP in which it came, as the task would have without the relay.
    pub(crate) async fn send(
        &self,
        http1: &http1::Client,
        http2: &Arc<http2::Pool>,
        remote: Remote<'_>,
    ) -> Result<Reply, SendError> {
        let Self { head, body, upgrade } = self;
        if head.version == Version::HTTP_2 {
            let sent = Box::pin(http2.send(remote, Request::from_parts(head.clone(), body.clone())));
            return Ok(sent.await?.map(Content::Http2));
        }
        let root = PathAndQuery::from_static("/");
        let path = head.uri.path_and_query().unwrap_or(&root);
        let headers = &*for_instance(&head.headers, upgrade.is_some());
        let sent = http1.send(InstanceRequest { remote, method: &head.method, path, headers, body });
        let mut reply = sent.await?.map(Content::Http1);
        if is_invalid_switch(upgrade.as_ref(), &reply) {
            return Err(SendError::Broken(std::io::Error::other("it has changed the protocol unasked")));
        }
        if reply.status() != StatusCode::SWITCHING_PROTOCOLS {
            remove_hop_by_hop(reply.headers_mut());
        }
        Ok(reply)
    }

    fn is_repeatable(&self) -> bool {
        self.head.method.is_idempotent() && self.body.is_empty()
    }
}

/// A response of the relay itself.
pub(crate) fn own_reply(status: StatusCode, text: &str) -> Reply {
    let mut reply = Response::new(Content::Own(format!("{text}\n").into()));
    *reply.status_mut() = status;
    reply
}

struct OpenExchange {
    in_flight: InFlight,
    is_grpc: bool,
    /// Keeps a replaced relay running for a WebSocket, which outlives the task of its connection.
    _tracked: TaskTrackerToken,
    /// From [`HeadProgress::begin_request`].
    _open: Arc<()>,
}

impl RequestRecord for OpenExchange {
    fn metered(&mut self) -> &mut MeteredRequest {
        &mut self.in_flight.metered
    }

    fn is_grpc(&self) -> bool {
        self.is_grpc
    }
}

/// A replaced relay closes the connection after its open requests, because it learns of no new instances.
pub(super) async fn serve(target: Arc<Target>, task: TcpStream) {
    let caller = Arc::clone(&target.caller);
    // Not shared, because an instance limits the streams of each connection.
    let http2 = Arc::default();
    let socket = task.as_raw_fd();
    let progress = Arc::<HeadProgress>::default();
    let owner = Arc::clone(&caller);
    let task = HeadLimit {
        stream: CutAware::signalling(task, TaskStream::reset),
        progress: Arc::clone(&progress),
        take_place: move || owner.context.large_heads.try_take(&owner.viewpoint().identity.namespace),
    };
    let service = service_fn(move |request| {
        answer(Arc::clone(&target), Arc::clone(&http2), socket, progress.begin_request(), request)
    });
    tokio::select! {
        biased;
        // An error means that the task has gone, or did not speak HTTP.
        _ = orch_http_server::serve_with(task, service, &caller.context.draining, BUFFERS) => {}
        () = caller.member.ended() => {}
    }
}

async fn answer(
    target: Arc<Target>,
    http2: Arc<http2::Pool>,
    socket: RawFd,
    open: Arc<()>,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody<OpenExchange>>, h2::Error> {
    if !is_plainly_coded(request.headers()) {
        let reply = own_reply(StatusCode::NOT_IMPLEMENTED, "the only Transfer-Encoding that passes is chunked");
        return Ok(reply.map(|content| ResponseBody { content, exchange: None }));
    }
    let began = Instant::now();
    let is_grpc = request.version() == Version::HTTP_2 && is_grpc(request.headers());
    let upgrade = take_upgrade(&mut request);
    let request = TaskRequest::new(request, upgrade);
    let attempt = SendRequest { target: &target, http2, socket, request, was_retried: AtomicBool::new(false) };
    let mut exchange = OpenExchange {
        in_flight: InFlight::default(),
        is_grpc,
        _tracked: target.caller.context.tasks.token(),
        _open: open,
    };
    let route = target.known_route();
    // An error means that there is no debt.
    _ = target.retry_debt.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |debt| debt.checked_sub(1));
    let call = target.call(&attempt, &mut exchange.in_flight);
    let result = match route.as_ref().and_then(|route| route.http.as_ref()?.timeout) {
        Some(limit) => Box::pin(timeout(limit.to_std(), call)).await,
        None => Ok(call.await),
    };
    let reply = match result {
        Ok(Ok(reply)) => reply,
        Ok(Err(CallFailure::Answered(reply))) => *reply,
        Ok(Err(CallFailure::StreamRefused)) => return Err(h2::Reason::REFUSED_STREAM.into()),
        Ok(Err(CallFailure::Unavailable)) => {
            own_reply(StatusCode::SERVICE_UNAVAILABLE, "the service has no instance that can answer")
        }
        Ok(Err(CallFailure::Denied(rule))) => {
            route.iter().for_each(|route| route.edge.count_denied_request());
            own_reply(StatusCode::FORBIDDEN, &rule)
        }
        Err(_elapsed) => {
            if let Some((open, route)) = exchange.in_flight.open.as_ref().zip(route.as_ref()) {
                open.0.record_response(true, &route.candidates.backends);
            }
            own_reply(StatusCode::GATEWAY_TIMEOUT, "the service has not answered within its `orch_timeout`")
        }
    };
    route.inspect(|route| route.edge.count_request(reply.status().as_u16(), began.elapsed()));
    if reply.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(switch_protocols(attempt.request.upgrade, reply, exchange));
    }
    let reply = if matches!(reply.body(), Content::Own(_)) && is_grpc { grpc_refusal(&reply) } else { reply };
    Ok(reply.map(|content| ResponseBody { content, exchange: Some(exchange) }))
}

struct SendRequest<'a> {
    target: &'a Target,
    http2: Arc<http2::Pool>,
    /// Of the task. Requests of HTTP/2 may outlive it.
    socket: RawFd,
    request: TaskRequest,
    was_retried: AtomicBool,
}

impl SendRequest<'_> {
    /// Takes the cost of the retry from the budget.
    fn may_retry(&self, route: &Route, status: StatusCode) -> bool {
        let borrow = |debt| Some(debt + RETRY_COST).filter(|debt| *debt <= MAX_RETRY_DEBT);
        route.http.as_ref().is_some_and(|options| options.retried_statuses.contains(&status.as_u16()))
            && self.request.is_repeatable()
            && !self.was_retried.swap(true, Ordering::Relaxed)
            && self.target.retry_debt.fetch_update(Ordering::Relaxed, Ordering::Relaxed, borrow).is_ok()
    }
}

impl Attempt for SendRequest<'_> {
    type Answer = Reply;

    /// The server drops other requests with their tasks. It does not look past an unread body.
    fn is_abandoned(&self) -> bool {
        self.request.head.version < Version::HTTP_2 && orch_host::sockets::has_hung_up(self.socket)
    }

    async fn attempt(
        &self,
        route: &Route,
        backend: &Backend,
        metered: &mut MeteredRequest,
    ) -> Result<Reply, FailedAttempt<CallFailure>> {
        let answered = |reply| CallFailure::Answered(Box::new(reply));
        let sent = match self.request.send(&self.target.caller.http1, &self.http2, backend.remote()).await {
            Err(SendError::Refused(error)) => return Err(refusal(error, route, backend, metered)),
            Err(SendError::Broken(_)) if self.request.body.has_failed() => {
                metered.excuse();
                return Err(FailedAttempt::Final(answered(own_reply(
                    StatusCode::BAD_REQUEST,
                    "the request has broken off",
                ))));
            }
            Err(SendError::Broken(error)) if http2::is_unprocessed(&error) => {
                metered.excuse();
                let failed =
                    if self.request.body.is_empty() { FailedAttempt::Repeatable } else { FailedAttempt::Final };
                return Err(failed(CallFailure::StreamRefused));
            }
            sent => sent,
        };
        let good = sent.as_ref().ok().filter(|reply| !is_server_error(reply));
        backend.record_response(good.is_none(), &route.candidates.backends);
        match good {
            Some(reply) => {
                metered.answered();
                metered.watch_body(|| body_kind(reply));
            }
            None => metered.failed(),
        }
        match sent {
            Ok(reply) if self.may_retry(route, reply.status()) => Err(FailedAttempt::Repeatable(answered(reply))),
            Ok(reply) => Ok(reply),
            Err(error) => {
                backend.log_failure(&route.destination.name, &error);
                let failure = answered(own_reply(StatusCode::BAD_GATEWAY, "the service did not answer"));
                Err(if self.request.is_repeatable() {
                    FailedAttempt::Repeatable(failure)
                } else {
                    FailedAttempt::Final(failure)
                })
            }
        }
    }
}
