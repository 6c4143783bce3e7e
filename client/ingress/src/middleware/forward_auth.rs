//! `forwardauth`: another server decides whether a request may pass.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::http::header::{CONTENT_LENGTH, HOST};
use ::http::uri::Authority;
use ::http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri};
use arc_swap::ArcSwap;
use bytes::Bytes;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use http_body_util::Empty;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiFuture, GaiResolver, Name};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use orch_failure::ErrorChain;
use orch_ingress_tags::ForwardAuth;
use orch_proxy::body::RequestBody;
use orch_proxy::connect::{Remote, SendError};
use orch_proxy::headers::{is_forwarding_header, remove_hop_by_hop};
use orch_proxy::http1::InstanceRequest;
use orch_proxy::transport::Clients;
use tokio::time::timeout;

use crate::auth_services::AuthServices;
use crate::request::Outgoing;
use crate::response::{Content, Reply, refusal};
use crate::table::RouteName;
use crate::{Config, mesh};

/// Time for a server to decide about a request.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for the server to accept a connection, after which another instance is asked.
const AUTH_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Log lines a minute about servers that cannot be asked.
const FAILURE_LINES: NonZeroU32 = NonZeroU32::new(6).expect("6 is not 0");

/// Asks the servers that routes name.
pub(crate) struct AuthClient {
    config: Arc<Config>,
    client: Client<HttpConnector<CheckedResolver>, Empty<Bytes>>,
    mesh_clients: Clients,
    pub(crate) services: ArcSwap<AuthServices>,
    /// Limits the log lines about failures.
    failures: DefaultDirectRateLimiter,
}

