//! The callers of a private cluster, which serves only its owner.
//!
//! The owner's token is a management token with a fixed accessor. Three kinds of callers have all rights without it: the
//! user of a dev agent, the owner of a joined region, and another server that forwards a request. Root on a client has the
//! rights of that node, and a task that uses its own token on its own socket has those to jobs and variables.

use std::sync::{Arc, LazyLock};

use http::{HeaderMap, HeaderName, HeaderValue};
use orch_acl::{Acl, Policy};
use orch_identity::looks_like_token;
use orch_model::NodeId;
use orch_model::acl::{OWNER, SecretHash};
use orch_model::error_code::ErrorCode;
use orch_model::ids::Secret;
use orch_model::node::secret::hash_of_stored;
use orch_node_api::token_of;
use orch_state::State;

use super::Access;
use super::caller::{Caller, TokenIdentity};
use super::resolve::{Credentials, Door, NODE, Resolver, TOKEN, hash_of};
use super::workload::TaskIdentity;
use crate::error::{Error, Kind};
use crate::local::LocalNode;

/// Marks a task's token that has arrived at an agent's port. A mark for the task's socket could be forged; this one cannot
/// be removed.
pub(super) const FROM_PORT: HeaderName = HeaderName::from_static("x-orch-from-port");

/// What root on a client may ask the servers, beside changes of its own node. Commands need it to find jobs and allocations.
const NODE_POLICY: &str = r#"
namespace "*" {
  capabilities = ["list-jobs", "read-job"]
}
node {
  policy = "read"
}
"#;

static NODE_ACL: LazyLock<Arc<Acl>> =
    LazyLock::new(|| Arc::new(Acl::new(&[Policy::parse("node", NODE_POLICY).expect("the policy is valid")])));

/// What a task may do on its socket. Nothing here leads to the files of a node, to the cluster's keys, or to another token.
const TASK_POLICY: &str = r#"
namespace "*" {
  policy       = "write"
  capabilities = ["host-volume-delete"]
  variables {
    path "*" {
      capabilities = ["write", "read", "destroy", "list"]
    }
  }
}
host_volume "*" {
  policy = "write"
}
node_pool "*" {
  policy = "read"
}
node {
  policy = "read"
}
agent {
  policy = "read"
}
plugin {
  policy = "read"
}
quota {
  policy = "read"
}
"#;

pub(super) static TASK_ACL: LazyLock<Arc<Acl>> =
    LazyLock::new(|| Arc::new(Acl::new(&[Policy::parse("task", TASK_POLICY).expect("the policy is valid")])));

/// The refusal of everyone but the owner.
pub(crate) fn only_for_owner() -> Error {
    let message = "Permission denied: this cluster is private. On a server, run orch with sudo, or as a member of the group \
                   `orch`. Elsewhere, set ORCH_TOKEN (the header X-Nomad-Token) to what `sudo orch operator owner-token` prints there";
    Error::new(Kind::Forbidden, message).with_code(ErrorCode::NeedsOwner)
}

/// The secrets of this agent's node.
#[derive(Debug)]
pub(super) struct NodeSecrets {
    local_token: SecretHash,
    id: NodeId,
    secret: Secret<String>,
}

impl Resolver {
    /// Prepares a request that has arrived at this agent's port for the agents that it may be forwarded to.
    pub(crate) fn admit_at_port(&self, headers: &mut HeaderMap) {
        let token = token_of(headers);
        if looks_like_token(token) {
            headers.insert(FROM_PORT, HeaderValue::from_static("1"));
            return;
        }
        if token.is_empty() || self.agent.control.is_some() || !self.agent.is_private() {
            return;
        }
        // Servers do not know the node's local token, so its holder speaks for the node.
        if let Some(node) = self.node_secrets()
            && hash_of(token) == node.local_token
            && let Ok(secret) = HeaderValue::try_from(node.secret.reveal().as_str())
            && let Ok(id) = HeaderValue::try_from(node.id.to_string())
        {
            headers.insert(TOKEN, secret);
            headers.insert(NODE, id);
        }
    }

