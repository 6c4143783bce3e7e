//! The authenticated sender of a request.

use std::sync::{Arc, LazyLock, OnceLock};

use orch_acl::{Acl, Workload};
use orch_model::acl::{AclToken, SecretHash};
use orch_model::ids::AclTokenId;
use orch_model::{NodeId, Timestamp};

use super::workload::TaskIdentity;

/// Everything, shared by all requests that need no token.
static UNLIMITED: LazyLock<Arc<Acl>> = LazyLock::new(|| Arc::new(Acl::management()));

/// The sender of a request, and what it may do.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    identity: Identity,
    acl: Arc<Acl>,
}

/// The sender of a request, as soon as it is known. The audit log adds it to a request as an extension.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownCaller(pub(crate) Arc<OnceLock<Caller>>);

/// How a caller has identified itself.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Identity {
    /// Access control is off.
    Unchecked,
    /// Another agent, which has authorised the request or sends its own.
    Agent,
    /// A node, by its secret.
    Node(NodeId),
    /// Without a token.
    Anonymous,
    Token(TokenIdentity),
    Task(TaskIdentity),
}

/// What is known of a caller's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenIdentity {
    pub(crate) accessor: AclTokenId,
    pub(crate) secret: SecretHash,
    pub(crate) expires: Option<Timestamp>,
}

impl TokenIdentity {
    pub(crate) fn from_token(token: &AclToken) -> Self {
        Self { accessor: token.accessor, secret: token.secret_hash, expires: token.expires }
    }
}

impl Caller {
    pub(crate) fn unchecked() -> Self {
        Self { identity: Identity::Unchecked, acl: Arc::clone(&UNLIMITED) }
    }

    pub(crate) fn agent() -> Self {
        Self { identity: Identity::Agent, acl: Arc::clone(&UNLIMITED) }
    }

    /// A node. It has no policies; its few rights are granted where they are needed.
    pub(crate) fn from_node(id: NodeId) -> Self {
        Self { identity: Identity::Node(id), acl: Arc::default() }
    }

    /// A caller without token, with the permissions of the anonymous policy.
    pub(crate) fn anonymous(acl: Arc<Acl>) -> Self {
        Self { identity: Identity::Anonymous, acl }
    }

    pub(crate) fn with_token(token: TokenIdentity, acl: Arc<Acl>) -> Self {
        Self { identity: Identity::Token(token), acl }
    }

    pub(crate) fn task(task: TaskIdentity, acl: Acl) -> Self {
        Self { identity: Identity::Task(task), acl: Arc::new(acl) }
    }

    /// The permissions of management tokens.
    pub(crate) fn unlimited() -> Arc<Acl> {
        Arc::clone(&UNLIMITED)
    }

    pub(crate) fn acl(&self) -> &Arc<Acl> {
        &self.acl
    }

    /// The accessor of the caller's token.
    pub(crate) fn accessor(&self) -> Option<AclTokenId> {
        if let Identity::Token(token) = &self.identity { Some(token.accessor) } else { None }
    }

    /// Whether the caller has a valid token, or needs none.
    pub(crate) fn has_token(&self) -> bool {
        matches!(self.identity, Identity::Token(_) | Identity::Task(_) | Identity::Unchecked | Identity::Agent)
    }

    /// Whether the caller has sent no token to a cluster that checks them.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.identity == Identity::Anonymous
    }

    pub(crate) fn is_agent(&self) -> bool {
        self.identity == Identity::Agent
    }

    /// When the caller's token expires.
    pub(crate) fn expires(&self) -> Option<Timestamp> {
        match &self.identity {
            Identity::Token(token) => token.expires,
            Identity::Task(task) => task.expires,
            Identity::Unchecked | Identity::Agent | Identity::Node(_) | Identity::Anonymous => None,
        }
    }

    /// The task that sends a request of its own.
    pub(crate) fn workload(&self) -> Option<&Workload> {
        if let Identity::Task(task) = &self.identity { Some(&task.workload) } else { None }
    }

    /// The node that sends a request of its own.
    pub(crate) fn node(&self) -> Option<NodeId> {
        if let Identity::Node(id) = &self.identity { Some(*id) } else { None }
    }

    /// Whether the caller has all permissions because the cluster requires no tokens.
    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(self.identity, Identity::Unchecked)
    }

    /// Whether the caller's permissions can end while a response is being sent.
    pub(crate) fn is_checked(&self) -> bool {
        !matches!(self.identity, Identity::Unchecked | Identity::Agent)
    }
}
