//! [`ServerControlPlane`]: what the HTTP API can do with the servers.
//!
//! Requests that only the leader can answer are forwarded to it.

use std::sync::Arc;

use orch_http::control::rejected;
use orch_http::{ControlPlane, Kind};
use orch_thread_safe::ThreadSafe;
use uuid::Uuid;

use crate::cluster::Discovery;
use crate::config::Config;
use crate::consensus::{ConsensusError, RaftNode};
use crate::data_dir::Identity;
use crate::federation::Federation;
use crate::keyring::Keyring;
use crate::leader::failure_detection::brake::BrakeRequests;
use crate::leader::{HealthHistory, RunningAutoscaler, TaskRuns};
use crate::repositories::Repositories;
use crate::sessions::Sessions;
use crate::transport::channels::Channels;

pub(crate) mod acl;
mod backups;
mod certificates;
mod dry_run;
mod forwarding;
mod keyring;
mod membership;
mod notifiers;
mod operations;
mod readings;
mod regions;
mod sources;
mod state_access;
mod unplaced_cache;
mod volumes;
mod write_limit;

pub use self::readings::JobSummaries;
use self::unplaced_cache::UnplacedCache;
pub use self::write_limit::WriteLimit;

/// Implements [`ControlPlane`] on this server, each of its traits in a file of its own.
#[derive(Debug, ThreadSafe)]
pub struct ServerControlPlane {
    pub config: Arc<Config>,
    pub identity: Arc<Identity>,
    pub node: Arc<RaftNode>,
    pub keyring: Arc<Keyring>,
    pub(crate) owner: Arc<crate::owner::OwnerToken>,
    pub sessions: Arc<Sessions>,
    pub channels: Arc<Channels>,
    pub discovery: Arc<Discovery>,
    pub federation: Arc<Federation>,
    pub(crate) repositories: Arc<Repositories>,
    /// Operator requests to the brake of the failure detector.
    pub brake: Arc<BrakeRequests>,
    pub timekeeping: Arc<crate::leader::timekeeping::Timekeeping>,
    /// Empty unless this server leads.
    pub task_runs: Arc<TaskRuns>,
    pub processors: Arc<crate::leader::scheduling::Processors>,
    pub server_health: Arc<HealthHistory>,
    pub write_limit: WriteLimit,
    pub unplaced: Arc<UnplacedCache>,
    pub autoscaler: Arc<RunningAutoscaler>,
    /// Held while a simulation runs.
    pub simulation_turn: Arc<tokio::sync::Mutex<()>>,
}

impl ControlPlane for ServerControlPlane {}

type HttpResult<T> = Result<T, orch_http::Error>;

fn to_http_error(error: ConsensusError) -> orch_http::Error {
    match error {
        ConsensusError::NoLeader => orch_http::Error::no_leader(),
        ConsensusError::Rejected(rejection) => rejected(&rejection),
        ConsensusError::Busy(message) => orch_http::Error::new(Kind::TooMany, message),
        ConsensusError::TooLarge(message) => orch_http::Error::new(Kind::Invalid, message),
        ConsensusError::OutcomeUnknown => orch_http::Error::outcome_unknown(error.to_string()),
        ConsensusError::Stopped(_) | ConsensusError::TooNew(_) => {
            orch_http::Error::new(Kind::Unavailable, error.to_string())
        }
        ConsensusError::Internal(message) => orch_http::Error::internal(message),
    }
}

/// A random seed, from which ids and random choices are derived reproducibly.
fn random_seed() -> u64 {
    Uuid::new_v4().as_u64_pair().0
}
