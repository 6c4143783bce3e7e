//! The parts of a server that its client sessions and tunnels use.

use std::sync::Arc;
use std::time::Duration;

use orch_http::Routers;
use orch_model::node::NodeDescription;
use orch_model::node::secret::hashed;
use orch_state::{RULES_WITH_CSI, RULES_WITH_DEVICES, RULES_WITH_HASHED_SECRETS};
use orch_thread_safe::ThreadSafe;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Sessions;
use super::alloc_updates::AllocUpdateQueue;
use super::job_documents::JobDocuments;
use super::load::LoadReports;
use super::metered::MeteredFeed;
use super::services::ServiceFeed;
use crate::consensus::{Consensus, Store};
use crate::data_dir::Identity;
use crate::enrolment::SecurityAnnouncement;
use crate::keyring::Keyring;

/// Dependencies of client sessions and tunnels.
#[derive(Debug, ThreadSafe)]
pub struct SessionContext {
    pub identity: Arc<Identity>,
    pub consensus: Arc<dyn Consensus>,
    pub store: Arc<Store>,
    pub keyring: Arc<Keyring>,
    pub sessions: Arc<Sessions>,
    pub updates: AllocUpdateQueue,
    pub services: ServiceFeed,
    pub metered: MeteredFeed,
    pub load: Arc<LoadReports>,
    pub job_documents: JobDocuments,
    /// HTTP API of this agent, served through tunnels. Empty until the agent has started completely.
    pub routers: Arc<OnceCell<Routers>>,
    /// Interval of client heartbeats.
    pub beat_interval: Duration,
    pub security: Arc<SecurityAnnouncement>,
    /// Tracks the tasks of sessions and tunnels.
    pub tasks: TaskTracker,
    pub shutdown: CancellationToken,
}

impl SessionContext {
    /// Replaces the secret of a node by its hash, unless there are servers that could not check that.
    pub(crate) fn conceal_secret(&self, description: &mut NodeDescription) {
        if self.store.snapshot().rules() >= RULES_WITH_HASHED_SECRETS {
            description.secret_id = hashed(&description.secret_id);
        }
    }

    /// Removes the CSI plugins from the description of a node while there are servers that could not read them in the log.
    /// Returns whether there were any.
    async fn withhold_plugins(&self, description: &mut NodeDescription) -> bool {
        let is_early = || self.store.snapshot().rules() < RULES_WITH_CSI;
        if description.csi_plugins.is_empty() || !is_early() {
            return false;
        }
        drop(self.consensus.read_barrier().await);
        description.csi_plugins.retain(|_| !is_early());
        description.csi_plugins.is_empty()
    }

    /// Removes from a description what some server could not read. Returns the rules under which the client must send it again, or 0.
    pub(crate) async fn withhold(&self, description: &mut NodeDescription) -> u16 {
        let for_plugins = if self.withhold_plugins(description).await { RULES_WITH_CSI } else { 0 };
        // The lower rules come first. The next session withholds the plugins again.
        if self.withhold_devices(description).await { RULES_WITH_DEVICES } else { for_plugins }
    }

    /// Removes the devices from the description of a node while there are servers that could not read them in the log.
    /// Returns whether there were any.
    async fn withhold_devices(&self, description: &mut NodeDescription) -> bool {
        let is_early = || self.store.snapshot().rules() < RULES_WITH_DEVICES;
        if description.resources.devices.is_empty() || !is_early() {
            return false;
        }
        // After a start, the state here lags behind the log. If the barrier fails, so will the proposal.
        drop(self.consensus.read_barrier().await);
        let withholds = is_early();
        if withholds {
            description.resources.devices.clear();
        }
        withholds
    }
}
