//! Finds out who sends a request: from the replicated state on servers, by asking a server on other agents.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName};
use orch_acl::{Acl, Policy, Workload};
use orch_admission::task_variables::{acl_of_task, policies_of};
use orch_identity::looks_like_token;
use orch_model::NodeId;
use orch_model::acl::{ANONYMOUS, AclPolicy, AclTokenKind, OWNER, SecretHash};
use orch_model::error_code::ErrorCode;
use orch_model::ids::Secret;
use orch_model::node::secret::hash_of_stored;
use orch_node_api::{AccessMode, token_of};
use orch_state::State;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::caller::{Caller, TokenIdentity};
use super::private::{FROM_PORT, NodeSecrets, TASK_ACL};
use super::remote::RemoteCallers;
use super::workload::TaskIdentity;
use super::{Access, denied};
use crate::agent::Agent;
use crate::clock::token_time;
use crate::control::Consistency;
use crate::error::{Error, Kind};

/// Header with the ID of a node that sends a request of its own. Its secret is the token.
pub(super) const NODE: HeaderName = HeaderName::from_static("x-orch-node");
pub(super) const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// Number of merged sets of policies to keep. Each is small, and all are dropped when there are more.
const KEPT_ACLS: usize = 4096;

/// How a request has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Door {
    /// From a user, or from a client agent that forwards a user's request.
    Users,
    /// From the user of a dev agent, as the kernel says.
    DevUser,
    /// On the socket of a task.
    TaskSocket,
    /// From a joined region, which has checked that the caller is its owner or has a management token.
    Region,
    /// From a server.
    Servers,
}

impl Door {
    /// A router notes the door in the request's extensions.
    pub(crate) fn of(request: &crate::Request) -> Self {
        request.extensions().get().copied().unwrap_or(Self::Users)
    }
}

/// The credentials of a request. Secrets that never change are only kept as hashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    Nothing,
    Token(SecretHash),
    Node(NodeId, SecretHash),
    /// The signed token of a task.
    Identity(Secret<String>),
}

/// The SHA-256 of a secret.
pub fn hash_of(secret: &str) -> SecretHash {
    SecretHash(Sha256::digest(secret.as_bytes()).into())
}

impl Credentials {
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Self, Error> {
        let secret = token_of(headers);
        if secret.is_empty() {
            return Ok(Self::Nothing);
        }
        if looks_like_token(secret) {
            return Ok(Self::Identity(Secret::new(secret.to_owned())));
        }
        let invalid = || Error::new(Kind::Forbidden, "ACL token is invalid").with_code(ErrorCode::InvalidToken);
        let hash = hash_of(&Uuid::try_parse(secret).map_err(|_| invalid())?.to_string());
        match headers.get(NODE) {
            None => Ok(Self::Token(hash)),
            Some(node) => {
                let node = node.to_str().ok().and_then(|node| node.parse().ok()).ok_or_else(invalid)?;
                Ok(Self::Node(node, hash))
            }
        }
    }
}

/// Resolves the callers of an agent's API.
#[derive(Debug)]
pub(crate) struct Resolver {
    pub(super) agent: Arc<Agent>,
    /// The merged permissions of sets of policies.
    acls: Mutex<HashMap<AclKey, MergedPolicies>>,
    pub(super) remote: RemoteCallers,
    /// Whether this server has read the newest state since its start.
    has_caught_up: AtomicBool,
    pub(super) node_secrets: OnceLock<NodeSecrets>,
}

/// Names and indexes of policies.
type AclKey = Vec<(String, u64)>;

/// A merged set of policies. Restored backups may bring back an index with another text, so the policies are compared, too.
type MergedPolicies = (Vec<Arc<AclPolicy>>, Arc<Acl>);

impl Resolver {
    pub(crate) fn new(agent: &Arc<Agent>) -> Self {
        Self {
            agent: Arc::clone(agent),
            acls: Mutex::default(),
            remote: RemoteCallers::new(agent.info.acl.cache_ttl),
            has_caught_up: AtomicBool::new(false),
            node_secrets: OnceLock::new(),
        }
    }

