//! One request to a route: reading parameters and body, building responses.

use std::any::type_name;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use orch_acl::{Acl, NamespaceCapability};
use orch_model::{Namespace, StateIndex};
use orch_oidc::Providers;
use orch_state::{Command, JobRow};
use orch_thread_safe::ThreadSafe;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) mod check_and_set;
pub(crate) mod contract;
pub(crate) mod hcl;
pub(crate) mod query;
pub(crate) mod threads;
pub(crate) mod traces;
pub(crate) mod unsent;
pub(crate) mod write;

use self::contract::{Contract, Shape};
use crate::access::action::KnownAction;
use crate::access::{Access, Caller, Lease, Resolver, Target, lacking, lacking_right};
use crate::agent::Agent;
use crate::caches::mesh_survey::MeshSurvey;
use crate::caches::replies::Replies;
use crate::caches::row_texts::RowTexts;
use crate::caches::signing::Signers;
use crate::caches::survey::SurveyCache;
use crate::caches::usage_survey::Survey;
use crate::control::View;
use crate::error::Error;
use crate::protocol::body;
use crate::protocol::cross_site::OverLoopback;
use crate::protocol::gzip::Whole;
use crate::protocol::params::{Params, Read, Visible};
use crate::upgrade::Upgrades;
use crate::{Body, Request, Response, limits};

pub(crate) const INDEX: HeaderName = HeaderName::from_static("x-nomad-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-nomad-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-nomad-lastcontact");
const NEXT_TOKEN: HeaderName = HeaderName::from_static("x-nomad-nexttoken");

/// State that all requests to an agent share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) agent: Arc<Agent>,
    /// Limits the number of blocking queries.
    pub(crate) waiting: Arc<Semaphore>,
    pub(crate) read_threads: threads::ReadThreads,
    pub(crate) unsent_answers: unsent::UnsentAnswers,
    /// Limits the number of jobs that are parsed at a time.
    pub(crate) parsers: Arc<Semaphore>,
    /// Limits the number of monitors of the agent's log.
    pub(crate) monitors: Arc<Semaphore>,
    /// Held exclusively by a request that reads intentions and writes them back, and shared by all other writes of them.
    pub(crate) intention_writes: tokio::sync::RwLock<()>,
    /// Finds out who sends a request.
    pub(crate) callers: Arc<Resolver>,
    /// Sign the tokens of tasks.
    pub(crate) signers: Signers,
    /// The identity providers of logins.
    pub(crate) providers: Providers,
    /// The connections that were upgraded from HTTP to another protocol.
    pub(crate) upgrades: Arc<Upgrades>,
    pub(crate) usage: SurveyCache<Survey>,
    pub(crate) mesh: SurveyCache<MeshSurvey>,
    /// The rows of lists of jobs.
    pub(crate) job_texts: RowTexts<JobRow>,
    pub(crate) replies: Replies,
    /// When the agent began to answer.
    pub(crate) started: Instant,
}

/// One request to a route.
#[derive(Debug, ThreadSafe)]
pub(crate) struct Call {
    pub(crate) shared: Arc<Shared>,
    route: &'static Contract,
    pub(crate) params: Params,
    /// Never contended. The mutex makes `Call` `Sync`, which a body is not.
    request: Mutex<Request>,
    /// In a box, because calls are passed on by value.
    permission: Box<Permission>,
}

/// What the caller of a request was authorised for.
#[derive(Debug)]
struct Permission {
    /// The permission to get the response. Blocking queries renew it.
    lease: Mutex<Lease>,
    /// Whether the namespace in the body was checked, on routes where it decides.
    is_complete: AtomicBool,
}

impl Call {
    /// A request that was authorised.
    pub(crate) fn new(
        shared: Arc<Shared>,
        route: &'static Contract,
        params: Params,
        request: Request,
        lease: Lease,
    ) -> Self {
        let is_complete = AtomicBool::new(!route.access.is_named_in_body());
        let permission = Box::new(Permission { lease: Mutex::new(lease), is_complete });
        Self { shared, route, params: params.with_declared(&route.params), request: Mutex::new(request), permission }
    }

    /// The permission to get the response.
    pub(crate) fn lease(&self) -> Lease {
        self.permission.lease.lock().clone()
    }

    /// Checks the permission again. Without it, the call fails; what it permits now applies from here on.
    pub(crate) async fn renew_lease(&self) -> Result<(), Error> {
        let mut lease = self.lease();
        lease.renew().await?;
        *self.permission.lease.lock() = lease;
        Ok(())
    }

    pub(crate) fn caller(&self) -> Caller {
        self.permission.lease.lock().caller().clone()
    }

    /// What the caller may do.
    pub(crate) fn acl(&self) -> Arc<Acl> {
        Arc::clone(self.permission.lease.lock().caller().acl())
    }

    /// Fails unless the caller has what the route requires in `namespace`, too, which a body or a record names.
    pub(crate) fn permit(&self, namespace: &Namespace) -> Result<(), Error> {
        self.permit_target(&Target::in_namespace(namespace))
    }

