//! Other regions that are joined to this one, and the rollouts of jobs over several regions.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::acl::SecretHash;
use crate::ids::{JobKey, StateIndex};
use crate::time::Timestamp;

/// Maximum number of regions that are joined to one, and that a job may name.
pub const MAX_REGIONS: usize = 256;

/// A region as its own servers describe it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RegionDescription {
    pub name: String,
    /// Changes when the region is restored from a backup on new servers.
    pub cluster_id: String,
    pub servers: Vec<RegionServer>,
    /// Hashes of the public keys of its CAs. They vouch only for servers of this region.
    pub roots: Vec<[u8; 32]>,
    /// Hashes of the public keys of its revoked servers.
    pub revoked_keys: Vec<[u8; 32]>,
    /// Whether its API needs no token.
    pub is_open: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RegionServer {
    /// Its Raft ID.
    pub id: String,
    pub name: String,
    pub rpc_addr: String,
    pub datacenter: String,
    pub version: String,
}

/// A joined region.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Region {
    pub description: RegionDescription,
    /// The last error, if the leader has not reached the region for a while. Rollouts do not wait for such a region.
    pub absence: Option<String>,
    /// The region's index up to which its records are replicated here. `None` until the first replication.
    pub replicated: Option<StateIndex>,
    /// Why the replication from this region fails.
    pub replication_error: Option<String>,
}

/// A token with which one named region joins. Only the hash of its secret is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionToken {
    pub secret: [u8; 32],
    pub region: String,
    pub expires_at: Timestamp,
    /// The cluster that has joined with it. That cluster may repeat the request, in case the reply was lost.
    pub used_by: Option<String>,
}

/// Identifies a rollout. Of two rollouts of a job, the rollout with the greater ID wins in every region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RolloutId {
    pub stamp: Timestamp,
    pub unique: Uuid,
}

/// A request to change a job in several regions. It is the same in all regions, and each region passes it on to the
/// others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutOrder {
    pub job: JobKey,
    pub id: RolloutId,
    /// In the order of their turns.
    pub regions: Vec<String>,
    /// Number of regions that deploy at a time; 0 for all.
    pub max_parallel: usize,
    pub on_failure: OnFailure,
    /// The token of the request. Each region checks it against its own policies.
    pub author: Option<SecretHash>,
    pub request: OrderedRequest,
}

/// The request that each region of a rollout puts to its own API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderedRequest {
    /// The body of `PUT /v1/jobs`, before admission and without the values of any region.
    Register {
        body: String,
    },
    Stop {
        purge: bool,
        no_shutdown_delay: bool,
    },
}

/// The regions that a failed deployment affects, besides its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// The regions after the failed one.
    #[default]
    FailLater,
    FailAll,
    FailLocal,
}

impl OnFailure {
    /// Parses `on_failure` of a job file.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" => Some(Self::FailLater),
            "fail_all" => Some(Self::FailAll),
            "fail_local" => Some(Self::FailLocal),
            _ => None,
        }
    }
}

/// The progress of a rollout in one region.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegionPhase {
    /// The job is unchanged there.
    #[default]
    Waiting,
    Running,
    Done,
    /// Its deployment has failed, for this reason.
    Failed(String),
    /// As `Failed`, but an operator has let the other regions go on.
    Unblocked(String),
    /// It was failed or reverted because of the failure in the named region.
    Aborted(String),
    /// The region has not accepted the job or the token, for this reason.
    Refused(String),
    /// Another change of the job there has taken the rollout's place.
    Superseded,
}

impl RegionPhase {
    /// Whether the region has yet to start or to finish.
    pub const fn is_unfinished(&self) -> bool {
        matches!(self, Self::Waiting | Self::Running)
    }

    /// Whether no later change of the phase matters to other regions that have finished.
    pub const fn is_settled(&self) -> bool {
        match self {
            Self::Done | Self::Unblocked(_) | Self::Aborted(_) | Self::Superseded => true,
            Self::Waiting | Self::Running | Self::Failed(_) | Self::Refused(_) => false,
        }
    }
}
