//! Passing HTTP requests on to instances, and their responses back.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ::http::header::{CONNECTION, CONTENT_TYPE, HOST, RETRY_AFTER, SET_COOKIE};
use ::http::{HeaderName, HeaderValue, Request, Response, StatusCode, Version};
use arc_swap::ArcSwap;
use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use orch_failure::Backoff;
use orch_ingress_tags::{Scheme, Target};
use orch_proxy::FastMap;
use orch_proxy::backend::{Backend, choose};
use orch_proxy::body::is_grpc;
use orch_proxy::connect::{CONNECT_TIMEOUT, Failure, is_tls_failure};
use orch_proxy::http1::InstanceRequest;
use orch_proxy::transport::{Clients, Transport};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Config;
use crate::access_log::LoggedRequest;
use crate::request::{Connection, HttpConnection, Outgoing, Pending, remove_hop_by_hop};
use crate::response::{Content, Reply, ResponseBody, body_kind, is_server_error, refusal};
use crate::steps::Steps;
use crate::table::{Route, Service, Table};
use crate::tls::CertificateStore;
use crate::traffic::{Exchange, Traffic};

/// Requests that wait for an instance at the same time; others are answered at once.
const MAX_WAITING: usize = 10_000;
/// Pause before instances are tried again that have all refused. It doubles each time.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(20);
const LONGEST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Where a certificate authority looks for the answer to its challenge.
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// Passes requests on.
pub(crate) struct Proxy {
    config: Arc<Config>,
    table: watch::Receiver<Arc<Table>>,
    certificates: Arc<ArcSwap<CertificateStore>>,
    pub(crate) traffic: Arc<Traffic>,
    steps: Arc<Steps>,
    plain: Clients,
    /// For instances that speak HTTPS and name no transport.
    unverified: Clients,
    /// By name of the transport.
    transports: FastMap<String, Clients>,
    waiting: Semaphore,
}

impl Proxy {
    pub(crate) fn new(
        config: Arc<Config>,
        table: watch::Receiver<Arc<Table>>,
        certificates: Arc<ArcSwap<CertificateStore>>,
        traffic: Arc<Traffic>,
        steps: Arc<Steps>,
    ) -> Self {
        Self {
            transports: config.transports.iter().map(|(name, it)| (name.clone(), it.clients())).collect(),
            steps,
            config,
            table,
            certificates,
            traffic,
            plain: Clients::plain(),
            unverified: Transport::unverified().clients(),
            waiting: Semaphore::new(MAX_WAITING),
        }
    }

