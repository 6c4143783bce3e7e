//! The sender of a request, as the audit log names it.
//!
//! Only the server that checks a token knows its owner. So an agent that forwards a request asks for the attribution with a
//! header, and gets it in the same header of the response. The header's value in a request is never read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use orch_acl::Workload;
use orch_api::Time;
use orch_model::acl::AclTokenKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Caller;
use super::action::Action;
use crate::agent::Agent;
use crate::control::Consistency;

const ATTRIBUTION: HeaderName = HeaderName::from_static("x-orch-attribution");

/// A caller's token without its secret, and the source of its permissions. Both are unknown after an invalid token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attribution {
    pub(crate) auth: Option<Value>,
    pub(crate) decided_by: Option<String>,
    /// A client does not know the routes that it forwards.
    #[serde(default)]
    pub(crate) action: Option<Action>,
}

impl Attribution {
    /// Asks the receiver of a request for its attribution.
    pub(crate) fn request(headers: &mut HeaderMap) {
        headers.insert(ATTRIBUTION, HeaderValue::from_static("1"));
    }

    pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
        headers.contains_key(ATTRIBUTION)
    }

    /// Adds it to the headers of a response.
    pub(crate) fn send(&self, headers: &mut HeaderMap) {
        let encoded = STANDARD.encode(json!(self).to_string());
        if let Ok(value) = HeaderValue::try_from(encoded) {
            headers.insert(ATTRIBUTION, value);
        }
    }

    /// Removes it from the headers of a response. Servers of 0.4.0 send none.
    pub(crate) fn take(headers: &mut HeaderMap) -> Option<Self> {
        let text = STANDARD.decode(headers.remove(ATTRIBUTION)?).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Describes a caller that `agent` has resolved.
    pub(crate) async fn of(caller: &Caller, agent: &Agent) -> Self {
        if let Some(from_server) = caller.attribution() {
            return from_server.clone();
        }
        let Some(accessor) = caller.accessor() else {
            return Self { decided_by: Some(decider_without_token(caller, agent)), ..Self::default() };
        };
        let only_accessor = || Self { auth: Some(json!({ "accessor_id": accessor })), ..Self::default() };
        let Some(control) = &agent.control else { return only_accessor() };
        let Ok(view) = control.view(Consistency::Stale).await else { return only_accessor() };
        let Some(token) = view.acl_token(&accessor) else { return only_accessor() };
        let auth = json!({
            "accessor_id": accessor,
            "name": token.name,
            "global": token.global,
            "create_time": Time(token.created).text().unwrap_or_default(),
        });
        let decided_by = match token.kind {
            AclTokenKind::Management => "management token".to_owned(),
            AclTokenKind::Client => {
                let policies = view.policies_of_token(token);
                let names: Vec<_> = policies.iter().map(|policy| policy.name.as_str()).collect();
                format!("policies {}", names.join(", "))
            }
        };
        Self { auth: Some(auth), decided_by: Some(decided_by), action: None }
    }
}

fn decider_without_token(caller: &Caller, agent: &Agent) -> String {
    match (caller.node(), caller.workload()) {
        (Some(node), _) => format!("secret of node {node}"),
        (None, Some(Workload { namespace, job_id, group, task })) => {
            format!("identity of task {task} in group {group} of job {job_id} in namespace {namespace}")
        }
        (None, None) if caller.is_checked() => "anonymous policy".to_owned(),
        (None, None) if agent.is_secured() => "no permission needed".to_owned(),
        (None, None) if agent.is_private() => "owner, or no permission needed".to_owned(),
        (None, None) => "access control is off".to_owned(),
    }
}
