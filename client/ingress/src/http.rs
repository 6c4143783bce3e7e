//! Passing HTTP requests on to instances, and their responses back.

use std::convert::Infallible;
use std::sync::Arc;

use ::http::header::{CONNECTION, HOST, RETRY_AFTER, SET_COOKIE};
use ::http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use arc_swap::ArcSwap;
use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;
use orch_ingress_tags::{Router, Scheme, Target};
use orch_proxy::FastMap;
use orch_proxy::backend::Backend;
use orch_proxy::body::is_grpc;
use orch_proxy::connect::{SendError, is_denial, is_tls_failure};
use orch_proxy::dispatch::{Candidates, Dispatch, FailedAttempt, InFlight, dispatch};
use orch_proxy::headers::remove_hop_by_hop;
use orch_proxy::http1::InstanceRequest;
use orch_proxy::http2::is_unprocessed;
use orch_proxy::response::{
    ResponseBody, body_kind, grpc_refusal, is_invalid_switch, is_server_error, switch_protocols,
};
use orch_proxy::transport::{Clients, Transport};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::Config;
use crate::access_log::LoggedRequest;
use crate::middleware::MiddlewareRunner;
use crate::request::{ClientRequest, Connection, HttpConnection, Outgoing};
use crate::response::{Content, Reply, refusal};
use crate::table::{Service, Table, TableWatch};
use crate::tls::CertificateStore;
use crate::traffic::{Exchange, Traffic};

/// Requests that one thread holds at the same time; further ones are refused at once.
const MAX_HELD: usize = 10_000;

/// The path of ACME's HTTP-01 challenges.
const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// The HTTP proxy of one thread, with its own connections to instances.
pub(crate) struct Proxy {
    config: Arc<Config>,
    table: watch::Receiver<Arc<Table>>,
    certificates: Arc<ArcSwap<CertificateStore>>,
    pub(crate) traffic: Arc<Traffic>,
    middlewares: Arc<MiddlewareRunner>,
    plain: Clients,
    /// For instances that speak HTTPS and name no transport.
    verified: Clients,
    unverified: Clients,
    /// By name of the transport.
    transports: FastMap<String, Clients>,
    held: Semaphore,
}

impl Proxy {
    pub(crate) fn new(
        config: Arc<Config>,
        table: watch::Receiver<Arc<Table>>,
        certificates: Arc<ArcSwap<CertificateStore>>,
        traffic: Arc<Traffic>,
        middlewares: Arc<MiddlewareRunner>,
    ) -> Self {
        Self {
            transports: config.transports.iter().map(|(name, transport)| (name.clone(), transport.clients())).collect(),
            middlewares,
            config,
            table,
            certificates,
            traffic,
            plain: Clients::plain(),
            verified: Transport::default().clients(),
            unverified: Transport::unverified().clients(),
            held: Semaphore::new(MAX_HELD),
        }
    }