    /// Fails unless the caller has any one of these capabilities in `namespace`, beyond what the route requires.
    pub(crate) fn require(&self, namespace: &str, any: &'static [NamespaceCapability]) -> Result<(), Error> {
        if self.acl().allows(namespace, any) { Ok(()) } else { Err(self.lacks(Access::Namespace(any))) }
    }

    /// Fails unless the caller may mount the host volume `name`.
    pub(crate) fn require_mount(&self, name: &str, is_read_only: bool) -> Result<(), Error> {
        if self.acl().allows_host_volume(name, is_read_only) {
            return Ok(());
        }
        let right = if is_read_only { "host_volume:mount-readonly" } else { "host_volume:mount-readwrite" };
        Err(lacking_right(&right, &self.caller()))
    }

    /// The error for a caller without `access`.
    pub(crate) fn lacks(&self, access: Access) -> Error {
        lacking(access, &self.caller())
    }

    /// Fails unless the caller has what the route requires in some namespace. The handler must check each item.
    pub(crate) fn permit_some_namespace(&self) -> Result<(), Error> {
        self.permit_target(&Target::default())
    }

    /// Fails if `command` is about another namespace or node pool than the caller was authorised for.
    pub(crate) fn permit_command(&self, command: &Command) -> Result<(), Error> {
        Target::named_by(command).map_or(Ok(()), |target| self.permit_target(&target))
    }

    fn permit_target(&self, target: &Target) -> Result<(), Error> {
        let caller = self.caller();
        if caller.is_checked() && !self.route.access.permits(&caller, target) {
            return Err(lacking(self.route.access, &caller));
        }
        self.permission.is_complete.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the request has a header of this name.
    pub(crate) fn has_header(&self, name: &HeaderName) -> bool {
        self.request.lock().headers().contains_key(name)
    }

    /// An extension of the request.
    pub(crate) fn extension<T: Clone + Send + Sync + 'static>(&self) -> Option<T> {
        self.request.lock().extensions().get().cloned()
    }

    /// Tells the audit log what the request does, where its route can do several things. It then counts as a change.
    pub(crate) fn note_action(&self, text: &str) {
        if let Some(action) = self.extension::<KnownAction>() {
            action.set_text(text);
        }
    }

    /// Tells the audit log the name of what the request changes, where its path does not.
    pub(crate) fn note_subject(&self, name: &str) {
        if let Some(action) = self.extension::<KnownAction>() {
            action.set_subject(name);
        }
    }

    /// The SHA-256 of a header's value, for secrets of which only that is known.
    pub(crate) fn header_hash(&self, name: &HeaderName) -> [u8; 32] {
        let request = self.request.lock();
        Sha256::digest(request.headers().get(name).map_or(&[][..], HeaderValue::as_bytes)).into()
    }

    /// Reads from the head of the request.
    pub(crate) fn inspect_request<T>(&self, read: impl FnOnce(&Request) -> T) -> T {
        read(&self.request.lock())
    }

