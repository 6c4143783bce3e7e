//! Requests between the servers of joined regions.
//!
//! Regions share no log. The leader's services in `leader::regions` poll the other regions, and `rpc::regions_service`
//! answers them.
//!
//! Each region has its own CA. Joining stores the other region's CA and servers as a record. A connection from another
//! region (`orch_tls::Peer::Foreign`) can use only the service for regions. An API request for another region travels
//! as HTTP over such a connection, with its caller's token.

use std::sync::Arc;
use std::time::Duration;

use orch_http::AccessMode;
use orch_model::enrolment::AgentId;
use orch_model::region::{RegionDescription, RegionServer};
use orch_state::State;
use orch_thread_safe::ThreadSafe;
use orch_tls::AgentTls;

use crate::config::Config;
use crate::consensus::{Consensus, Member, MemberStatus, Store};
use crate::enrolment::authorities;
use crate::keyring::Keyring;

mod messages;
mod outgoing;
mod shared_records;

pub use messages::{
    CLUSTER_ID, FROM_OWNER, JoinRequest, MAX_JOIN_MESSAGE, PollReply, RegionRequest, check_description,
};
pub use outgoing::{RegionChannels, RegionError};
pub use shared_records::{SHARED_TABLES, SharedRecords};

/// Longest time that the authoritative region holds back its answer while nothing changes.
pub const REPLICATION_WAIT: Duration = Duration::from_secs(30);

/// The most CAs, and the most revoked servers, that a description lists.
const MAX_KEYS: usize = 64;

/// This server's view of its own region, and its connections to the others.
#[derive(Debug, ThreadSafe)]
pub struct Federation {
    pub config: Arc<Config>,
    pub consensus: Arc<dyn Consensus>,
    pub store: Arc<Store>,
    pub keyring: Arc<Keyring>,
    pub tls: Arc<AgentTls>,
    pub channels: RegionChannels,
}

impl Federation {
    /// The description of this region for the others.
    pub fn describe(&self, state: &State) -> RegionDescription {
        let mut roots = if self.tls.uses_built_in_ca() { authorities::list_known(state).valid } else { Vec::new() };
        roots.extend(self.tls.operator_roots());
        roots.truncate(MAX_KEYS);
        let servers = state.enrolled_agents().take_while(|agent| matches!(agent.id, AgentId::Server(_)));
        let mut revoked: Vec<_> = servers.filter(|agent| agent.is_revoked).collect();
        revoked.sort_by_key(|agent| std::cmp::Reverse(agent.modify_index));
        // A server that has joined again has a new ID, and its old key.
        let is_in_use = |key: &[u8; 32]| state.enrolled_agents().any(|agent| !agent.is_revoked && agent.key == *key);
        RegionDescription {
            name: self.config.region.clone(),
            cluster_id: state.meta().cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            servers: self.consensus.members().iter().map(describe_server).collect(),
            roots,
            revoked_keys: revoked.iter().map(|agent| agent.key).take(MAX_KEYS).filter(|key| !is_in_use(key)).collect(),
            is_open: self.config.access_mode(state) != AccessMode::Secured,
        }
    }
}

pub fn describe_server(status: &MemberStatus) -> RegionServer {
    let Member { name, rpc_addr, datacenter, version, .. } = status.member.clone();
    RegionServer { id: status.id.to_string(), name, rpc_addr, datacenter, version }
}