    /// Answers a request.
    pub(crate) async fn serve(
        self: Arc<Self>,
        connection: Arc<HttpConnection>,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody<Exchange>>, Infallible> {
        if let Some(answer) = self.challenge_answer(&request) {
            let content = Content::Own(Bytes::from(answer));
            return Ok(Response::new(ResponseBody { content, exchange: None }));
        }
        let from = &connection.from;
        let is_grpc = is_grpc(request.headers());
        let mut exchange = self.traffic.begin(|| LoggedRequest::new(from.client.ip().to_canonical(), &request));
        let is_http1_upload = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
        let mut reply = match ClientRequest::new(request, &connection, &self.config) {
            Ok(ref request) => {
                let tables = TableWatch::new(&self.table);
                let answered = dispatch(&mut HttpDispatch {
                    proxy: &self,
                    tables,
                    from,
                    request,
                    exchange: &mut exchange,
                    permit: None,
                    is_http1_upload,
                })
                .await;
                match answered {
                    Ok(reply) if reply.status() == StatusCode::SWITCHING_PROTOCOLS => {
                        exchange.status = reply.status().as_u16();
                        return Ok(switch_protocols(request.upgrade.clone(), reply, exchange));
                    }
                    Ok(reply) => reply,
                    Err(reply) => *reply,
                }
            }
            Err(status) => *refusal(status),
        };
        if is_http1_upload && matches!(reply.body(), Content::Own(_)) && !reply.status().is_informational() {
            // The body may never come, or not in time: the client must not send another request after it.
            reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        exchange.status = reply.status().as_u16();
        let reply =
            if is_grpc && reply.status() == StatusCode::SERVICE_UNAVAILABLE { grpc_refusal(&reply) } else { reply };
        Ok(reply.map(|content| ResponseBody { content, exchange: Some(exchange) }))
    }

    /// The answer to a CA's HTTP-01 challenge, if the request is one.
    fn challenge_answer(&self, request: &Request<Incoming>) -> Option<String> {
        let token = request.uri().path().strip_prefix(CHALLENGES)?;
        self.certificates.load().http_challenges.get(token).cloned()
    }

    /// `None` for a transport that the operator has not defined.
    fn clients(&self, target: &Target) -> Option<&Clients> {
        match (target.scheme, &target.transport) {
            (Scheme::Http | Scheme::H2c, _) => Some(&self.plain),
            (Scheme::Https, None) if target.skips_verification => Some(&self.unverified),
            (Scheme::Https, None) => Some(&self.verified),
            (Scheme::Https, Some(name)) => self.transports.get(name),
        }
    }

    /// Sends a request to one instance, and returns the head of its response. `None` stands for a request that cannot be sent.
    async fn send(
        &self,
        request: &ClientRequest,
        PreparedRoute { service, outgoing, .. }: &mut PreparedRoute<'_>,
        backend: &Backend,
    ) -> Option<Result<Reply, SendError>> {
        if service.target.replaces_host {
            outgoing.headers.to_mut().insert(HOST, HeaderValue::from_str(&backend.address).ok()?);
        }
        let clients = self.clients(&service.target)?;
        Some(if service.target.scheme == Scheme::H2c || is_grpc(&request.headers) {
            let request = outgoing.to_http2(request, service, &backend.address)?;
            Box::pin(clients.http2.send(backend.remote(), request)).await.map(|response| response.map(Content::Http2))
        } else {
            let ClientRequest { method, body, .. } = request;
            let Outgoing { path, headers, .. } = &*outgoing;
            let request = InstanceRequest { remote: backend.remote(), method, path, headers, body };
            clients.http1.send(request).await.map(|response| response.map(Content::Http1))
        })
    }
}

/// A request on its way to an instance. Its errors are the proxy's own responses.
struct HttpDispatch<'a> {
    proxy: &'a Proxy,
    tables: TableWatch<'a>,
    from: &'a Connection,
    request: &'a ClientRequest,
    exchange: &'a mut Exchange,
    /// The request's place among the held ones.
    permit: Option<SemaphorePermit<'a>>,
    is_http1_upload: bool,
}

/// A route, with the request as the route's middlewares have left it.
struct PreparedRoute<'a> {
    router: Arc<Router>,
    service: Arc<Service>,
    outgoing: Outgoing<'a>,
}

impl AsRef<Candidates> for PreparedRoute<'_> {
    fn as_ref(&self) -> &Candidates {
        &self.service.candidates
    }
}

impl<'a> Dispatch for HttpDispatch<'a> {
    type Route = PreparedRoute<'a>;
    type Answer = Reply;
    type Error = Box<Reply>;

    fn in_flight(&mut self) -> &mut InFlight {
        &mut self.exchange.in_flight
    }

    async fn route(&mut self, previous: Option<Self::Route>) -> Result<Self::Route, Box<Reply>> {
        let route = self.request.route(self.tables.current(), self.from).map_err(refusal)?;
        self.exchange.name = Some(Arc::clone(&route.name));
        if route.router.unsupported.is_some() {
            // The status 503, with the text of 501, which names the cause.
            let mut reply = refusal(StatusCode::NOT_IMPLEMENTED);
            *reply.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return Err(reply);
        }
        let service = Arc::clone(&route.service);
        // Middlewares count requests, and may ask other servers about them: once is enough.
        if let Some(previous) = previous.filter(|previous| Arc::ptr_eq(&previous.router, &route.router)) {
            return Ok(PreparedRoute { service, ..previous });
        }
        self.exchange.permits.clear();
        let outgoing = self.proxy.middlewares.apply(self.request, route, self.exchange).await?;
        Ok(PreparedRoute { router: Arc::clone(&route.router), service, outgoing })
    }

    async fn route_changed(&mut self) {
        self.tables.changed().await;
    }

    fn preferred(&self, route: &Self::Route) -> Option<Arc<Backend>> {
        self.request.preferred(&route.service)
    }

