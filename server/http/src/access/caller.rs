//! The authenticated sender of a request.

use std::sync::{Arc, LazyLock, OnceLock};

use orch_acl::{Acl, Workload};
use orch_model::acl::{AclToken, OWNER, SecretHash};
use orch_model::ids::AclTokenId;
use orch_model::{NodeId, Timestamp};

use super::Attribution;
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
    /// The cluster is open, or it is private and the request has come from its owner in a way that needs no token.
    Unchecked,
    /// Another agent, which has authorised the request or sends its own.
    Agent,
    /// A node, by its secret.
    Node(NodeId),
    /// Root on a client of a private cluster, by the secret of that node.
    NodeOperator(NodeId),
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
    /// A server's description of the token, on an agent that has no state to look it up in.
    pub(crate) attribution: Option<Arc<Attribution>>,
}

impl TokenIdentity {
    pub(crate) fn from_token(token: &AclToken) -> Self {
        Self { accessor: token.accessor, secret: token.secret_hash, expires: token.expires, attribution: None }
    }
}

impl Caller {
    pub(crate) fn unchecked() -> Self {
        Self { identity: Identity::Unchecked, acl: Arc::clone(&UNLIMITED) }
    }

    /// A caller whose rights no token or policy of the state can end.
    pub(super) fn unchecked_within(acl: &Arc<Acl>) -> Self {
        Self { identity: Identity::Unchecked, acl: Arc::clone(acl) }
    }

    pub(crate) fn agent() -> Self {
        Self { identity: Identity::Agent, acl: Arc::clone(&UNLIMITED) }
    }

    /// A node. It has no policies; its few rights are granted where they are needed.
    pub(crate) fn from_node(id: NodeId) -> Self {
        Self { identity: Identity::Node(id), acl: Arc::default() }
    }

    /// The operator of a node, who may change that node beside what `acl` allows.
    pub(crate) fn node_operator(id: NodeId, acl: Arc<Acl>) -> Self {
        Self { identity: Identity::NodeOperator(id), acl }
    }

    /// Whether the caller operates the node with this ID.
    pub(crate) fn operates_node(&self, id: &str) -> bool {
        matches!(self.identity, Identity::NodeOperator(own) if id.parse() == Ok(own))
    }

    /// Whether the caller has all rights without a policy: the owner of a private cluster, or anyone in an open one.
    pub(crate) fn is_owner(&self) -> bool {
        (self.is_unchecked() && self.acl.is_management()) || self.accessor() == Some(OWNER)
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

    /// A server's description of the caller's token.
    pub(super) fn attribution(&self) -> Option<&Attribution> {
        if let Identity::Token(token) = &self.identity { token.attribution.as_deref() } else { None }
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
            Identity::Unchecked
            | Identity::Agent
            | Identity::Node(_)
            | Identity::NodeOperator(_)
            | Identity::Anonymous => None,
        }
    }

    /// The task that sends a request of its own.
    pub(crate) fn workload(&self) -> Option<&Workload> {
        if let Identity::Task(task) = &self.identity { Some(&task.workload) } else { None }
    }

    /// Whether the caller is a task to which its job gives a token. A node can get the token of any task that it runs.
    pub(super) fn is_task_with_own_token(&self) -> bool {
        matches!(&self.identity, Identity::Task(task) if task.has_own_token)
    }

    /// The node that sends a request of its own.
    pub(crate) fn node(&self) -> Option<NodeId> {
        if let Identity::Node(id) | Identity::NodeOperator(id) = &self.identity { Some(*id) } else { None }
    }

    /// Whether the caller has all permissions without a token.
    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(self.identity, Identity::Unchecked)
    }

    /// Whether the caller's permissions can end while a response is being sent.
    pub(crate) fn is_checked(&self) -> bool {
        !matches!(self.identity, Identity::Unchecked | Identity::Agent)
    }
}