    /// The pattern of the route, such as `/v1/job/{job_id}`.
    pub(crate) const fn route_path(&self) -> &'static str {
        self.route.path
    }

    /// The request as it came, to be forwarded.
    pub(crate) fn into_request(self) -> Request {
        self.request.into_inner()
    }

    /// The request, to be changed or upgraded.
    pub(crate) fn request_mut(&mut self) -> &mut Request {
        self.request.get_mut()
    }

    /// Parameters that every read accepts.
    pub(crate) fn read(&self) -> Result<Read, Error> {
        let shows_all = self.route.access.shows_all_to(self.permission.lease.lock().caller());
        let acl = if shows_all { Caller::unlimited() } else { self.acl() };
        let visible = Visible { acl, any: self.route.access.item_capabilities() };
        let mut read = Read::from_params(&self.params, visible)?;
        if matches!(self.route.access, Access::NodeSecret) {
            read.wait = crate::protocol::params::wait(&self.params, limits::MAX_NODE_WAIT)?;
        }
        Ok(read)
    }

    /// The body as JSON that is not decoded yet; `None` if it is empty.
    pub(crate) async fn value(&mut self) -> Result<Option<Value>, Error> {
        let body = std::mem::take(self.request_mut().body_mut());
        let value = body::read_json(body, self.body_limit()).await?;
        if let Some(value) = &value {
            self.take_target(value)?;
        }
        Ok(value)
    }

    /// The body as JSON, or `null`. The request keeps its body, and can still be forwarded.
    pub(crate) async fn peek_json(&mut self) -> Result<Value, Error> {
        let bytes = orch_node_api::read_body(std::mem::take(self.request_mut().body_mut()), self.body_limit()).await?;
        *self.request_mut().body_mut() = Body::from(bytes.clone());
        Ok(body::parse(&bytes)?.unwrap_or_default())
    }

    fn body_limit(&self) -> usize {
        let needs_token = !matches!(self.route.access, Access::Anyone | Access::Caller);
        if needs_token { limits::BODY_BYTES } else { limits::OPEN_BODY_BYTES }
    }

    /// The body as JSON; an error that names the field if it does not fit, or if there is none.
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        self.json_if_any().await?.ok_or_else(Error::empty_body)
    }

    /// The body as JSON, if there is one.
    pub(crate) async fn json_if_any<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        debug_assert!(is_declared::<T>(self.route.body), "body of {}", self.route.path);
        self.value().await?.map(body::decode).transpose()
    }

    /// Takes region and namespace from a body where the query names none.
    fn take_target(&mut self, body: &Value) -> Result<(), Error> {
        for name in ["region", "namespace"] {
            if let Some(given) = body::field(body, name).as_str() {
                self.params.set_default(name, given);
            }
        }
        self.agent.info.check_region(self.params.get("region"))?;
        // The body may have named another namespace than the one that was checked.
        let is_in_namespace = matches!(self.route.access, Access::Namespace(_)) && self.params.get("namespace") != "*";
        if is_in_namespace { self.permit(&self.params.namespace()) } else { Ok(()) }
    }

    /// Answers with `value`.
    pub(crate) fn answer<T: Serialize + ?Sized>(&self, value: &T) -> Result<Response, Error> {
        self.answer_as::<T>(value)
    }

    /// Answers with `value`, whose JSON is that of a `T`.
    pub(crate) fn answer_as<T: ?Sized>(&self, value: &(impl Serialize + ?Sized)) -> Result<Response, Error> {
        debug_assert!(is_declared::<T>(self.route.answer), "answer of {}", self.route.path);
        self.answer_json(body::render(value, self.params.pretty())?.into())
    }

    /// Like [`Self::answer_as`], for a read, which may be refused while other large answers are not being read.
    pub(crate) fn answer_read<T>(&self, value: &impl Serialize) -> Result<Response, Error> {
        debug_assert!(is_declared::<T>(self.route.answer), "answer of {}", self.route.path);
        let body = body::render(value, self.params.pretty())?;
        self.answer_json(self.unsent_answers.admit(body, || threads::share_name(&self.caller()))?.into())
    }

    fn answer_json(&self, body: Body) -> Result<Response, Error> {
        if !self.permission.is_complete.load(Ordering::Relaxed) {
            return Err(Error::internal("the request was answered before it was authorised"));
        }
        let mut response = Response::new(body);
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.extensions_mut().insert(Whole);
        Ok(response)
    }

    /// Answers a write with `value` and the index of the write.
    pub(crate) fn written<T: Serialize + ?Sized>(&self, value: &T, index: StateIndex) -> Result<Response, Error> {
        let mut response = self.answer(value)?;
        response.headers_mut().insert(INDEX, HeaderValue::from(index.0));
        Ok(response)
    }

    /// Answers with nothing but success.
    pub(crate) fn done(&self) -> Response {
        Response::new(Body::empty())
    }

    /// Answers a write with nothing but its index.
    pub(crate) fn done_at(&self, index: StateIndex) -> Response {
        let mut response = self.done();
        response.headers_mut().insert(INDEX, HeaderValue::from(index.0));
        response
    }

    /// Whether the request was sent on this machine, and not through a proxy on it.
    pub(crate) fn is_from_this_machine(&self) -> bool {
        let request = self.request.lock();
        let is_proxied =
            ["forwarded", "x-forwarded-for", "via"].iter().any(|name| request.headers().contains_key(*name));
        request.extensions().get::<OverLoopback>().is_some() && !is_proxied
    }
}

impl Deref for Call {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// Whether a route's description names the type that is used.
fn is_declared<T: ?Sized>(shape: Option<Shape>) -> bool {
    shape.is_some_and(|shape| shape.type_name == type_name::<T>())
}

/// Metadata in the headers of a response to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadMeta {
    pub(crate) index: StateIndex,
    pub(crate) known_leader: bool,
    pub(crate) last_contact: std::time::Duration,
    pub(crate) next_token: Option<String>,
}

impl ReadMeta {
    pub(crate) fn from_view(view: &View, index: StateIndex) -> Self {
        Self { index, known_leader: view.known_leader, last_contact: view.last_contact, next_token: None }
    }

    pub(crate) fn write_to(&self, headers: &mut HeaderMap) {
        headers.insert(INDEX, HeaderValue::from(self.index.0));
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(if self.known_leader { "true" } else { "false" }));
        let contact = u64::try_from(self.last_contact.as_millis()).unwrap_or(u64::MAX);
        headers.insert(LAST_CONTACT, HeaderValue::from(contact));
        if let Some(token) = self.next_token.as_deref().and_then(|token| HeaderValue::from_str(token).ok()) {
            headers.insert(NEXT_TOKEN, token);
        }
    }

    /// Nanoseconds since the server's last contact with the leader, for response bodies.
    pub(crate) fn last_contact_nanos(&self) -> i64 {
        i64::try_from(self.last_contact.as_nanos()).unwrap_or(i64::MAX)
    }
}
