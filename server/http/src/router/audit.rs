//! The records of requests in the audit log.
//!
//! The agent that gets a request from a user writes two records: one when it arrives, one before the response is sent.
//! Of bodies and queries they contain only the name of what is changed, and never a token.

use std::sync::Arc;

use http::{StatusCode, header};
use orch_audit::AuditError;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::access::action::{Action, KnownAction, name_of};
use crate::access::{Attribution, KnownCaller};
use crate::agent::Agent;
use crate::agent::audit_trail::{AuditStage, AuditTrail};
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::protocol::params::Params;
use crate::route::Route;
use crate::{Request, Response};

/// The address from which a request was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteAddress(pub(crate) std::net::SocketAddr);

/// A request that is being recorded.
pub(crate) struct AuditedRequest {
    trail: Arc<AuditTrail>,
    /// The description of the request, which both records contain.
    description: Value,
}

impl AuditedRequest {
    pub(crate) fn begin(trail: &Arc<AuditTrail>, request: &mut Request) -> Self {
        Attribution::request(request.headers_mut());
        let method = request.method().to_string();
        let path = request.uri().path().to_owned();
        let namespace = Params::parse(request.uri().query().unwrap_or_default()).map(|params| params.namespace());
        let agent = request.headers().get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
        let remote = request.extensions().get::<RemoteAddress>().map(|address| address.0.to_string());
        let description = json!({
            "id": Uuid::new_v4(),
            "operation": method,
            "endpoint": path,
            "namespace": { "id": namespace.map(|namespace| namespace.to_string()).unwrap_or_default() },
            "request_meta": { "remote_address": remote.unwrap_or_default(), "user_agent": agent.unwrap_or_default() },
            "node_meta": { "ip": trail.address },
        });
        Self { trail: Arc::clone(trail), description }
    }

    /// Records that the request has arrived. If it fails, the request must not go on.
    pub(crate) async fn received(&self) -> Result<(), Error> {
        let written = self.write(AuditStage::OperationReceived, Map::new()).await;
        written.map_err(|error| Error::new(Kind::Internal, format!("the request was refused: {error}")))
    }

    /// Records the outcome. If it fails, the response must not be sent.
    pub(crate) async fn completed(&self, attribution: &Attribution, status: StatusCode) -> Result<(), Error> {
        let mut details = Map::new();
        if let Some(auth) = &attribution.auth {
            details.insert("auth".into(), auth.clone());
        }
        if let Some(action) = &attribution.action {
            details.insert("action".into(), json!(action));
        }
        let mut decision = json!({ "allowed": status != StatusCode::FORBIDDEN });
        if let Some(by) = &attribution.decided_by {
            decision["by"] = by.as_str().into();
        }
        details.insert("decision".into(), decision);
        details.insert("response".into(), json!({ "status_code": status.as_u16() }));
        let written = self.write(AuditStage::OperationComplete, details).await;
        written.map_err(|error| {
            Error::new(Kind::Internal, format!("the request was carried out, but its response is withheld: {error}"))
        })
    }

    async fn write(&self, stage: AuditStage, details: Map<String, Value>) -> Result<(), AuditError> {
        self.trail.write(stage, &self.description, details).await
    }
}

/// Notes what a request to `route` does. `name` is the parameter in its path.
pub(super) async fn note_action(action: &KnownAction, agent: &Agent, route: &Route, name: &str, changes: bool) {
    action.set(route.about, !changes);
    if !changes {
        return;
    }
    // Before the change, which may delete the record.
    let view = match &agent.control {
        Some(control) => control.view(Consistency::Stale).await.ok(),
        None => None,
    };
    let known = view.and_then(|view| name_of(route.contract.path, name, &view));
    action.set_subject(known.as_deref().unwrap_or(name));
}

/// The sender and the action of the request that `response` answers. Removes another agent's attribution from the response.
pub(super) async fn attribute(
    agent: &Agent,
    caller: &KnownCaller,
    action: &KnownAction,
    response: &mut Response,
) -> Attribution {
    let forwarded = Attribution::take(response.headers_mut());
    let of_other = forwarded.as_ref().and_then(|forwarded| forwarded.action.clone());
    let action = match (action.get(), of_other) {
        // The agent that has read the body may know more.
        (Some(own), Some(other)) if own.subject.is_empty() => Some(Action { read_only: own.read_only, ..other }),
        (own, other) => own.or(other),
    };
    let sender = match (caller.0.get(), forwarded) {
        // A client forwards only to servers, and they decide. A server also forwards to nodes, which it does not trust.
        (Some(_), Some(forwarded)) if agent.control.is_none() => forwarded,
        (Some(caller), _) => Attribution::of(caller, agent).await,
        (None, forwarded) => forwarded.unwrap_or_default(),
    };
    Attribution { action, ..sender }
}
