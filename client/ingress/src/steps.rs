//! The steps of routes: redirects, logins, limits, and changes of what an instance gets.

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
    AUTHORIZATION, CONTENT_LENGTH, HOST, LOCATION, ORIGIN, RETRY_AFTER, VARY, WWW_AUTHENTICATE,
};
use ::http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use governor::clock::DefaultClock;
use governor::state::keyed::HashMapStateStore;
use governor::{Quota, RateLimiter};
use http_body_util::Empty;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiFuture, GaiResolver, Name};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use orch_ingress_tags::{Action, Cors, RateLimit};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Config;
use crate::passwords::Passwords;
use crate::request::{Outgoing, Pending, remove_hop_by_hop, set};
use crate::response::Content;
use crate::table::{Route, RouteName};
use crate::traffic::Exchange;

/// Time for a server to decide about a request.
const AUTH_TIMEOUT: Duration = Duration::from_secs(30);

/// Clients that a limit remembers before it forgets those that have been quiet.
const MANY_CLIENTS: usize = 10_000;

/// What is left of a limit, by route.
type ByLimit<K, V> = Mutex<HashMap<(Arc<RouteName>, K), Arc<V>>>;

type Limiter = RateLimiter<IpAddr, HashMapStateStore<IpAddr>, DefaultClock>;

/// A response of the proxy itself, or of a server that it has asked.
pub(crate) type Reply = Response<Content>;

/// Applies the steps of routes.
pub(crate) struct Steps {
    config: Arc<Config>,
    passwords: Passwords,
    authorities: Client<HttpConnector<CheckedResolver>, Empty<Bytes>>,
    limiters: ByLimit<RateLimit, Limiter>,
    places: ByLimit<u32, Semaphore>,
}