    async fn attempt(
        &mut self,
        route: &mut Self::Route,
        backend: &Backend,
    ) -> Result<Reply, FailedAttempt<Box<Reply>>> {
        let request = self.request;
        let sent = self.proxy.send(request, route, backend).await;
        let answered =
            sent.filter(|sent| !sent.as_ref().is_ok_and(|reply| is_invalid_switch(request.upgrade.as_ref(), reply)));
        let metered = &mut self.exchange.in_flight.metered;
        match &answered {
            // A request whose body has broken off is the client's fault.
            _ if request.body.has_failed() || request.body.is_too_large() => metered.excuse(),
            Some(Err(SendError::Refused(error))) if is_denial(error) => metered.excuse(),
            Some(Err(SendError::Broken(error))) if is_unprocessed(error) => metered.excuse(),
            Some(Ok(reply)) if !is_server_error(reply) => {
                metered.answered();
                metered.watch_body(|| body_kind(reply));
            }
            Some(Err(failure)) => {
                metered.failed();
                backend.log_failure(self.exchange.name.as_ref().map_or("", |name| &name.service), failure);
            }
            Some(Ok(_)) | None => metered.failed(),
        }
        let refuse = |status| route.refusal(status);
        match answered {
            Some(Ok(mut reply)) => {
                if reply.status() != StatusCode::SWITCHING_PROTOCOLS {
                    route.change_response(request, backend, reply.headers_mut());
                }
                Ok(reply)
            }
            Some(Err(SendError::Refused(error))) if is_tls_failure(&error) => {
                Err(FailedAttempt::Rejected(refuse(StatusCode::BAD_GATEWAY)))
            }
            Some(Err(SendError::Refused(error))) if is_denial(&error) => {
                let mut reply = refuse(StatusCode::FORBIDDEN);
                *reply.body_mut() = Content::Own("an intention denies calls from the ingress\n".into());
                Err(FailedAttempt::Rejected(reply))
            }
            Some(Err(SendError::Refused(_))) => Err(FailedAttempt::Refused),
            Some(Err(SendError::Broken(error))) if is_unprocessed(&error) && request.body.is_empty() => {
                Err(FailedAttempt::Repeatable(refuse(StatusCode::BAD_GATEWAY)))
            }
            Some(Err(SendError::Broken(_))) | None => Err(if request.body.is_too_large() {
                FailedAttempt::Final(refuse(StatusCode::PAYLOAD_TOO_LARGE))
            } else if request.body.has_failed() {
                FailedAttempt::Final(refuse(StatusCode::BAD_REQUEST))
            } else if request.is_repeatable() {
                FailedAttempt::Repeatable(refuse(StatusCode::BAD_GATEWAY))
            } else {
                FailedAttempt::Final(refuse(StatusCode::BAD_GATEWAY))
            }),
        }
    }

    /// Held requests are limited, because one connection of HTTP/2 can open many.
    fn may_hold(&mut self, _: &Self::Route) -> bool {
        self.permit = self.permit.take().or_else(|| self.proxy.held.try_acquire().ok());
        self.permit.is_some()
    }

    /// The server drops other requests with their clients. It does not look past an unread body.
    fn is_abandoned(&self) -> bool {
        self.is_http1_upload && self.from.has_hung_up()
    }

    /// The status 503, with the reason if the start of a sleeping service has failed.
    fn unavailable(&self, route: &Self::Route) -> Box<Reply> {
        let mut reply = route.refusal(StatusCode::SERVICE_UNAVAILABLE);
        if let Some(reason) = route.service.candidates.start_failure() {
            *reply.body_mut() = Content::Own(format!("the service could not be started: {reason}\n").into());
            reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
        }
        reply
    }
}

impl PreparedRoute<'_> {
    /// A response of the proxy itself. A page of another origin can only read it with the headers that middlewares add.
    fn refusal(&self, status: StatusCode) -> Box<Reply> {
        let mut reply = refusal(status);
        self.outgoing.change_response(reply.headers_mut());
        reply
    }

    /// Prepares the headers of an instance's response for the client.
    fn change_response(&self, request: &ClientRequest, backend: &Backend, headers: &mut HeaderMap) {
        remove_hop_by_hop(headers);
        self.outgoing.change_response(headers);
        // Only if the client lacks it: caches do not keep a response with a cookie.
        if let Some(cookie) = &self.service.target.sticky
            && request.preferred(&self.service).is_none_or(|named| named.id != backend.id)
            && let Ok(value) = HeaderValue::from_str(&cookie.header(&backend.cookie))
        {
            headers.append(SET_COOKIE, value);
        }
    }
}

#[cfg(test)]
mod tests;
