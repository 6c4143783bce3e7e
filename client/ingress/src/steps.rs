//! The steps of routes: redirects, logins, limits, and changes of what an instance gets.

use std::borrow::Cow;
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD,
    AUTHORIZATION, CONTENT_LENGTH, HOST, ORIGIN, RETRY_AFTER, STRICT_TRANSPORT_SECURITY, WWW_AUTHENTICATE,
};
use ::http::uri::Authority;
use ::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use governor::clock::{Clock as _, DefaultClock};
use governor::state::keyed::HashMapStateStore;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiFuture, GaiResolver, Name};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use orch_failure::ErrorChain;
use orch_ingress_tags::{Action, Cors, ForwardAuth, RateLimit};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::auth_services::AuthServices;
use crate::passwords::Passwords;
use crate::request::{Outgoing, Pending, ResponseChange, is_of_proxies, remove_hop_by_hop, set};
use crate::response::{Content, Reply, refusal, too_long};
use crate::table::{Route, RouteName};
use crate::traffic::Exchange;
use crate::{Config, path, redirect};

/// Time for a server to decide about a request.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for it to accept a connection, after which another instance is asked.
const AUTH_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Log lines a minute about servers that cannot be asked.
const FAILURE_LINES: NonZeroU32 = NonZeroU32::new(6).expect("6 is not 0");

/// Clients that a limit remembers before it forgets those that have been quiet.
const MANY_CLIENTS: usize = 10_000;

/// What is left of a limit, by route.
type ByLimit<K, V> = Mutex<HashMap<(Arc<RouteName>, K), Arc<V>>>;

/// By client. Requests without the address that an `ipstrategy` asks for share one limit.
type Limiter = RateLimiter<Option<IpAddr>, HashMapStateStore<Option<IpAddr>>, DefaultClock>;

/// Applies the steps of routes.
pub(crate) struct Steps {
    config: Arc<Config>,
    passwords: Passwords,
    authorities: Client<HttpConnector<CheckedResolver>, Empty<Bytes>>,
    pub(crate) auth_services: ArcSwap<AuthServices>,
    /// Limits the log lines about servers for `forwardauth`.
    failures: DefaultDirectRateLimiter,
    limiters: ByLimit<RateLimit, Limiter>,
    places: ByLimit<u32, Semaphore>,
}