impl Steps {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        let resolver = CheckedResolver { config: Arc::clone(&config), names: GaiResolver::new() };
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.set_connect_timeout(Some(AUTH_TIMEOUT));
        let authorities = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        let (limiters, places) = (Mutex::default(), Mutex::default());
        Self { config, passwords: Passwords::default(), authorities, limiters, places }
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
            match action {
                Action::RedirectScheme { .. } | Action::RedirectRegex { .. } | Action::Redirect { .. } => {
                    redirect(request, action).map_or(Ok(()), Err)?;
                }
                Action::BasicAuth { users, realm, keeps_header } => {
                    let Some(user) = Box::pin(self.user(request, users)).await else { return Err(log_in(realm)) };
                    set(outgoing.headers.to_mut(), &HeaderName::from_static("x-forwarded-user"), &user);
                    if !keeps_header {
                        outgoing.headers.to_mut().remove(AUTHORIZATION);
                    }
                }
                Action::ForwardAuth { address, response_headers } => {
                    Box::pin(self.ask(request, address, response_headers, &mut outgoing)).await?;
                }
                Action::AllowClients(networks) => {
                    if !networks.iter().any(|network| network.contains(&request.client)) {
                        return Err(refusal(StatusCode::FORBIDDEN));
                    }
                }
                Action::RateLimit(limit) => self.check_rate(request.client, &route.name, *limit)?,
                Action::MaxOpenRequests(most) => {
                    let mut all = self.places.lock();
                    let places = all.entry((Arc::clone(&route.name), *most));
                    let places =
                        places.or_insert_with(|| Arc::new(Semaphore::new(usize::try_from(*most).unwrap_or(0))));
                    let place = Arc::clone(places).try_acquire_owned();
                    exchange.places.push(place.map_err(|_| refusal(StatusCode::TOO_MANY_REQUESTS))?);
                }
                Action::MaxBodyBytes(limit) => {
                    if !request.body.limit(*limit) {
                        return Err(refusal(StatusCode::PAYLOAD_TOO_LARGE));
                    }
                }
                Action::StripPrefix(prefixes) => {
                    let path = outgoing.path.path();
                    let prefix = prefixes.iter().find(|prefix| path.starts_with(prefix.as_str()));
                    prefix.into_iter().for_each(|prefix| outgoing.strip(prefix));
                }
                Action::StripPrefixRegex(patterns) => {
                    let path = outgoing.path.path();
                    let prefix =
                        patterns.iter().find_map(|pattern| pattern.regex().find(path)).map(|it| it.as_str().to_owned());
                    prefix.into_iter().for_each(|prefix| outgoing.strip(&prefix));
                }
                Action::AddPrefix(prefix) => {
                    outgoing.set_path(&format!("{}{}", prefix.trim_end_matches('/'), outgoing.path.path()));
                }
                Action::ReplacePath(path) => outgoing.set_path(path),
                Action::ReplacePathRegex { pattern, replacement } => {
                    let path = pattern.regex().replace(outgoing.path.path(), replacement.as_str()).into_owned();
                    outgoing.set_path(&path);
                }
                Action::RequestHeader(name, value) => set(outgoing.headers.to_mut(), name, value),
                Action::ResponseHeader(name, value) => outgoing.response.push((name.clone(), value.clone())),
                Action::Cors(cors) => cross_origin(request, cors, &mut outgoing)?,
            }
        }
        Ok(outgoing)
    }

    /// The user, if name and password are right.
    async fn user(&self, request: &Pending, users: &std::collections::BTreeMap<String, String>) -> Option<HeaderValue> {
        let given = request.headers.get(AUTHORIZATION)?.to_str().ok()?;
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
        request: &Pending,
        address: &str,
        response_headers: &[HeaderName],
        outgoing: &mut Outgoing<'_>,
    ) -> Result<(), Box<Reply>> {
        let failed = || refusal(StatusCode::INTERNAL_SERVER_ERROR);
        let uri: Uri = address.parse().map_err(|_| failed())?;
        self.config.check_authority(&uri).map_err(|_| failed())?;
        let mut question = Request::new(Empty::new());
        *question.uri_mut() = uri;
        let headers = question.headers_mut();
        *headers = request.headers.clone();
        remove_hop_by_hop(headers);
        headers.remove(HOST);
        headers.remove(CONTENT_LENGTH);
        for (name, value) in
            [("x-forwarded-method", request.method.as_str()), ("x-forwarded-uri", request.path.as_str())]
        {
            let value = HeaderValue::from_str(value).map_err(|_| failed())?;
            headers.insert(HeaderName::from_static(name), value);
        }
        let answer = timeout(AUTH_TIMEOUT, self.authorities.request(question)).await;
        let Ok(Ok(mut answer)) = answer else { return Err(failed()) };
        if !answer.status().is_success() {
            remove_hop_by_hop(answer.headers_mut());
            return Err(Box::new(answer.map(Content::Passed)));
        }
        for name in response_headers {
            outgoing.headers.to_mut().remove(name);
            for value in answer.headers().get_all(name) {
                outgoing.headers.to_mut().append(name, value.clone());
            }
        }
        Ok(())
    }

    fn check_rate(&self, client: IpAddr, name: &Arc<RouteName>, limit: RateLimit) -> Result<(), Box<Reply>> {
        let limiter = Arc::clone(self.limiters.lock().entry((Arc::clone(name), limit)).or_insert_with(|| {
            let quota = Quota::with_period(limit.period / limit.average.max(1));
            let quota = quota.unwrap_or_else(|| Quota::per_second(NonZeroU32::MAX));
            Arc::new(RateLimiter::hashmap(quota.allow_burst(NonZeroU32::new(limit.burst).unwrap_or(NonZeroU32::MIN))))
        }));
        if limiter.len() > MANY_CLIENTS {
            limiter.retain_recent();
        }
        limiter.check_key(&client).map_err(|_| {
            let mut reply = refusal(StatusCode::TOO_MANY_REQUESTS);
            reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            reply
        })
    }
}

