//! The documents of the gRPC services `RegionAdmission` and `Regions`.

use std::collections::BTreeMap;

use orch_model::ids::Secret;
use orch_model::region::{RegionDescription, RegionPhase, RolloutId, RolloutOrder};
use orch_model::{JobKey, StateIndex, document};
use serde::{Deserialize, Serialize};

/// Size limit of a description, and of the request to join, which comes from a server that is not trusted yet.
pub const MAX_JOIN_MESSAGE: usize = 64 << 10;

/// Metadata of each request of a joined region: the ID of its cluster. A copy from a backup has its CA, but another ID.
pub const CLUSTER_ID: &str = "orch-cluster-id";

/// The reply is a [`RegionDescription`].
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    pub secret: Secret<String>,
    pub description: RegionDescription,
}

/// A request of a joined region.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegionRequest {
    /// Updates the sender's description, and asks for the rollouts of these jobs. The reply is a [`PollReply`].
    Poll { description: RegionDescription, jobs: Vec<JobKey> },
    /// Passes on a rollout that the region lacks. The reply is the reason of a refusal, or nothing.
    Offer { order: RolloutOrder, phases: BTreeMap<String, RegionPhase> },
    /// Waits for [`SharedRecords`](super::SharedRecords) that are newer than `after`. The reply has them, or nothing.
    Replicate { token: Secret<String>, after: StateIndex },
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PollReply {
    pub description: RegionDescription,
    /// Changes when the region is restored from a backup, and so may have lost rollouts.
    pub index_base: u64,
    /// For each job of the request: its newest rollout there, with the region's own phase.
    pub rollouts: Vec<Option<(RolloutId, RegionPhase)>>,
}

/// Checks a description that another region has sent, before it is stored.
pub fn check_description(description: &RegionDescription, own_region: &str) -> Result<(), String> {
    if description.name == own_region {
        return Err(format!("both clusters have the region {own_region:?}: give each a `region` of its own"));
    }
    let fits = document::encode(description).is_ok_and(|bytes| bytes.len() <= MAX_JOIN_MESSAGE);
    if !fits || description.name.is_empty() || description.roots.is_empty() || description.servers.is_empty() {
        return Err(format!("the description of the region is incomplete, or longer than {MAX_JOIN_MESSAGE} bytes"));
    }
    Ok(())
}

/// Metadata by which a region says that it has passed on the request only for its owner, or with a management token.
pub const FROM_OWNER: &str = "orch-from-owner";