impl Steps {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        let resolver = CheckedResolver { config: Arc::clone(&config), names: GaiResolver::new() };
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.set_connect_timeout(Some(AUTH_CONNECT_TIMEOUT));
        let authorities = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        let (limiters, places) = (Mutex::default(), Mutex::default());
        let failures = RateLimiter::direct(Quota::per_minute(FAILURE_LINES));
        let (passwords, auth_services) = (Passwords::default(), ArcSwap::default());
        Self { config, passwords, authorities, auth_services, failures, limiters, places }
    }

    /// What an instance gets. An error is the response of a request that gets no further.
    pub(crate) async fn apply<'a>(
        &self,
        request: &'a Pending,
        route: &Route,
        exchange: &mut Exchange,
    ) -> Result<Outgoing<'a>, Box<Reply>> {
        let mut outgoing = Outgoing::new(request);
        for action in &route.router.actions {
            if let Err(mut reply) = self.step(action, request, route, exchange, &mut outgoing).await {
                outgoing.change_response(reply.headers_mut());
                return Err(reply);
            }
        }
        // A path that was cut in the middle of a segment, such as `/a../b`, must not lead out of what the route serves.
        if matches!(&outgoing.path, Cow::Owned(changed) if path::climbs(changed.path())) {
            return Err(refusal(StatusCode::BAD_REQUEST));
        }
        Ok(outgoing)
    }

    /// Each step sees the request as the one before has left it.
    async fn step(
        &self,
        action: &Action,
        request: &Pending,
        route: &Route,
        exchange: &mut Exchange,
        outgoing: &mut Outgoing<'_>,
    ) -> Result<(), Box<Reply>> {
        match action {
            Action::RedirectScheme { scheme, port, permanent } => {
                redirect::to_scheme(request, outgoing, scheme, *port, *permanent)?;
            }
            Action::RedirectRegex { pattern, replacement, permanent } => {
                redirect::by_pattern(request, outgoing, pattern, replacement, *permanent)?;
            }
            Action::Redirect { code, url } => redirect::as_fabio(request, outgoing, url, *code)?,
            Action::Respond(status) => return Err(refusal(StatusCode::from_u16(*status).unwrap_or_default())),
            Action::BasicAuth { users, realm, keeps_header, user_header } => {
                let Some(user) = Box::pin(self.user(&outgoing.headers, users)).await else { return Err(log_in(realm)) };
                outgoing.remove_claimed(|name| name == user_header.as_str().replace('_', "-"));
                set(outgoing.headers.to_mut(), user_header, &user);
                if !keeps_header {
                    outgoing.headers.to_mut().remove(AUTHORIZATION);
                }
            }
            Action::ForwardAuth(authority) => {
                Box::pin(self.ask(&request.method, &route.name, authority, outgoing)).await?;
            }
            Action::AllowClients(networks, strategy) => {
                let client = request.client_by(strategy);
                if !client.is_some_and(|client| networks.iter().any(|network| network.contains(&client))) {
                    return Err(refusal(StatusCode::FORBIDDEN));
                }
            }
            Action::RateLimit(limit, strategy) => self.check_rate(request.client_by(strategy), &route.name, *limit)?,
            Action::MaxOpenRequests(most) => {
                let mut all = self.places.lock();
                let places = all.entry((Arc::clone(&route.name), *most));
                let places = places.or_insert_with(|| Arc::new(Semaphore::new(usize::try_from(*most).unwrap_or(0))));
                let place = Arc::clone(places).try_acquire_owned();
                exchange.places.push(place.map_err(|_| refusal(StatusCode::TOO_MANY_REQUESTS))?);
            }
            Action::MaxBodyBytes(limit) => {
                if !request.body.limit(*limit) {
                    return Err(refusal(StatusCode::PAYLOAD_TOO_LARGE));
                }
            }
            Action::StripPrefix(prefixes) => {
                let _was_stripped = prefixes.iter().any(|prefix| outgoing.strip(prefix));
            }
            Action::StripPrefixRegex(patterns) => {
                let decoded = percent_decode_str(outgoing.path.path()).decode_utf8_lossy();
                let mut found = patterns.iter().map(|pattern| Ok(pattern.for_length(decoded.len())?.find(&decoded)));
                let found = found.find_map(Result::transpose).transpose().map_err(too_long)?;
                if let Some(prefix) = found.map(|prefix| prefix.as_str().to_owned()) {
                    outgoing.strip(&prefix);
                }
            }
            Action::AddPrefix(prefix) => {
                outgoing.set_path(&format!("{}{}", prefix.trim_end_matches('/'), outgoing.path.path()));
            }
            Action::ReplacePath(path) => outgoing.replace_path(path),
            Action::ReplacePathRegex { pattern, replacement } => {
                if let Cow::Owned(path) = pattern.replace_all(outgoing.path.path(), replacement).map_err(too_long)? {
                    outgoing.replace_path(&path);
                }
            }
            Action::RequestHeader(name, value) => set(outgoing.headers.to_mut(), name, value),
            Action::ResponseHeader(name, value) => {
                outgoing.response.push(ResponseChange::Set(name.clone(), value.clone()))
            }
            Action::StrictTransport { value, is_forced } => {
                if *is_forced || request.scheme == "https" {
                    outgoing.response.push(ResponseChange::Set(STRICT_TRANSPORT_SECURITY, value.clone()));
                }
            }
            Action::Cors(cors) => cross_origin(&request.method, cors, outgoing)?,
        }
        Ok(())
    }

    /// The user, if name and password are right.
    async fn user(
        &self,
        headers: &HeaderMap,
        users: &std::collections::BTreeMap<String, String>,
    ) -> Option<HeaderValue> {
        let given = headers.get(AUTHORIZATION)?.to_str().ok()?;
        let (scheme, encoded) = given.split_once(' ')?;
        let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let decoded = String::from_utf8(decoded).ok()?;
        let (user, password) = decoded.split_once(':')?;
        let hash = users.get(user)?;
        if self.passwords.is_right(password.to_owned(), hash).await { HeaderValue::from_str(user).ok() } else { None }
    }

    /// Asks another server whether the request may pass.
    async fn ask(
        &self,
        method: &Method,
        route: &RouteName,
        authority: &ForwardAuth,
        outgoing: &mut Outgoing<'_>,
    ) -> Result<(), Box<Reply>> {
        let mut answer = self.answer_of(authority, &route.namespace, method, outgoing).await.map_err(|error| {
            if self.failures.check().is_ok() {
                tracing::warn!(
                    service = route.service,
                    address = authority.address,
                    error,
                    "request for `forwardauth` failed"
                );
            }
            refusal(StatusCode::INTERNAL_SERVER_ERROR)
        })?;
        remove_hop_by_hop(answer.headers_mut());
        if !answer.status().is_success() {
            return Err(Box::new(answer.map(Content::Passed)));
        }
        let is_passed = |name: &str| {
            let is_named = authority.response_headers.iter().any(|named| named.as_str().replace('_', "-") == name);
            is_named || authority.response_pattern.as_ref().is_some_and(|pattern| pattern.regex().is_match(name))
        };
        outgoing.remove_claimed(is_passed);
        for (name, value) in answer.headers().iter().filter(|(name, _)| is_passed(&name.as_str().replace('_', "-"))) {
            outgoing.headers.to_mut().append(name, value.clone());
        }
        Ok(())
    }

    async fn answer_of(
        &self,
        authority: &ForwardAuth,
        namespace: &str,
        method: &Method,
        outgoing: &Outgoing<'_>,
    ) -> Result<Response<Incoming>, String> {
        let uri: Uri = authority.address.parse().map_err(|_| "its address is not a URL")?;
        self.config.check_authority(&uri)?;
        let mut question = Request::new(Empty::new());
        *question.uri_mut() = uri;
        let is_sent = |name: &HeaderName| {
            let is_named = authority.request_headers.is_empty() || authority.request_headers.contains(name);
            (is_named || is_of_proxies(name)) && name != HOST && name != CONTENT_LENGTH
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
        timeout(AUTH_TIMEOUT, self.send(question, namespace)).await.map_err(|_| "no answer in time")?
    }

    /// Sends a question to the first instance of the named service that accepts it, or to what the machine's resolver finds.
    async fn send(&self, question: Request<Empty<Bytes>>, namespace: &str) -> Result<Response<Incoming>, String> {
        let found = self.auth_services.load().addresses(question.uri(), namespace, &self.config.addresses);
        let mut refused = None;
        for address in found.iter().flatten() {
            let addressed = addressed_to(&question, *address).ok_or("its address is not a URL")?;
            match self.authorities.request(addressed).await {
                Err(error) if error.is_connect() => refused = Some(format!("{address}: {}", ErrorChain(&error))),
                answer => return answer.map_err(|error| format!("{address}: {}", ErrorChain(&error))),
            }
        }
        if let Some(error) = refused {
            return Err(error);
        }
        // Also for the name of a service, which a Consul beside this cluster may know.
        let context =
            if found.is_some() { "the service has no usable instance, and the resolver failed: " } else { "" };
        self.authorities.request(question).await.map_err(|error| format!("{context}{}", ErrorChain(&error)))
    }

    fn check_rate(&self, client: Option<IpAddr>, name: &Arc<RouteName>, limit: RateLimit) -> Result<(), Box<Reply>> {
        let limiter = Arc::clone(self.limiters.lock().entry((Arc::clone(name), limit)).or_insert_with(|| {
            let quota = Quota::with_period(limit.period / limit.average.max(1));
            let quota = quota.unwrap_or_else(|| Quota::per_second(NonZeroU32::MAX));
            Arc::new(RateLimiter::hashmap(quota.allow_burst(NonZeroU32::new(limit.burst).unwrap_or(NonZeroU32::MIN))))
        }));
        if limiter.len() > MANY_CLIENTS {
            limiter.retain_recent();
        }
        limiter.check_key(&client).map_err(|refused| {
            let seconds = refused.wait_time_from(limiter.clock().now()).as_millis().div_ceil(1000);
            let mut reply = refusal(StatusCode::TOO_MANY_REQUESTS);
            reply.headers_mut().insert(RETRY_AFTER, u64::try_from(seconds).unwrap_or(u64::MAX).max(1).into());
            reply
        })
    }
}