    /// Answers a request.
    pub(crate) async fn serve(
        self: Arc<Self>,
        connection: Arc<HttpConnection>,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        if let Some(answer) = self.challenge_answer(&request) {
            let content = Content::Own(Bytes::from(answer));
            return Ok(Response::new(ResponseBody { content, exchange: None }));
        }
        let from = &connection.from;
        let is_grpc = is_grpc(request.headers());
        let mut exchange = Some(self.traffic.begin(|| LoggedRequest::new(from.client.ip().to_canonical(), &request)));
        let is_http1_upload = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
        let mut reply = match Pending::new(request, &connection, &self.config) {
            Ok(ref request) => self.pass_on(from, request, &mut exchange).await.unwrap_or_else(|reply| *reply),
            Err(status) => *refusal(status),
        };
        if is_http1_upload && matches!(reply.body(), Content::Own(_)) && !reply.status().is_informational() {
            // The body may never come, or not in time: the client must not send another request after it.
            reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(exchange) = &mut exchange {
            exchange.status = reply.status().as_u16();
        }
        let reply =
            if is_grpc && reply.status() == StatusCode::SERVICE_UNAVAILABLE { grpc_unavailable(&reply) } else { reply };
        Ok(reply.map(|content| ResponseBody { content, exchange }))
    }

    /// The answer to a certificate authority that checks a host name.
    fn challenge_answer(&self, request: &Request<Incoming>) -> Option<String> {
        let token = request.uri().path().strip_prefix(CHALLENGES)?;
        self.certificates.load().http_challenges.get(token).cloned()
    }

    async fn pass_on(
        &self,
        from: &Connection,
        request: &Pending,
        exchange: &mut Option<Exchange>,
    ) -> Result<Reply, Box<Reply>> {
        let began = Instant::now();
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, LONGEST_RETRY_DELAY);
        let mut tried = Vec::new();
        let mut was_broken = false;
        let mut permit = None;
        let mut prepared: Option<(Arc<orch_ingress_tags::Router>, Outgoing<'_>)> = None;
        loop {
            let current = Arc::clone(&self.table.borrow());
            let route = request.route(&current, from).map_err(refusal)?;
            if let Some(exchange) = exchange {
                exchange.name = Some(Arc::clone(&route.name));
            }
            if route.router.unsupported.is_some() {
                let mut reply = refusal(StatusCode::NOT_IMPLEMENTED);
                *reply.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
                return Err(reply);
            }
            // Steps count requests, and may ask others about them: once is enough.
            let mut outgoing = match prepared.take() {
                Some((router, outgoing)) if Arc::ptr_eq(&router, &route.router) => outgoing,
                _ => {
                    let Some(exchange) = exchange else { return Err(refusal(StatusCode::INTERNAL_SERVER_ERROR)) };
                    exchange.places.clear();
                    self.steps.apply(request, route, exchange).await?
                }
            };
            let service = &route.service;
            let preferred = request.preferred(service).filter(|backend| !tried.contains(&backend.id));
            let backend = preferred.or_else(|| choose(&service.backends, &tried));
            let Some(backend) = backend else {
                // The service sleeps, its only instance is being replaced, or all have refused.
                exchange.iter_mut().for_each(|exchange| exchange.metered.hold(service.awaited.as_ref()));
                let deadline = service.patient_until(began);
                permit = permit.or_else(|| self.waiting.try_acquire().ok());
                if Instant::now() >= deadline || permit.is_none() {
                    return Err(unavailable(&outgoing, service));
                }
                prepared = Some((Arc::clone(&route.router), outgoing));
                let delay = backoff.next_delay();
                let next = if tried.is_empty() { deadline } else { deadline.min(Instant::now() + delay) };
                Box::pin(self.next_table(&current, next)).await;
                tried.clear();
                continue;
            };
            let attempt = self.attempt(request, &mut outgoing, route, &backend, exchange).await;
            if let Some(exchange) = exchange {
                if request.body.has_failed() || request.body.is_too_large() {
                    // A request whose body has broken off is the client's fault.
                    exchange.metered.excuse();
                } else if let Attempt::Answered(reply) = &attempt
                    && !is_server_error(reply)
                {
                    exchange.metered.answered();
                    exchange.metered.watch_body(|| body_kind(reply));
                } else {
                    exchange.metered.failed();
                }
            }
            match attempt {
                Attempt::Answered(reply) => return Ok(reply),
                // Waiting does not mend a certificate, or a wrong scheme.
                Attempt::TlsFailed if tried.len() + 1 >= service.backends.len() => {
                    return Err(refusal_after(&outgoing, StatusCode::BAD_GATEWAY));
                }
                Attempt::Refused | Attempt::TlsFailed => {
                    backend.pause();
                    tried.push(backend.id.clone());
                }
                Attempt::Broken if request.body.is_too_large() => {
                    return Err(refusal_after(&outgoing, StatusCode::PAYLOAD_TOO_LARGE));
                }
                Attempt::Broken if request.body.has_failed() => {
                    return Err(refusal_after(&outgoing, StatusCode::BAD_REQUEST));
                }
                // Only once: the request itself may be what ends the instance.
                Attempt::Broken if request.is_repeatable() && !was_broken => {
                    was_broken = true;
                    tried.push(backend.id.clone());
                }
                Attempt::Broken => return Err(refusal_after(&outgoing, StatusCode::BAD_GATEWAY)),
            }
            prepared = Some((Arc::clone(&route.router), outgoing));
        }
    }

    /// Waits for another table than `current`, until the deadline at most.
    async fn next_table(&self, current: &Arc<Table>, deadline: Instant) {
        let mut table = self.table.clone();
        drop(timeout_at(deadline, table.wait_for(|table| !Arc::ptr_eq(table, current))).await);
    }

    /// `None` for a transport that the operator has not defined.
    fn clients(&self, target: &Target) -> Option<&Clients> {
        match (target.scheme, &target.transport) {
            (Scheme::Http | Scheme::H2c, _) => Some(&self.plain),
            (Scheme::Https, None) => Some(&self.unverified),
            (Scheme::Https, Some(name)) => self.transports.get(name),
        }
    }

    async fn attempt(
        &self,
        request: &Pending,
        outgoing: &mut Outgoing<'_>,
        route: &Route,
        backend: &Arc<Backend>,
        exchange: &mut Option<Exchange>,
    ) -> Attempt {
        let target = &route.service.target;
        if let Some(exchange) = exchange {
            // The instance works on the request until the last byte of its response.
            exchange.open = Some(backend.begin());
            exchange.metered.attempt(backend.metered.as_ref());
        }
        if target.replaces_host {
            let Ok(host) = HeaderValue::from_str(&backend.address) else { return Attempt::Broken };
            outgoing.headers.to_mut().insert(HOST, host);
        }
        let Some(clients) = self.clients(target) else { return Attempt::Broken };
        let answered = if target.scheme == Scheme::H2c || is_grpc(&request.headers) {
            let Some(request) = outgoing.to_http2(request, &route.service, &backend.address) else {
                return Attempt::Broken;
            };
            Box::pin(clients.http2.send(&backend.address, request)).await.map(|response| response.map(Content::Passed))
        } else {
            let (Pending { method, body, .. }, Outgoing { path, headers, .. }) = (request, &*outgoing);
            let request = InstanceRequest { address: &backend.address, method, path, headers, body };
            clients.http1.send(request).await.map(|response| response.map(Content::Http1))
        };
        let mut response = match answered {
            Ok(response) => response,
            Err(failure) => {
                if !request.body.has_failed() && !request.body.is_too_large() {
                    backend.log_failure(&route.name.service, &failure);
                }
                return match failure {
                    Failure::Refused(error) if is_tls_failure(&error) => Attempt::TlsFailed,
                    Failure::Refused(_) => Attempt::Refused,
                    Failure::Broken(_) => Attempt::Broken,
                };
            }
        };
        backend.is_well();
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return switch_protocols(request, response, exchange).map_or(Attempt::Broken, Attempt::Answered);
        }
        remove_hop_by_hop(response.headers_mut());
        outgoing.change_response(response.headers_mut());
        // Only if the client lacks it: caches do not keep a response with a cookie.
        if let Some(cookie) = &target.sticky
            && request.preferred(&route.service).is_none_or(|named| named.id != backend.id)
            && let Ok(value) = HeaderValue::from_str(&cookie.header(&backend.cookie))
        {
            response.headers_mut().append(SET_COOKIE, value);
        }
        Attempt::Answered(response)
    }
}

