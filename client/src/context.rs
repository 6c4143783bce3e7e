//! Shared resources of the agent's parts.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use axum::Router;
use orch_catalog::Catalog;
use orch_csi::Csi;
use orch_devices::Devices;
use orch_driver::Driver;
use orch_model::NodeId;
use orch_model::load::Load;
use orch_model::node::NodeDescription;
use orch_thread_safe::ThreadSafe;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::task::TaskTracker;
use tonic::transport::Channel;

use crate::clock::Clock;
use crate::config::Config;
use crate::log_archive::LogArchive;
use crate::networks::Networks;
use crate::node::consul::ConsulWorkloads;
use crate::node::cores::Cores;
use crate::node::foreign_ports::ForeignPorts;
use crate::node::metadata::Metadata;
use crate::node::vaults::VaultClusters;
use crate::node::volumes::HostVolumes;
use crate::node_metrics::NodeMetrics;
use crate::probe::Probes;
use crate::state::LocalState;
use crate::usage_history::UsageHistory;

/// Shared resources of the agent's parts.
#[derive(Debug, ThreadSafe)]
pub(crate) struct Context {
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) config: Config,
    pub(crate) node_id: NodeId,
    pub(crate) clock: Clock,
    pub(crate) state: LocalState,
    pub(crate) drivers: BTreeMap<String, Arc<dyn Driver>>,
    /// The node's description. It changes with the drivers' fingerprints, the host volumes and the metadata.
    pub(crate) description: watch::Receiver<Arc<NodeDescription>>,
    pub(crate) cores: Cores,
    pub(crate) devices: Devices,
    pub(crate) volumes: Arc<HostVolumes>,
    pub(crate) csi: Arc<Csi>,
    pub(crate) metadata: Metadata,
    pub(crate) log_archive: Arc<LogArchive>,
    pub(crate) vaults: Arc<VaultClusters>,
    /// The services that this node follows.
    pub(crate) catalog: Arc<Catalog>,
    /// Takes reports of load for the leader.
    pub(crate) load: mpsc::Sender<Load>,
    pub(crate) usage_history: Arc<UsageHistory>,
    pub(crate) consul: ConsulWorkloads,
    pub(crate) networks: Networks,
    pub(crate) foreign_ports: ForeignPorts,
    /// Runs health checks.
    pub(crate) probes: Probes,
    /// Downloads artifacts.
    pub(crate) fetcher: orch_artifact::Fetcher,
    /// Set if the node keeps secrets for starts without a server.
    pub(crate) sealer: Option<Arc<crate::sealed::Sealer>>,
    /// The session's connection to a server, while there is one.
    pub(crate) connected: watch::Receiver<Option<Channel>>,
    /// When the last session ended, or else when the agent started.
    pub(crate) session_lost_at: Arc<parking_lot::Mutex<tokio::time::Instant>>,
    /// Notified when it matters now whether the connection of the session still works.
    pub(crate) session_probe: Arc<Notify>,
    /// Identifies this process among agents that claim to be the same node.
    pub(crate) instance: crate::node::copies::Instance,
    /// Whether the servers ask for tokens, as they said last.
    pub(crate) requires_tokens: Arc<AtomicBool>,
    /// The HTTP API for tasks, once it is set.
    pub(crate) task_router: Arc<OnceLock<Router>>,
    /// Tracks the streams that serve others. The agent waits for them when it stops.
    pub(crate) streams: TaskTracker,
}
