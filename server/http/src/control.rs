//! The interface between the HTTP API and the servers: state snapshots, blocking waits, writes, membership.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::{AgentMember, BrakeStatus, PartHealth, RaftConfiguration, TransferLeadership};
use orch_model::acl::AclToken;
use orch_model::evaluation::Unplaced;
use orch_model::ids::Secret;
use orch_model::keyring::Sealed;
use orch_model::{Job, JobKey, NodeId, RootKeyId, StateIndex, Timestamp};
use orch_state::{Command, Committed, Rejection, RejectionKind, State};
use tokio::time::Instant;

mod requests;

pub use orch_state::{Scope, Table};
pub use requests::{
    AclBootstrapFiles, Backup, DeleteHostVolume, DryRun, HostVolumeWritten, Joined, LeadershipTarget, PutHostVolume,
};

use crate::error::{Error, Kind};
use crate::{Body, Request, Response};

/// Consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// Includes every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// This server's local state, even without a leader.
    Stale,
}

/// An immutable snapshot of the state, with its freshness.
#[derive(Debug, Clone)]
pub struct View {
    /// The state.
    pub state: Arc<State>,
    /// Whether the server knew a leader when the snapshot was taken.
    pub known_leader: bool,
    /// Time since the server had heard from the leader when the snapshot was taken.
    pub last_contact: Duration,
}

impl View {
    /// Index of the last write in `scopes`; at least 1.
    pub(crate) fn newest(&self, scopes: &[Scope]) -> StateIndex {
        scopes.iter().map(|scope| self.scope_index(scope)).max().unwrap_or_default().max(StateIndex(1))
    }
}

impl Deref for View {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

/// Converts a rejection of the state machine into an HTTP error.
pub fn rejected(rejection: &Rejection) -> Error {
    let kind = match rejection.kind {
        RejectionKind::NotFound => Kind::NotFound,
        RejectionKind::Invalid => Kind::Invalid,
        RejectionKind::Conflict => Kind::Conflict,
        RejectionKind::Forbidden => Kind::Forbidden,
        RejectionKind::TooMany => Kind::TooMany,
    };
    Error::new(kind, rejection.message.clone())
}

/// The servers of a region, as any of them sees it.
#[async_trait]
pub trait ControlPlane: Send + Sync + 'static {
    /// Takes a snapshot of the state.
    ///
    /// Errors: `NotLeader` for a linearizable read without a leader.
    async fn view(&self, consistency: Consistency) -> Result<View, Error>;