    /// Waits until this server knows whether the cluster is secured. After a start, its state may predate that.
    ///
    /// Operators need the routes about agents to get a cluster going, so those are not held up.
    pub(crate) async fn learn_whether_secured(&self, access: Access) -> Result<(), Error> {
        let agent = &self.agent;
        let is_about_agent = matches!(access, Access::Anyone | Access::Caller | Access::Agent(_));
        let Some(control) = &agent.control else { return Ok(()) };
        if is_about_agent || agent.is_secured() {
            return Ok(());
        }
        if !self.has_caught_up.load(Ordering::Relaxed) {
            control.view(Consistency::Linearizable).await?;
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// The caller of a request to a route that requires `access`, and the credentials to check it again with.
    ///
    /// `author` takes the place of the token in `headers`, for a rollout that another region passes on.
    pub(crate) async fn caller(
        &self,
        door: Door,
        access: Access,
        headers: &HeaderMap,
        author: Option<SecretHash>,
    ) -> Result<(Caller, Credentials), Error> {
        let agent = &self.agent;
        let is_checked_by_server = agent.control.is_none() || access == Access::Agents;
        if door == Door::Servers && is_checked_by_server {
            return Ok((Caller::agent(), Credentials::Nothing));
        }
        let mode = agent.access_mode();
        if mode == AccessMode::Open || access == Access::Anyone {
            return Ok((Caller::unchecked(), Credentials::Nothing));
        }
        if mode == AccessMode::Private
            && let Some(caller) = self.private_caller_without_token(door, access, headers)?
        {
            return Ok((caller, Credentials::Nothing));
        }
        let credentials =
            author.map_or_else(|| Credentials::from_headers(headers), |hash| Ok(Credentials::Token(hash)))?;
        let caller = match (&agent.control, &agent.local) {
            (Some(control), _) => {
                let view = control.view(Consistency::Stale).await?;
                match self.in_state(&view, &credentials) {
                    // The token may be newer than this server's state.
                    Err(error) if matches!(credentials, Credentials::Token(_) | Credentials::Identity(_)) => {
                        let newer = control.view(Consistency::Linearizable).await?;
                        if newer.last_index() == view.last_index() {
                            Err(error)
                        } else {
                            self.in_state(&newer, &credentials)
                        }
                    }
                    found => found,
                }
            }
            (None, Some(local)) => self.remote.caller(local.as_ref(), &credentials, token_of(headers)).await,
            (None, None) => Err(denied()),
        }?;
        let is_from_socket = !headers.contains_key(FROM_PORT) && access != Access::Caller;
        if mode == AccessMode::Private && caller.is_task_with_own_token() && is_from_socket {
            return Ok((Caller::unchecked_within(&TASK_ACL), Credentials::Nothing));
        }
        Ok((caller, credentials))
    }

    /// The caller with these credentials, as `state` knows it.
    pub(crate) fn in_state(&self, state: &State, credentials: &Credentials) -> Result<Caller, Error> {
        if self.agent.is_private() {
            return self.in_private_state(state, credentials);
        }
        match credentials {
            Credentials::Nothing => {
                let anonymous: Vec<_> = state.acl_policy(ANONYMOUS).into_iter().collect();
                self.merged(&anonymous).map(Caller::anonymous)
            }
            Credentials::Token(hash) => {
                let forbidden = |message: &str| Error::new(Kind::Forbidden, message).with_code(ErrorCode::InvalidToken);
                // The owner's token ends with `acl.enabled`, before the leader has deleted it.
                let token = state.acl_token_with_secret(hash).filter(|token| token.accessor != OWNER);
                let token = token.ok_or_else(|| forbidden("ACL token not found"))?;
                if token.has_expired(token_time(state)) {
                    return Err(forbidden("ACL token expired"));
                }
                let acl = match token.kind {
                    AclTokenKind::Management => Caller::unlimited(),
                    AclTokenKind::Client => self.merged(&state.policies_of_token(token))?,
                };
                Ok(Caller::with_token(TokenIdentity::from_token(token), acl))
            }
            Credentials::Identity(token) => {
                let task = TaskIdentity::from_token(state, token.reveal())?;
                let acl = self.acl_of_task(state, &task.workload)?;
                Ok(Caller::task(task, acl))
            }
            Credentials::Node(id, hash) => {
                let secret = state.node(id).map(|node| hash_of_stored(&node.described.secret_id));
                if secret == Some(hash.0) { Ok(Caller::from_node(*id)) } else { Err(denied()) }
            }
        }
    }

    /// The permissions of a task's workload identity.
    pub(crate) fn acl_of_task(&self, state: &State, workload: &Workload) -> Result<Acl, Error> {
        let policies: Vec<_> = policies_of(state, workload).collect();
        Ok(acl_of_task(state, workload, Acl::clone(&*self.merged(&policies)?)))
    }

    /// The permissions of `policies` together.
    fn merged(&self, policies: &[&Arc<AclPolicy>]) -> Result<Arc<Acl>, Error> {
        let key: AclKey = policies.iter().map(|policy| (policy.name.clone(), policy.modify_index.0)).collect();
        if let Some((known, acl)) = self.acls.lock().get(&key)
            && known.iter().eq(policies.iter().copied())
        {
            return Ok(Arc::clone(acl));
        }
        let parsed = policies.iter().map(|policy| Policy::parse(&policy.name, &policy.rules));
        let parsed = parsed.collect::<Result<Vec<_>, _>>();
        // Written by a newer server, perhaps. To leave it out could leave out a `deny`.
        let parsed = parsed.map_err(|error| Error::internal(format!("cannot read a stored ACL policy: {error}")))?;
        let acl = Arc::new(Acl::new(&parsed));
        let mut acls = self.acls.lock();
        if acls.len() >= KEPT_ACLS {
            acls.clear();
        }
        acls.insert(key, (policies.iter().map(|policy| Arc::clone(policy)).collect(), Arc::clone(&acl)));
        Ok(acl)
    }
}