    fn node_secrets(&self) -> Option<&NodeSecrets> {
        if let Some(known) = self.node_secrets.get() {
            return Some(known);
        }
        let local: &dyn LocalNode = self.agent.local.as_deref()?;
        let local_token = hash_of(local.local_token().ok()?.0.reveal());
        let secret = local.own_view().0.secret_id.clone();
        Some(self.node_secrets.get_or_init(|| NodeSecrets { local_token, id: local.node_id(), secret }))
    }

    /// The caller of a request that needs no token of the owner to be recognised; `None` if its token decides.
    pub(super) fn private_caller_without_token(
        &self,
        door: Door,
        access: Access,
        headers: &HeaderMap,
    ) -> Result<Option<Caller>, Error> {
        let credentials = Credentials::from_headers(headers);
        let is_client = self.agent.control.is_none();
        let is_trusted = match (door, &credentials) {
            // With the owner's token the web UI is signed in, and asks who it is.
            (Door::DevUser, Ok(Credentials::Token(hash))) => !self.is_held_owner_token(hash),
            (Door::DevUser | Door::Region, _) => true,
            // The first server has checked the request. Tasks and nodes have fewer rights, which a handler may need to know.
            (Door::Servers, Ok(Credentials::Nothing | Credentials::Token(_)) | Err(_)) => true,
            // The socket admits only the task's own tokens.
            (Door::TaskSocket, _) if is_client => return Ok(Some(Caller::unchecked_within(&TASK_ACL))),
            (Door::Users, Ok(Credentials::Node(id, hash))) if is_client => {
                self.node_secrets().is_some_and(|own| own.id == *id && hash_of(own.secret.reveal()) == *hash)
            }
            (Door::Users | Door::Servers | Door::TaskSocket, _) => false,
        };
        match credentials {
            _ if is_trusted => Ok(Some(Caller::unchecked())),
            Ok(Credentials::Nothing) if matches!(access, Access::Caller | Access::NodeSecret) => {
                Ok(Some(Caller::anonymous(Arc::default())))
            }
            Ok(Credentials::Nothing) | Err(_) => Err(only_for_owner()),
            Ok(Credentials::Token(_) | Credentials::Node(..) | Credentials::Identity(_)) => Ok(None),
        }
    }

    fn is_held_owner_token(&self, hash: &SecretHash) -> bool {
        self.agent.control.as_ref().is_some_and(|control| control.has_held_owner_token(hash))
    }

    /// The caller with these credentials, as the state of a private cluster knows it.
    pub(super) fn in_private_state(&self, state: &State, credentials: &Credentials) -> Result<Caller, Error> {
        match credentials {
            Credentials::Nothing => Ok(Caller::anonymous(Arc::default())),
            Credentials::Token(hash) => {
                let is_stored = state.acl_token(&OWNER).is_some_and(|owner| owner.secret_hash == *hash);
                if !is_stored && !self.is_held_owner_token(hash) {
                    return Err(only_for_owner());
                }
                let token = TokenIdentity { accessor: OWNER, secret: *hash, expires: None, attribution: None };
                Ok(Caller::with_token(token, Caller::unlimited()))
            }
            Credentials::Identity(token) => {
                let task = TaskIdentity::from_token(state, token.reveal())?;
                let acl = self.acl_of_task(state, &task.workload)?;
                Ok(Caller::task(task, acl))
            }
            Credentials::Node(id, hash) => {
                let secret = state.node(id).map(|node| hash_of_stored(&node.described.secret_id));
                if secret != Some(hash.0) {
                    return Err(only_for_owner());
                }
                Ok(Caller::node_operator(*id, Arc::clone(&NODE_ACL)))
            }
        }
    }
}
