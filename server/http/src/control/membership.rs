//! The servers of the region and their roles in Raft.

use async_trait::async_trait;
use orch_api::operator::AutopilotHealth;
use orch_api::{AgentMember, RaftConfiguration, TransferLeadership};
use orch_model::operator::AutopilotConfig;

use super::{Consistency, Joined, LeadershipTarget};
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait ServerMembership {
    /// The Raft configuration.
    async fn raft_configuration(&self, consistency: Consistency) -> Result<RaftConfiguration, Error>;

    /// Health of the servers. `NotLeader` on other servers than the leader.
    fn autopilot_health(&self) -> Result<AutopilotHealth, Error>;

    /// The autopilot settings in this server's configuration file.
    fn configured_autopilot(&self) -> AutopilotConfig;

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

    /// The RPC address of the leader, if there is one.
    async fn leader(&self) -> Option<String>;

    /// The RPC addresses of the servers of the region.
    async fn peers(&self) -> Result<Vec<String>, Error>;
}
