//! Shared resources of the agent's parts, in one group for each subject. Each group spawns its own loops.

use std::sync::{Arc, OnceLock};

use axum::Router;
use orch_thread_safe::ThreadSafe;

mod measurements;
mod node;
mod secrets;
mod storage;

pub(crate) use self::measurements::Measurements;
pub(crate) use self::node::ClientNode;
pub(crate) use self::secrets::SecretSources;
pub(crate) use self::storage::Storage;

use crate::clock::Clock;
use crate::config::Config;
use crate::log_archive::LogArchive;
use crate::loops::Loops;
use crate::networks::Networks;
use crate::services::NodeServices;
use crate::session::ServerLink;
use crate::state::LocalState;

#[derive(Debug, ThreadSafe)]
pub(crate) struct Context {
    pub(crate) config: Config,
    pub(crate) clock: Clock,
    pub(crate) state: LocalState,
    pub(crate) node: ClientNode,
    pub(crate) servers: Arc<ServerLink>,
    pub(crate) networks: Arc<Networks>,
    pub(crate) storage: Storage,
    pub(crate) services: Arc<NodeServices>,
    pub(crate) secrets: SecretSources,
    pub(crate) measurements: Measurements,
    pub(crate) log_archive: Arc<LogArchive>,
    /// Downloads artifacts.
    pub(crate) fetcher: orch_fetch::Fetcher,
    /// The HTTP API for tasks, once it is set.
    pub(crate) task_router: OnceLock<Router>,
}

impl Context {
    pub(crate) fn spawn_loops(&self, loops: &mut Loops) {
        let description = &self.node.description;
        loops.spawn(self.clock.clone().follow());
        self.node.spawn_loops(loops, &self.config, self.clock.clone(), &self.servers);
        self.networks.spawn_loops(loops);
        let catalog = Arc::clone(&self.services.catalog);
        let reserved = self.node.foreign_ports.clone();
        loops.spawn(Arc::clone(&self.networks).follow_cluster(catalog, move |address| reserved.add(address)));
        self.storage.spawn_loops(loops, description, &self.clock);
        self.services.spawn_loops(loops, &self.config, description);
        self.secrets.spawn_loops(loops, description);
        self.measurements.spawn_loops(loops, &self.config, self.clock.clone(), description);
    }
}
