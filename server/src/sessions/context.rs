//! The parts of a server that its client sessions and tunnels use.

use std::sync::Arc;
use std::time::Duration;

use orch_http::Routers;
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
    /// Makes a client's description of its node fit for the log.
    pub(crate) fn prepare_description(&self, description: &mut orch_model::node::NodeDescription) {
        description.secret_id = orch_model::node::secret::hashed(&description.secret_id);
        if self.store.snapshot().rules() < orch_state::RULES_WITH_CONDITIONS {
            description.conditions.clear();
        }
        // The texts end in messages and on terminals.
        description.conditions.truncate(MAX_CONDITIONS);
        for condition in &mut description.conditions {
            let plain = condition.text.chars().filter(|letter| !letter.is_control());
            condition.text = plain.take(MAX_CONDITION_CHARS).collect();
        }
    }
}

const MAX_CONDITIONS: usize = 16;
const MAX_CONDITION_CHARS: usize = 400;