/// A copy of a request that goes to `address`, and keeps the name in its `Host` header.
fn addressed_to(request: &Request<Empty<Bytes>>, address: SocketAddr) -> Option<Request<Empty<Bytes>>> {
    let (mut copy, mut uri) = (request.clone(), request.uri().clone().into_parts());
    let name = uri.authority.replace(Authority::try_from(address.to_string()).ok()?)?;
    copy.headers_mut().insert(HOST, HeaderValue::from_str(name.as_str()).ok()?);
    *copy.uri_mut() = Uri::from_parts(uri).ok()?;
    Some(copy)
}

/// Answers the question of a browser whether a page of another origin may send a request, or adds what lets the page read
/// the response.
fn cross_origin(method: &Method, cors: &Cors, outgoing: &mut Outgoing<'_>) -> Result<(), Box<Reply>> {
    let origin = outgoing.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let listed = cors.origins.iter().map(String::as_str).find(|allowed| *allowed == "*" || *allowed == origin);
    let allows =
        |pattern: &orch_ingress_tags::Pattern| pattern.for_length(origin.len()).is_ok_and(|it| it.is_match(origin));
    let matching = || cors.origin_patterns.iter().any(allows).then_some(origin);
    let mut headers = vec![
        (ACCESS_CONTROL_ALLOW_ORIGIN, listed.or_else(matching).unwrap_or_default()),
        (ACCESS_CONTROL_ALLOW_CREDENTIALS, if cors.with_credentials { "true" } else { "" }),
    ];
    let is_preflight =
        method == Method::OPTIONS && !origin.is_empty() && outgoing.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let max_age = cors.max_age.to_string();
    if is_preflight {
        headers.push((ACCESS_CONTROL_ALLOW_METHODS, &cors.methods));
        headers.extend([(ACCESS_CONTROL_ALLOW_HEADERS, &*cors.headers), (ACCESS_CONTROL_MAX_AGE, &max_age)]);
    } else {
        headers.push((ACCESS_CONTROL_EXPOSE_HEADERS, &cors.exposed_headers));
    }
    let valid = headers.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::from_str(text).ok()?)));
    let headers: Vec<_> = valid.filter(|(_, value)| !value.is_empty()).collect();
    if is_preflight {
        let mut reply = refusal(StatusCode::OK);
        reply.headers_mut().extend(headers);
        return Err(reply);
    }
    outgoing.response.extend(headers.into_iter().map(|(name, value)| ResponseChange::Set(name, value)));
    outgoing.response.extend(cors.varies.then_some(ResponseChange::VaryByOrigin));
    Ok(())
}

fn log_in(realm: &str) -> Box<Reply> {
    let mut reply = refusal(StatusCode::UNAUTHORIZED);
    if let Ok(value) = HeaderValue::from_str(&format!("Basic realm=\"{realm}\"")) {
        reply.headers_mut().insert(WWW_AUTHENTICATE, value);
    }
    reply
}

impl Config {
    /// Refuses servers that only this machine reaches: jobs can name any.
    pub(crate) fn check_authority(&self, uri: &Uri) -> Result<(), String> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(80);
        // Names are checked when they are resolved.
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
        let (config, found): (_, GaiFuture) = (Arc::clone(&self.config), self.names.call(name));
        Box::pin(async move {
            let is_allowed = |address: &SocketAddr| config.addresses.address_of(&address.ip().to_string(), 80).is_ok();
            let found: Vec<_> = found.await?.filter(is_allowed).collect();
            if found.is_empty() { Err(io::Error::other("no address for services")) } else { Ok(found.into_iter()) }
        })
    }
}