    /// Waits until the index of one of `scopes` exceeds `after`, but no longer than until `deadline`.
    ///
    /// It misses no change between the caller's last view and the call, because it compares the indexes after it has
    /// registered for changes. It also returns when a backup has been restored, or the server shuts down.
    async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: Instant);

    /// Proposes a command to the leader, and returns once this server's own state contains the result.
    ///
    /// A proposal with an unknown outcome can be repeated: commands contain the IDs that they create, so the repetition
    /// returns the first result. If the state rejects the command, the error has the matching kind. Other errors are
    /// `NotLeader` and `TooMany`.
    async fn propose(&self, command: Command) -> Result<Committed, Error>;

    /// Whether the leader has to encrypt and decrypt for this server, which lacks the keys.
    ///
    /// In a new cluster, it first waits a moment for the leader to create them.
    async fn needs_keys_of_leader(&self) -> bool;

    /// Waits a moment until this server can encrypt, for requests that only it can answer. A new server gets the keys
    /// shortly after it has joined.
    async fn wait_for_keys(&self);

    /// Whether this server is the leader.
    fn leads(&self) -> bool;

    /// Sends a request to the HTTP API of the leader.
    async fn leader_http(&self, request: Request) -> Result<Response, Error>;

    /// Creates the key that opens the secrets in backups. It is not stored.
    ///
    /// Errors: `Conflict` if there is one, unless it is to be replaced.
    async fn new_recovery_key(&self, replace: bool) -> Result<Secret<String>, Error>;

    /// Gives this server the key-encryption keys that a recovery key opens, and returns their IDs. The other servers
    /// get them from it.
    async fn recover_keys(&self, recovery_key: Secret<String>) -> Result<Vec<String>, Error>;

    /// Encrypts a secret for the replicated state. Only the same `context`, such as the path of its record, decrypts it.
    ///
    /// Errors: `Unavailable` if this server has no keys.
    fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Sealed, Error>;

    /// Decrypts a secret of the replicated state.
    ///
    /// Errors: `Unavailable` if this server has no keys.
    fn open(&self, context: &[u8], sealed: &Sealed) -> Result<Vec<u8>, Error>;

    /// Creates a root key, which becomes active now or at `publish_at`. With `rekey`, everything that the former one
    /// encrypts is encrypted again. Returns its ID and the index of the write.
    async fn rotate_root_key(
        &self,
        rekey: bool,
        publish_at: Option<Timestamp>,
    ) -> Result<(RootKeyId, StateIndex), Error>;

    /// Replaces the certificate authority of the agents. Returns the index of the write.
    async fn rotate_authority(&self) -> Result<StateIndex, Error>;

    /// Closes the cluster: requests and new agents need a token, and `token` is the first. Authority and root key are
    /// replaced. Returns the index of the write.
    async fn close_cluster(&self, token: AclToken) -> Result<StateIndex, Error>;

    /// Whether the cluster was closed, so that requests need a token whatever this agent's configuration says.
    fn is_closed(&self) -> bool;

    /// Node pools whose nodes get the certificates for services; all if it is empty.
    fn ingress_pools(&self) -> &[String];

    /// Plans the registration of a job that admission has accepted, without storing anything.
    async fn plan_job(&self, job: Arc<Job>) -> Result<DryRun, Error>;

    /// The groups of a job that lack nodes in `state`, and why.
    async fn unplaced(&self, state: Arc<State>, job: JobKey) -> Result<Vec<Unplaced>, Error>;

    /// Creates or registers a dynamic host volume on its node, and stores it.
    ///
    /// Errors: `NotFound` for an unknown node or volume; `Invalid` if no node is suitable, or the node refuses it;
    /// `Conflict` if the node has another volume of that name; `Unavailable` if the node does not respond.
    async fn put_host_volume(&self, request: PutHostVolume) -> Result<HostVolumeWritten, Error>;

    /// Deletes a dynamic host volume from its node and from the state. Returns the index of the write.
    ///
    /// Errors: `NotFound`; `Conflict` while allocations use or claim it; `Unavailable` if the node does not respond,
    /// unless the deletion is forced.
    async fn delete_host_volume(&self, request: DeleteHostVolume) -> Result<StateIndex, Error>;

    /// Runs garbage collection now.
    async fn system_gc(&self) -> Result<(), Error>;

    /// Creates a backup of the state.
    async fn save_snapshot(&self, consistency: Consistency) -> Result<Backup, Error>;

    /// Replaces the state by the backup in the body.
    ///
    /// Errors: `Invalid` for an incomplete or damaged backup; `Unavailable` while some servers do not support the command.
    async fn restore_snapshot(&self, backup: Body) -> Result<(), Error>;

    /// The Raft configuration.
    async fn raft_configuration(&self, consistency: Consistency) -> Result<RaftConfiguration, Error>;

    /// Removes a Raft peer; `id` as in [`RaftConfiguration`].
    async fn remove_peer(&self, id: &str) -> Result<(), Error>;

    /// Transfers the leadership to `to`.
    async fn transfer_leadership(&self, to: LeadershipTarget) -> Result<TransferLeadership, Error>;

    /// The servers of the region, including this one.
    async fn members(&self) -> Result<Vec<AgentMember>, Error>;

    /// Removes a failed server from the members. `Conflict` if it still responds.
    async fn force_leave(&self, name: &str) -> Result<(), Error>;

    /// Joins servers by their RPC addresses. The result lists failed addresses.
    async fn join(&self, addresses: Vec<String>) -> Result<Joined, Error>;

    /// Status of the brake that limits how many nodes are marked down at once.
    async fn brake_status(&self) -> Result<BrakeStatus, Error>;

    /// Marks the nodes that the brake holds back as down. Returns the new status.
    async fn brake_release(&self) -> Result<BrakeStatus, Error>;

    /// The RPC address of the leader, if there is one.
    async fn leader(&self) -> Option<String>;

    /// The RPC addresses of the servers of the region.
    async fn peers(&self) -> Result<Vec<String>, Error>;

    /// Forwards a request to a node's agent, through the server that has the session with the node.
    ///
    /// Bodies are streamed. Errors: `NotFound` (`No path to node`) if the node has no session.
    async fn node_http(&self, node: NodeId, request: Request) -> Result<Response, Error>;

    /// What an operator has put on this server's disk to get the first ACL token.
    fn acl_bootstrap_files(&self) -> AclBootstrapFiles;

    /// Health of this server.
    async fn health(&self) -> PartHealth;

    /// Counters for `agent info`, by group and name.
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>>;
}