impl AuthClient {
    pub(super) fn new(config: Arc<Config>) -> Self {
        let resolver = CheckedResolver { config: Arc::clone(&config), names: GaiResolver::new() };
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.set_connect_timeout(Some(AUTH_CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        let failures = RateLimiter::direct(Quota::per_minute(FAILURE_LINES));
        Self { config, client, mesh_clients: Clients::plain(), services: ArcSwap::default(), failures }
    }

    /// Asks the server whether the request may pass. If not, the error is the server's response.
    pub(super) async fn authorize(
        &self,
        method: &Method,
        route: &RouteName,
        settings: &ForwardAuth,
        outgoing: &mut Outgoing<'_>,
    ) -> Result<(), Box<Reply>> {
        let mut answer = self.ask(settings, route, method, outgoing).await.map_err(|error| {
            if self.failures.check().is_ok() {
                tracing::warn!(
                    service = route.service,
                    address = settings.address,
                    error,
                    "request for `forwardauth` failed"
                );
            }
            refusal(StatusCode::INTERNAL_SERVER_ERROR)
        })?;
        remove_hop_by_hop(answer.headers_mut());
        if !answer.status().is_success() {
            return Err(Box::new(answer));
        }
        let is_passed = |name: &str| {
            let is_named = settings.response_headers.iter().any(|named| named.as_str().replace('_', "-") == name);
            is_named || settings.response_pattern.as_ref().is_some_and(|pattern| pattern.regex().is_match(name))
        };
        outgoing.remove_claimed(is_passed);
        for (name, value) in answer.headers().iter().filter(|(name, _)| is_passed(&name.as_str().replace('_', "-"))) {
            outgoing.headers.to_mut().append(name, value.clone());
        }
        Ok(())
    }

    async fn ask(
        &self,
        settings: &ForwardAuth,
        route: &RouteName,
        method: &Method,
        outgoing: &Outgoing<'_>,
    ) -> Result<Reply, String> {
        let uri: Uri = settings.address.parse().map_err(|_| "its address is not a URL")?;
        self.config.check_auth_server(&uri)?;
        let mut question = Request::new(Empty::new());
        *question.uri_mut() = uri;
        let is_sent = |name: &HeaderName| {
            let is_named = settings.request_headers.is_empty() || settings.request_headers.contains(name);
            (is_named || is_forwarding_header(name)) && name != HOST && name != CONTENT_LENGTH
        };
        let headers = question.headers_mut();
        for (name, value) in outgoing.headers.iter().filter(|(name, _)| is_sent(name)) {
            headers.append(name, value.clone());
        }
        remove_hop_by_hop(headers);
        for (name, value) in [("x-forwarded-method", method.as_str()), ("x-forwarded-uri", outgoing.path.as_str())] {
            let value = HeaderValue::from_str(value).map_err(|error| error.to_string())?;
            headers.insert(HeaderName::from_static(name), value);
        }
        timeout(AUTH_TIMEOUT, self.send(question, route)).await.map_err(|_| "no answer in time")?
    }

    /// Sends a question to the first instance of the named service that accepts it, or else to an address from the machine's resolver.
    async fn send(&self, question: Request<Empty<Bytes>>, route: &RouteName) -> Result<Reply, String> {
        if let Some(answer) = self.send_by_mesh_name(&question, route).await {
            return answer;
        }
        let namespace = &route.namespace;
        if let Some(answer) = self.send_in_mesh(&question, namespace).await {
            return answer;
        }
        let passed = |answer: ::http::Response<_>| answer.map(Content::Passed);
        let found = self.services.load().addresses(question.uri(), namespace, &self.config.addresses);
        let mut refused = None;
        for address in found.iter().flatten() {
            let addressed = addressed_to(&question, *address).ok_or("its address is not a URL")?;
            match self.client.request(addressed).await {
                Err(error) if error.is_connect() => refused = Some(format!("{address}: {}", ErrorChain(&error))),
                answer => return answer.map(passed).map_err(|error| format!("{address}: {}", ErrorChain(&error))),
            }
        }
        if let Some(error) = refused {
            return Err(error);
        }
        if self.services.load().is_declared(question.uri(), namespace) {
            return Err("the service has no usable instance".to_owned());
        }
        // Also for the name of a service, which a Consul beside this cluster may know.
        let context =
            if found.is_some() { "the service has no usable instance, and the resolver failed: " } else { "" };
        self.client.request(question).await.map(passed).map_err(|error| format!("{context}{}", ErrorChain(&error)))
    }

    /// `None` if the named service has no instances in the mesh.
    async fn send_in_mesh(&self, question: &Request<Empty<Bytes>>, namespace: &str) -> Option<Result<Reply, String>> {
        let url = question.uri();
        let instances = self.services.load().in_mesh(url, namespace);
        let mut refused = None;
        for instance in instances {
            let (address, dialer) =
                mesh::way_to(&instance, url.port_u16().or(Some(80)), &self.config.addresses).ok()?;
            match self.send_to(question, Remote { address: &address, dialer: dialer.as_deref() }).await? {
                Ok(answer) => return Some(Ok(answer)),
                Err(error @ SendError::Refused(_)) => refused = Some(Err(format!("{address}: {error}"))),
                Err(error @ SendError::Broken(_)) => return Some(Err(format!("{address}: {error}"))),
            }
        }
        refused
    }

    /// `None` if the host is no name of the mesh for the group behind the route.
    async fn send_by_mesh_name(
        &self,
        question: &Request<Empty<Bytes>>,
        route: &RouteName,
    ) -> Option<Result<Reply, String>> {
        let url = question.uri();
        let host = url.host()?;
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        if !route.may_be_in_mesh || is_address || orch_dns::ServiceName::of_host(host).is_some() {
            return None;
        }
        let (address, dialer) = mesh::way_to_host(route, host, url.port_u16().unwrap_or(80))?;
        match self.send_to(question, Remote { address: &address, dialer: Some(&dialer) }).await? {
            Err(SendError::Refused(error)) if error.kind() == io::ErrorKind::NotFound => None,
            answer => Some(answer.map_err(|error| format!("{host}: {error}"))),
        }
    }

    /// `None` if the URL lacks a part.
    async fn send_to(&self, question: &Request<Empty<Bytes>>, remote: Remote<'_>) -> Option<Result<Reply, SendError>> {
        let url = question.uri();
        let mut headers = question.headers().clone();
        headers.insert(HOST, HeaderValue::from_str(url.authority()?.as_str()).ok()?);
        let request = InstanceRequest {
            remote,
            method: question.method(),
            path: url.path_and_query()?,
            headers: &headers,
            body: &RequestBody::default(),
        };
        Some(self.mesh_clients.http1.send(request).await.map(|answer| answer.map(Content::Http1)))
    }
}

/// A copy of a request that goes to `address`, and keeps the name in its `Host` header.
fn addressed_to(request: &Request<Empty<Bytes>>, address: SocketAddr) -> Option<Request<Empty<Bytes>>> {
    let mut copy = request.clone();
    let mut uri = request.uri().clone().into_parts();
    let name = uri.authority.replace(Authority::try_from(address.to_string()).ok()?)?;
    copy.headers_mut().insert(HOST, HeaderValue::from_str(name.as_str()).ok()?);
    *copy.uri_mut() = Uri::from_parts(uri).ok()?;
    Some(copy)
}

impl Config {
    /// Refuses servers that only this machine reaches: jobs can name any.
    pub(crate) fn check_auth_server(&self, uri: &Uri) -> Result<(), String> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(80);
        // Names are checked when they are resolved. Until then an allowed address stands in, so that the port is checked.
        let address = if host.parse::<IpAddr>().is_ok() { host } else { "192.0.2.1" };
        self.addresses.address_of(address, port).map(drop)
    }
}

/// Resolves names, and leaves addresses out that only this machine reaches.
#[derive(Debug, Clone)]
struct CheckedResolver {
    config: Arc<Config>,
    names: GaiResolver,
}

impl tower_service::Service<Name> for CheckedResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        tower_service::Service::<Name>::poll_ready(&mut self.names, context)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let config = Arc::clone(&self.config);
        let found: GaiFuture = self.names.call(name);
        Box::pin(async move {
            let is_allowed = |address: &SocketAddr| config.addresses.address_of(&address.ip().to_string(), 80).is_ok();
            let found: Vec<_> = found.await?.filter(is_allowed).collect();
            if found.is_empty() { Err(io::Error::other("no address for services")) } else { Ok(found.into_iter()) }
        })
    }
}
