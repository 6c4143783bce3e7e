//! Consensus among the servers: the replicated log, the state that results from it, and the openraft adapter.
//!
//! The rest of the crate uses [`Consensus`] and [`Store`]. Nothing outside this module knows openraft.
//!
//! - A server is identified by its Raft id, not by its address. The address of a member is the one in the membership,
//!   or the one that the member has answered from since.
//! - A write is repeated when the connection to the leader breaks, or when a silent leader has been replaced. The ID of
//!   its proposal lets the state apply it once.
//! - Decisions that only a leader may make are proposed in its term, and are never forwarded.
//! - A leader that hears no quorum for two election timeouts stops its tasks and closes its sessions, so that clients
//!   move to other servers. Writes that it has accepted end after 10 seconds with "the outcome is unknown".
//! - A restarted server returns to the state that it had, or says that it does not know it: see `restart`.
//! - When openraft's core has ended, the process ends, so that the service manager restarts it.

use std::time::Instant;

use async_trait::async_trait;
use orch_model::RaftId;
pub use orch_state::Committed;
use orch_state::commands::TooNew;
use orch_state::{Command, Rejection};
use tokio::sync::watch;

mod addresses;
mod applied_file;
mod applier;
mod compaction;
mod elections;
mod first_results;
mod forward;
mod leadership;
mod log_store;
mod network;
mod node;
mod peers_json;
mod propose;
mod queue_budget;
mod raft_service;
mod read_barrier;
mod recent_entries;
mod reserve;
mod restart;
mod slow_disk;
mod snapshots;
mod state_machine;
mod storage;
mod store;
#[cfg(test)]
pub(crate) mod testing;
mod types;

#[cfg(test)]
mod tests;

pub use addresses::MemberAddresses;
pub(crate) use forward::to_forwarded_result;
pub use leadership::LeaderContact;
pub use node::RaftNode;
pub use raft_service::RaftService;
pub use store::Store;
pub use types::Member;

/// Agreement of the servers on the order of commands.
#[async_trait]
pub trait Consensus: Send + Sync + std::fmt::Debug {
    /// Proposes a command to the leader, and returns when it is applied on this server.
    ///
    /// It is repeated if the leader is lost meanwhile, and applied at most once. A command that some server
    /// could not read is refused.
    async fn propose(&self, command: Command) -> Result<Committed, ConsensusError>;

    /// Proposes a command only if this server leads in `term`.
    ///
    /// It serves decisions that only the leader of that term may make, such as the loss of a node. A leader that was
    /// paused and has been replaced without knowing it gets [`ConsensusError::NoLeader`].
    async fn propose_in_term(&self, term: u64, command: Command) -> Result<Committed, ConsensusError>;

    /// Number of proposals that this server has appended as the leader and that have no result yet.
    fn pending_proposals(&self) -> usize;

    /// Waits until this server's state contains every write acknowledged before the call.
    async fn read_barrier(&self) -> Result<(), ConsensusError>;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Whether this server leads, or has recently heard from the leader.
    ///
    /// A server that is cut off keeps naming the last leader in [`Consensus::leadership`].
    fn has_leader_contact(&self) -> bool;

    /// All servers of the cluster, voters and learners.
    fn members(&self) -> Vec<MemberStatus>;

    /// Adds a server as a learner, or updates the description of a member. Only on the leader.
    async fn add_learner(&self, id: RaftId, member: Member) -> Result<(), ConsensusError>;

    /// Makes learners voters. Only on the leader.
    async fn promote(&self, ids: Vec<RaftId>) -> Result<(), ConsensusError>;

    /// Removes a server from the cluster. Only on the leader.
    async fn remove(&self, id: RaftId) -> Result<(), ConsensusError>;

    /// Transfers leadership to another voter. Only on the leader.
    async fn transfer_leadership(&self, to: RaftId) -> Result<(), ConsensusError>;
}

/// The current leader, as far as this server knows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<RaftId>,
    /// RPC address of the leader.
    pub leader_addr: Option<String>,
    /// Whether this server leads and a quorum still acknowledges it.
    pub is_self: bool,
}

impl Leadership {
    /// The leader's id and address, if both are known.
    pub fn leader_with_addr(&self) -> Option<(RaftId, &str)> {
        Some((self.leader?, self.leader_addr.as_deref()?))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: RaftId,
    pub member: Member,
    pub voter: bool,
    pub leader: bool,
    /// The last log index that is replicated to this member. Known only on the leader.
    pub matched: Option<u64>,
    /// When the member last responded. Known only on the leader.
    pub last_heard: Option<Instant>,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum ConsensusError {
    /// There is no leader, or it cannot be reached.
    #[error("No cluster leader")]
    NoLeader,
    /// The proposal may or may not have been committed.
    #[error(
        "the outcome is unknown: the leader was lost during the write, or this server lags behind; \
         check whether the write took effect before repeating it"
    )]
    OutcomeUnknown,
    /// The command was applied, and the state rejected it.
    #[error(transparent)]
    Rejected(Rejection),
    #[error("the server is busy: {0}")]
    Busy(String),
    /// The command exceeds the maximum size of a log entry.
    #[error("{0}")]
    TooLarge(String),
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// This server is stopping, or its storage has failed.
    #[error("{0}")]
    Stopped(String),
    /// A bug.
    #[error("{0}")]
    Internal(String),
}