/// Answers the question of a browser whether a page of another origin may send a request, or adds what lets the page read
/// the response.
fn cross_origin(request: &Pending, cors: &Cors, outgoing: &mut Outgoing<'_>) -> Result<(), Box<Reply>> {
    let Some(origin) = request.headers.get(ORIGIN) else { return Ok(()) };
    let is_any = cors.origins.iter().any(|allowed| allowed == "*");
    let is_allowed = is_any || cors.origins.iter().any(|allowed| origin == allowed.as_str());
    let mut headers = vec![(VARY, HeaderValue::from_static("Origin"))];
    let mut set = |name: HeaderName, text: &str| {
        if let Some(value) = HeaderValue::from_str(text).ok().filter(|value| !value.is_empty()) {
            headers.push((name, value));
        }
    };
    if is_allowed {
        let origin = if is_any && !cors.with_credentials { "*" } else { origin.to_str().unwrap_or_default() };
        set(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        set(ACCESS_CONTROL_ALLOW_CREDENTIALS, if cors.with_credentials { "true" } else { "" });
    }
    let is_question = request.method == Method::OPTIONS && request.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if !is_question {
        set(ACCESS_CONTROL_EXPOSE_HEADERS, &cors.exposed_headers);
        outgoing.response.extend(headers);
        return Ok(());
    }
    if is_allowed {
        set(ACCESS_CONTROL_ALLOW_METHODS, &cors.methods);
        set(ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers);
        set(ACCESS_CONTROL_MAX_AGE, &cors.max_age.map(|age| age.to_string()).unwrap_or_default());
    }
    let mut reply = refusal(StatusCode::OK);
    reply.headers_mut().extend(headers);
    Err(reply)
}

/// A response without a body of its own.
pub(crate) fn refusal(status: StatusCode) -> Box<Reply> {
    let body = match status {
        StatusCode::NOT_FOUND => "no service is served at this address\n",
        StatusCode::SERVICE_UNAVAILABLE => "the service has no instance that can answer\n",
        StatusCode::NOT_IMPLEMENTED => "the tags of the service ask for something that this proxy does not support\n",
        StatusCode::BAD_GATEWAY => "the service did not answer\n",
        StatusCode::TOO_MANY_REQUESTS => "too many requests\n",
        StatusCode::PAYLOAD_TOO_LARGE => "the request is too large\n",
        StatusCode::FORBIDDEN => "not allowed from this address\n",
        _ => "",
    };
    let mut reply = Response::new(Content::Own(Bytes::from_static(body.as_bytes())));
    *reply.status_mut() = status;
    Box::new(reply)
}

fn log_in(realm: &str) -> Box<Reply> {
    let mut reply = refusal(StatusCode::UNAUTHORIZED);
    if let Ok(value) = HeaderValue::from_str(&format!("Basic realm=\"{realm}\"")) {
        reply.headers_mut().insert(WWW_AUTHENTICATE, value);
    }
    reply
}

/// The response of a route that leads elsewhere, if it does for this request.
fn redirect(request: &Pending, action: &Action) -> Option<Box<Reply>> {
    let authority = || request.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let (url, permanent) = match action {
        Action::RedirectScheme { scheme, port, permanent } if scheme != request.scheme => {
            let port = port.filter(|port| ![80, 443].contains(port)).map(|port| format!(":{port}")).unwrap_or_default();
            (format!("{scheme}://{}{port}{}", request.host, request.path), *permanent)
        }
        Action::RedirectRegex { pattern, replacement, permanent } => {
            let url = format!("{}://{}{}", request.scheme, authority(), request.path);
            pattern
                .regex()
                .is_match(&url)
                .then(|| (pattern.regex().replace(&url, replacement.as_str()).into_owned(), *permanent))?
        }
        Action::Redirect { code, url } => (url.replace("$path", request.path.as_str()), [301, 308].contains(code)),
        _ => return None,
    };
    let status = match (request.method == Method::GET || request.method == Method::HEAD, permanent) {
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (true, false) => StatusCode::FOUND,
        (false, true) => StatusCode::PERMANENT_REDIRECT,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
    };
    let mut reply = refusal(status);
    reply.headers_mut().insert(LOCATION, HeaderValue::from_str(&url).ok()?);
    Some(reply)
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
