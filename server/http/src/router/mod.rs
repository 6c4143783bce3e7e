//! Receives requests, applies the rules that hold for all of them, and calls the handler of their route.

use std::sync::Arc;

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::State;
use axum::response::IntoResponse as _;
use http::header;
use orch_oidc::Providers;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::Instrument as _;

mod audit;
pub(crate) mod entrance;
mod table;

use self::audit::AuditedRequest;
use self::table::Table;
use crate::access::action::KnownAction;
use crate::access::{Attribution, Door, KnownCaller, Resolver, authorise, denied};
use crate::agent::Agent;
use crate::caches::replies::{Replies, RequestKey};
use crate::caches::row_texts::RowTexts;
use crate::caches::signing::Signers;
use crate::caches::survey::SurveyCache;
use crate::call::{Call, Shared};
use crate::error::{Error, Kind};
use crate::forward::region_rollout::OfferedRollout;
use crate::forward::{Answerer, other_region, to_leader, tunnel};
use crate::protocol::gzip;
use crate::protocol::params::{Params, decode_path};
use crate::protocol::unread_body::UnreadBody;
use crate::route::{Home, Verb};
use crate::routes::agent::HEALTH_PATH;
use crate::upgrade::Upgrades;
use crate::{Request, Response, limits, telemetry, ui};

/// The routers of an agent's HTTP API.
#[derive(Debug, Clone)]
pub struct Routers {
    /// For users.
    pub users: Router,
    /// For connections of clients: also serves their internal routes. Clients forward requests of their users, too.
    pub clients: Router,
    /// For connections between agents: also serves the servers' internal routes.
    pub servers: Router,
}

/// The router for users of an agent's HTTP API.
pub fn router(agent: Agent) -> Router {
    routers(agent).users
}

/// The routers of an agent's HTTP API.
pub fn routers(agent: Agent) -> Routers {
    routers_with(agent, &table::USERS, &table::CLIENTS)
}

/// The routers of an agent that is no server. A program that uses only these lacks the code of the servers' routes.
pub fn client_routers(agent: Agent) -> Routers {
    routers_with(agent, &table::USERS_OF_CLIENT, &table::USERS_OF_CLIENT)
}

fn routers_with(agent: Agent, users: &'static Table, clients: &'static Table) -> Routers {
    telemetry::describe();
    let agent = Arc::new(agent);
    let shared = Arc::new(Shared {
        callers: Arc::new(Resolver::new(&agent)),
        signers: Signers::default(),
        providers: Providers::default(),
        agent,
        waiting: Arc::new(Semaphore::new(limits::WAITING_READS)),
        parsers: Arc::new(Semaphore::new(limits::HCL_PARSERS)),
        read_threads: crate::call::threads::ReadThreads::new(),
        unsent_answers: Default::default(),
        monitors: Arc::new(Semaphore::new(limits::MONITORS)),
        intention_writes: tokio::sync::RwLock::default(),
        upgrades: Arc::new(Upgrades::new()),
        usage: SurveyCache::new(),
        mesh: SurveyCache::new(),
        job_texts: RowTexts::new(),
        replies: Replies::default(),
        started: Instant::now(),
    });
    let router = |audience| {
        let state = RouterState { shared: shared.clone(), audience, users, clients };
        Router::new().fallback(handle).with_state(state)
    };
    Routers { users: router(Audience::Users), clients: router(Audience::Clients), servers: router(Audience::Servers) }
}

/// The state of a router.
#[derive(Debug, Clone)]
struct RouterState {
    shared: Arc<Shared>,
    audience: Audience,
    users: &'static Table,
    clients: &'static Table,
}

/// The senders of the requests to a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Audience {
    Users,
    Clients,
    /// They also forward requests of clients.
    Servers,
}

impl RouterState {
    fn tables(&self) -> impl Iterator<Item = &'static Table> {
        let (is_client, is_server) = match self.audience {
            Audience::Users => (false, false),
            Audience::Clients => (true, false),
            Audience::Servers => (true, true),
        };
        let servers = is_server.then(|| &*table::SERVERS);
        servers.into_iter().chain(is_client.then_some(self.clients)).chain([self.users])
    }
}

async fn handle(State(state): State<RouterState>, mut request: Request) -> Response {
    let unread = UnreadBody::watch(&mut request);
    let mut response = respond_with_audit(&state, request).await;
    if let Some(unread) = unread {
        unread.discard(&mut response).await;
    }
    response
}

async fn respond_with_audit(state: &RouterState, mut request: Request) -> Response {
    let agent = &state.shared.agent;
    // Other agents have recorded what they forward.
    let trail = if state.audience == Audience::Users { agent.audit.as_ref() } else { None };
    let sends_attribution = Attribution::is_requested(request.headers());
    if trail.is_none() && !sends_attribution {
        return respond(state, request).await;
    }
    let audited = trail.map(|trail| AuditedRequest::begin(trail, &mut request));
    if let Some(audited) = &audited
        && let Err(error) = audited.received().await
    {
        return error.into_response();
    }
    let caller = KnownCaller::default();
    let action = KnownAction::default();
    request.extensions_mut().insert(caller.clone());
    request.extensions_mut().insert(action.clone());
    let mut response = Box::pin(respond(state, request)).await;
    let attribution = audit::attribute(agent, &caller, &action, &mut response).await;
    if let Some(audited) = &audited
        && let Err(error) = audited.completed(&attribution, response.status()).await
    {
        response = error.into_response();
    }
    if sends_attribution {
        // Users must not learn the name of what a refused request was about.
        let action = if state.audience == Audience::Users { None } else { attribution.action };
        Attribution { action, ..attribution }.send(response.headers_mut());
    }
    response
}

