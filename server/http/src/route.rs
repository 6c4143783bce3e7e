//! Routes: each is declared once, and the router, `/v1/openapi.json` and `docs/api.md` are made from the declarations.

use std::fmt;
use std::future::Future;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Method;
use orch_model::acl_login::AuthMethodKind;
use schemars::JsonSchema;

pub(crate) use orch_acl::{Level, NamespaceCapability as Capability, NodePoolCapability, OperatorCapability};

use crate::Response;
pub(crate) use crate::access::{Access, Object};
use crate::call::Call;
use crate::call::contract::{Contract, Shape};
use crate::control::Consistency;
pub(crate) use crate::control::Prerequisite;
use crate::error::Error;
use crate::protocol::declared_params::{BLOCKING, NAMESPACE, PAGING};
pub(crate) use crate::protocol::declared_params::{FILTER, PREFIX, Param, STALE, flag, number, text};
use crate::protocol::params::{self, Params};

/// An HTTP method of a route. Methods with the same effect are one verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    /// GET or HEAD.
    Get,
    /// PUT or POST, which mean the same.
    Put,
    /// DELETE.
    Delete,
}

impl Verb {
    pub(crate) fn from_method(method: &Method) -> Option<Self> {
        match *method {
            Method::GET | Method::HEAD => Some(Self::Get),
            Method::PUT | Method::POST => Some(Self::Put),
            Method::DELETE => Some(Self::Delete),
            _ => None,
        }
    }
}

/// The region that answers a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Home {
    /// The region of the request.
    Requested,
    /// The region that the job in the body names.
    OfJob,
    /// The authoritative region, because the route writes replicated records.
    Authority,
    /// The authoritative region if the token is global.
    OfToken,
    /// The authoritative region if the auth method makes global tokens.
    OfLogin(AuthMethodKind),
}

type ResponseFuture = BoxFuture<'static, Result<Response, Error>>;

/// An async function that answers a route: it takes the call and, if the path has a parameter, its value.
pub(crate) trait Handler<Args>: Send + Sync + 'static {
    fn answer(&self, call: Call, name: String) -> ResponseFuture;
}

impl<F, Fut> Handler<()> for F
where
    F: Fn(Call) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Response, Error>> + Send + 'static,
{
    fn answer(&self, call: Call, _: String) -> ResponseFuture {
        self(call).boxed()
    }
}

impl<F, Fut> Handler<(String,)> for F
where
    F: Fn(Call, String) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Response, Error>> + Send + 'static,
{
    fn answer(&self, call: Call, name: String) -> ResponseFuture {
        self(call, name).boxed()
    }
}

/// One operation of the API: a method on a path.
pub(crate) struct Route {
    pub(crate) verb: Verb,
    pub(crate) contract: Contract,
    pub(crate) about: &'static str,
    /// Whether each agent answers it, clients included. Otherwise a client forwards it to a server.
    pub(crate) is_of_every_agent: bool,
    /// Whether other servers forward it to the leader.
    pub(crate) is_of_leader: bool,
    /// Whether it changes something although it is a GET.
    pub(crate) changes_on_get: bool,
    /// Whether it only reads although it is a PUT.
    pub(crate) is_query: bool,
    pub(crate) home: Home,
    needs: Option<Prerequisite>,
    handler: Box<dyn Fn(Call, String) -> ResponseFuture + Send + Sync>,
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {}", self.verb, self.contract.path)
    }
}

impl Route {
    fn new<Args>(
        verb: Verb,
        path: &'static str,
        access: Access,
        about: &'static str,
        handler: impl Handler<Args>,
    ) -> Self {
        let is_in_namespace = !access.item_capabilities().is_empty() && access.object().is_none();
        let params =
            if is_in_namespace || matches!(access, Access::Variable(_)) { vec![NAMESPACE] } else { Vec::new() };
        Self {
            verb,
            contract: Contract { path, access, params, body: None, answer: None },
            about,
            is_of_every_agent: false,
            is_of_leader: false,
            changes_on_get: false,
            is_query: false,
            home: Home::Requested,
            needs: None,
            handler: Box::new(move |call, name| handler.answer(call, name)),
        }
    }

    pub(crate) fn get<Args>(
        path: &'static str,
        access: Access,
        about: &'static str,
        handler: impl Handler<Args>,
    ) -> Self {
        Self::new(Verb::Get, path, access, about, handler)
    }

    pub(crate) fn put<Args>(
        path: &'static str,
        access: Access,
        about: &'static str,
        handler: impl Handler<Args>,
    ) -> Self {
        Self::new(Verb::Put, path, access, about, handler)
    }

    pub(crate) fn delete<Args>(
        path: &'static str,
        access: Access,
        about: &'static str,
        handler: impl Handler<Args>,
    ) -> Self {
        Self::new(Verb::Delete, path, access, about, handler)
    }

    /// Declares query parameters.
    pub(crate) fn params(mut self, params: &[Param]) -> Self {
        self.contract.params.extend_from_slice(params);
        self
    }

    /// Declares the type of the body.
    pub(crate) fn takes<T: JsonSchema>(mut self) -> Self {
        self.contract.body = Some(Shape::new::<T>());
        self
    }

    /// Declares the type of the response.
    pub(crate) fn answers<T: JsonSchema>(mut self) -> Self {
        self.contract.answer = Some(Shape::new::<T>());
        self
    }

    /// Declares a PUT that only reads.
    pub(crate) const fn changes_nothing(mut self) -> Self {
        self.is_query = true;
        self
    }

    /// Declares a read of the replicated state, which can wait for a change.
    pub(crate) fn reads<T: JsonSchema>(self) -> Self {
        self.params(&BLOCKING).answers::<T>()
    }

    /// Declares a list, with filters and pages.
    pub(crate) fn lists<T: JsonSchema>(self) -> Self {
        self.params(&BLOCKING).params(&PAGING).answers::<Vec<T>>()
    }

    /// Declares that each agent answers the route, clients included.
    pub(crate) fn of_every_agent(mut self) -> Self {
        self.is_of_every_agent = true;
        self
    }

    /// Declares that only the leader can answer the route.
    pub(crate) fn of_leader(mut self) -> Self {
        self.is_of_leader = true;
        self
    }

    /// Declares that another region than the requested one may have to answer the route.
    pub(crate) fn at_home(mut self, home: Home) -> Self {
        self.home = home;
        self
    }

    /// Declares that the route changes something although it is a GET.
    pub(crate) fn changes_on_get(mut self) -> Self {
        self.changes_on_get = true;
        self
    }

    /// Declares that the route needs something that a new cluster lacks at first. Requests wait for it.
    pub(crate) fn needs(mut self, prerequisite: Prerequisite) -> Self {
        self.needs = Some(prerequisite);
        self
    }

    /// The prerequisite of a request in a new cluster. Writes and linearizable reads need the cluster to be formed.
    ///
    /// Stale reads and the routes about an agent wait for nothing: operators use them on servers that have no leader.
    pub(crate) fn prerequisite(&self, params: &Params) -> Option<Prerequisite> {
        let reads_state = self.contract.params.contains(&STALE);
        if reads_state && params::consistency(params) != Ok(Consistency::Linearizable) {
            return None;
        }
        let writes_state = self.verb != Verb::Get && !self.is_of_every_agent;
        self.needs.or((reads_state || writes_state).then_some(Prerequisite::Cluster))
    }

    /// Answers a request; `name` is the value of the path's parameter.
    pub(crate) fn answer(&self, call: Call, name: String) -> ResponseFuture {
        (self.handler)(call, name)
    }
}
