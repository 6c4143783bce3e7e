//! Regions that are joined, and the progress of a job in each.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::ids::Secret;
use orch_model::region::RegionServer;

use crate::AgentMember;

/// A joined region, as the region of the request sees it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RegionStatus {
    /// Its name.
    pub name: String,
    /// `reachable` or `away`.
    pub status: String,
    /// The RPC addresses of its servers.
    pub servers: Vec<String>,
    /// For the authoritative region: `starting`, `current` or `failing`. Empty for others.
    pub replication: String,
    /// Why it is away, or why the replication fails.
    pub error: String,
}

/// Request for a token with which a region joins.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RegionTokenRequest {
    /// The name of the region that may join with it.
    pub name: String,
    /// The time that it is valid, such as `1h`; default: `1h`.
    #[json(rename = "TTL")]
    pub ttl: String,
}

/// Request to join another region.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RegionJoinRequest {
    /// RPC addresses of its servers. One that answers is enough.
    pub addresses: Vec<String>,
    /// The token that it has made for this region.
    pub token: Secret<String>,
}

/// A region that was joined.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RegionJoined {
    /// Its name.
    pub name: String,
}

/// The progress of a job's last rollout in one region.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobRegion {
    /// The name of the region.
    pub name: String,
    /// `pending`, `running`, `successful`, `failed`, `unblocked`, `halted`, `aborted`, `refused`, `superseded` or `away`.
    pub status: String,
    /// The reason for the status.
    pub description: String,
    /// Identifies the rollout. Each run of the job begins another.
    pub rollout: String,
}

impl AgentMember {
    /// A server of `region`.
    pub fn of(server: &RegionServer, region: &str, is_alive: bool) -> Self {
        let (addr, port) = server.rpc_addr.rsplit_once(':').unwrap_or((&server.rpc_addr, "0"));
        let tags = [
            ("role", "nomad"),
            ("region", region),
            ("dc", &server.datacenter),
            ("build", &server.version),
            ("revision", ""),
            ("vsn", "1"),
            ("raft_vsn", "3"),
            ("id", &server.id),
            ("rpc_addr", addr),
            ("port", port),
        ];
        Self {
            name: format!("{}.{region}", server.name),
            addr: addr.to_owned(),
            port: port.parse().unwrap_or(0),
            tags: BTreeMap::from(tags.map(|(name, value)| (name.to_owned(), value.to_owned()))),
            status: if is_alive { "alive" } else { "failed" }.to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            protocol_cur: 1,
            delegate_min: 1,
            delegate_max: 1,
            delegate_cur: 1,
        }
    }
}