async fn respond(state: &RouterState, request: Request) -> Response {
    let started = Instant::now();
    let method = request.method().clone();
    let gzip_accepted = gzip::is_accepted(request.headers());
    let span = tracing::debug_span!("http.request", %method, path = request.uri().path());
    let response = async {
        let answered = Box::pin(answer(state, request)).await;
        answered.unwrap_or_else(|error| {
            if matches!(error.kind(), Kind::Internal | Kind::Unavailable) {
                tracing::warn!(%error, "request failed");
            } else {
                tracing::debug!(%error, "request refused");
            }
            error.into_response()
        })
    }
    .instrument(span)
    .await;
    let mut response = gzip::compress(response, gzip_accepted).await;
    if response.body().size_hint().exact().is_none() {
        // Otherwise nginx holds events and logs back until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", header::HeaderValue::from_static("no"));
    }
    for (name, value) in &state.shared.agent.info.response_headers {
        response.headers_mut().insert(name.clone(), value.clone());
    }
    telemetry::request(&method, response.status(), started.elapsed());
    response
}

async fn answer(state: &RouterState, mut request: Request) -> Result<Response, Error> {
    let shared = &state.shared;
    let path = decode_path(request.uri().path())?.into_owned();
    let verb = Verb::from_method(request.method()).ok_or_else(Error::method)?;
    let params = Params::parse(request.uri().query().unwrap_or(""))?;
    let mut found = state.tables().find_map(|table| table.find(&path));
    let mut route = found.and_then(|found| found.route(verb));
    let is_upgrade = request.headers().contains_key(header::UPGRADE);
    let changes = verb != Verb::Get || is_upgrade || route.is_some_and(|route| route.changes_on_get);
    shared.agent.info.allowed_hosts.check(&mut request, changes)?;
    match state.audience {
        Audience::Users => {
            entrance::check(&shared.agent, &request, &path, route.map(|route| route.contract.access))?;
            if Door::of(&request) != Door::TaskSocket {
                shared.callers.admit_at_port(request.headers_mut());
            }
        }
        Audience::Servers => drop(request.extensions_mut().insert(Door::Servers)),
        Audience::Clients => {}
    }
    let door = Door::of(&request);
    if changes && orch_telemetry::traces::is_enabled() {
        request.extensions_mut().insert(crate::call::traces::Arrival(crate::clock::now()));
    }
    if state.audience == Audience::Users && ui::serves(&path) {
        return ui::answer(&shared.agent.info.ui, &request, &path);
    }
    if !path.starts_with("/v1/") && !path.starts_with("/.well-known/") {
        return Err(Error::unknown_path());
    }
    if let Some(control) = &shared.agent.control
        && path != HEALTH_PATH
    {
        control.ensure_caught_up().await?;
    }
    let region = params.get("region");
    if shared.agent.info.check_region(region).is_err() {
        return other_region::forward(shared, region, request).await;
    }
    // Servers may know routes that this client does not.
    if shared.agent.control.is_none() && !found.is_some_and(|found| found.is_of_every_agent()) {
        let is_for_user = state.audience == Audience::Users && !is_upgrade;
        found = if is_for_user { table::CUT_OFF.find(&path) } else { None };
        route = found.and_then(|found| found.route(verb));
        match &shared.agent.local {
            Some(local) if route.is_some() && local.is_cut_off().await => {}
            _ => {
                if let Some(route) = route {
                    // Remembers the caller for a time without a server. The server decides about this request.
                    drop(shared.callers.caller(door, route.contract.access, request.headers(), None).await);
                }
                return tunnel(shared, request).await;
            }
        }
    }
    let found = found.ok_or_else(Error::unknown_path)?;
    let route = route.ok_or_else(Error::method)?;
    let changes = changes && !route.is_query;
    if let Some(action) = request.extensions().get::<KnownAction>().cloned() {
        audit::note_action(&action, &shared.agent, route, found.name, changes).await;
    }
    if changes && door != Door::Servers {
        shared.callers.learn_whether_secured(route.contract.access).await?;
    }
    let author = request.extensions().get::<OfferedRollout>().and_then(|offered| offered.order.author);
    let access = route.contract.access;
    let Some(lease) = authorise(&shared.callers, door, access, author, &params, &mut request, found.name).await? else {
        return tunnel(shared, request).await;
    };
    let call = Call::new(Arc::clone(shared), &route.contract, params, request, lease);
    if let (Some(control), Some(prerequisite)) = (&shared.agent.control, route.prerequisite(&call.params)) {
        prerequisite.wait_with_election(&**control).await?;
    }
    let call = match route.home {
        Home::Requested => call,
        home => match Box::pin(other_region::to_home(call, home, found.name)).await? {
            Answerer::Here(call) => call,
            Answerer::Forwarded(response) => return Ok(response),
        },
    };
    let call = match route.is_of_leader {
        true => match to_leader(call).await? {
            Answerer::Here(call) => call,
            Answerer::Forwarded(response) => return Ok(response),
        },
        false => call,
    };
    let lease = call.lease();
    let key = if verb == Verb::Get { None } else { call.inspect_request(RequestKey::of) };
    let answer = route.answer(call, found.name.to_owned());
    let response = match key {
        Some(key) => shared.replies.once(key, answer).await?,
        None => answer.await?,
    };
    if !changes && lease.was_open_until_now() {
        // The handler may have waited for a newer state than the one that authorised the request.
        return Err(denied());
    }
    Ok(lease.limit(response))
}