/// A response of the proxy to a request that has passed all steps. A page of another origin can only read it with their headers.
fn refusal_after(outgoing: &Outgoing<'_>, status: StatusCode) -> Box<Reply> {
    let mut reply = refusal(status);
    outgoing.change_response(reply.headers_mut());
    reply
}

/// The status 503, with the reason if the start of a sleeping service has failed.
fn unavailable(outgoing: &Outgoing<'_>, service: &Service) -> Box<Reply> {
    let mut reply = refusal_after(outgoing, StatusCode::SERVICE_UNAVAILABLE);
    if let Some(reason) = service.start_failure() {
        *reply.body_mut() = Content::Own(format!("the service could not be started: {reason}\n").into());
        reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
    }
    reply
}

enum Attempt {
    Answered(Reply),
    /// No connection was made, so nothing was sent.
    Refused,
    /// The same, because the instance's certificate was rejected, or it does not speak TLS.
    TlsFailed,
    /// The connection ended before the response.
    Broken,
}

/// Copies bytes in both directions after a change of protocol, such as to WebSocket. `None` if the client has asked for none.
fn switch_protocols(request: &Pending, response: Reply, exchange: &mut Option<Exchange>) -> Option<Reply> {
    let (head, Content::Http1(body)) = response.into_parts() else { return None };
    let (client, mut instance) = (request.upgrade.clone()?, body.into_upgraded()?);
    let mut exchange = exchange.take()?;
    exchange.status = head.status.as_u16();
    exchange.metered.answered();
    tokio::spawn(async move {
        if let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, client).await {
            // Either side may end the connection in any way.
            drop(tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut instance).await);
        }
        drop(exchange);
    });
    Some(Response::from_parts(head, Content::Own(Bytes::new())))
}

/// The status 503 as gRPC says it, with the proxy's own text.
fn grpc_unavailable(refusal: &Reply) -> Reply {
    let mut reply = Response::new(Content::Own(Bytes::new()));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(HeaderName::from_static("grpc-status"), HeaderValue::from_static("14"));
    if let Content::Own(text) = refusal.body()
        && let Ok(message) = HeaderValue::from_bytes(text.trim_ascii())
    {
        headers.insert(HeaderName::from_static("grpc-message"), message);
    }
    reply
}

#[cfg(test)]
mod tests;
