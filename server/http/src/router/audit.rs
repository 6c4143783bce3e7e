//! The records of requests in the audit log.
//!
//! The agent that gets a request from a user writes two records: one when it arrives, one before the response is sent.
//! They never contain bodies, queries or tokens.

use std::sync::Arc;

use http::{StatusCode, header};
use orch_acl::Workload;
use orch_api::Time;
use orch_audit::AuditError;
use orch_model::acl::AclTokenKind;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::Request;
use crate::access::KnownCaller;
use crate::agent::Agent;
use crate::agent::audit_trail::{AuditStage, AuditTrail};
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::protocol::params::Params;

/// The address from which a request was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteAddress(pub(crate) std::net::SocketAddr);

/// A request that is being recorded.
pub(crate) struct AuditedRequest {
    trail: Arc<AuditTrail>,
    /// The description of the request, which both records contain.
    description: Value,
    caller: KnownCaller,
}

impl AuditedRequest {
    pub(crate) fn begin(trail: &Arc<AuditTrail>, request: &mut Request) -> Self {
        let caller = KnownCaller::default();
        request.extensions_mut().insert(caller.clone());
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
        Self { trail: Arc::clone(trail), description, caller }
    }

    /// Records that the request has arrived. If it fails, the request must not go on.
    pub(crate) async fn received(&self) -> Result<(), Error> {
        let written = self.write(AuditStage::OperationReceived, Map::new()).await;
        written.map_err(|error| Error::new(Kind::Internal, format!("the request was refused: {error}")))
    }

    /// Records the outcome. If it fails, the response must not be sent.
    pub(crate) async fn completed(&self, agent: &Agent, status: StatusCode) -> Result<(), Error> {
        let mut details = Map::new();
        let (auth, by) = self.subject(agent).await;
        if let Some(auth) = auth {
            details.insert("auth".into(), auth);
        }
        let mut decision = json!({ "allowed": status != StatusCode::FORBIDDEN });
        if let Some(by) = by {
            decision["by"] = by.into();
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

    /// The caller's token, and what has decided about the request.
    async fn subject(&self, agent: &Agent) -> (Option<Value>, Option<String>) {
        // Unknown after an invalid token, and when a server decides for this client.
        let Some(caller) = self.caller.0.get() else { return (None, None) };
        let Some(accessor) = caller.accessor() else {
            let by = match (caller.node(), caller.workload()) {
                (Some(node), _) => format!("secret of node {node}"),
                (None, Some(Workload { namespace, job_id, group, task })) => {
                    format!("identity of task {task} in group {group} of job {job_id} in namespace {namespace}")
                }
                (None, None) if caller.is_checked() => "anonymous policy".to_owned(),
                (None, None) if agent.requires_tokens() => "no permission needed".to_owned(),
                (None, None) => "access control is off".to_owned(),
            };
            return (None, Some(by));
        };
        let mut auth = json!({ "accessor_id": accessor });
        let Some(control) = &agent.control else { return (Some(auth), None) };
        let Ok(view) = control.view(Consistency::Stale).await else { return (Some(auth), None) };
        let Some(token) = view.acl_token(&accessor) else { return (Some(auth), None) };
        auth["name"] = token.name.clone().into();
        auth["global"] = token.global.into();
        auth["create_time"] = Time(token.created).text().unwrap_or_default().into();
        let by = match token.kind {
            AclTokenKind::Management => "management token".to_owned(),
            AclTokenKind::Client => {
                let policies = view.policies_of_token(token);
                format!(
                    "policies {}",
                    policies.iter().map(|policy| policy.name.as_str()).collect::<Vec<_>>().join(", ")
                )
            }
        };
        (Some(auth), Some(by))
    }
}
