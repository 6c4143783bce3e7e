//! Keeps the catalogue of services on disk, and answers questions about it by DNS.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::service::NodeAddress;
use orch_dns::{NodeDirectory, Server, Sources, Unavailable};
use orch_failure::{ErrorChain, OutageLog};
use orch_host::files::{self, Durability, Mode};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::NodeServices;

/// How long a starting agent waits for a server before it uses the services on its disk. They may be old, and a template that
/// is rendered with them would restart its task twice.
const OFFLINE_AFTER: Duration = Duration::from_secs(2);

/// Shortest time between two writes of the services to disk.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// Saves the catalogue when it changes, for an agent that starts while no server answers. Never returns.
pub(super) async fn keep_on_disk(services: Arc<NodeServices>, file: PathBuf) {
    let mut changes = services.catalog.changes();
    let mut connected = services.servers.connected.clone();
    let is_offline = tokio::time::timeout(OFFLINE_AFTER, connected.wait_for(Option::is_some)).await.is_err();
    if is_offline
        && let Some(saved) = tokio::fs::read(&file).await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok())
    {
        info!("no server answers: using the last known instances of services");
        services.catalog.restore(saved);
    }
    let mut outage = OutageLog::default();
    while changes.changed().await.is_ok() {
        // First, so that passing a change on does not compete with saving it.
        tokio::time::sleep(SAVE_INTERVAL).await;
        changes.mark_unchanged();
        let catalog = Arc::clone(&services.catalog);
        let file = file.clone();
        let saved = tokio::task::spawn_blocking(move || {
            let content = serde_json::to_vec(&catalog.snapshot())?;
            if std::fs::read(&file).is_ok_and(|saved| saved == content) {
                return Ok(());
            }
            files::replace(&file, &content, Mode::Ordinary, Durability::Synced)
        });
        let saved = saved.await.unwrap_or_else(|error| Err(error.into()));
        outage.record(&saved, |error| warn!(%error, "cannot save the catalogue of services"));
        if saved.is_err() {
            // The file may still allow what an intention has denied since.
            changes.mark_changed();
        }
    }
}

/// Time for a server to say which address a node has.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Size limit of that answer.
const MAX_ADDRESS_BYTES: usize = 1 << 10;

/// The nodes of the cluster, as the servers know them.
struct Nodes(Arc<NodeServices>);

#[async_trait]
impl NodeDirectory for Nodes {
    async fn node_address(&self, name: &str) -> Result<Option<IpAddr>, Unavailable> {
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("name", name).finish();
        let answer = self.0.servers.get_own("node-address", &query, MAX_ADDRESS_BYTES, NODE_TIMEOUT);
        let answer = tokio::time::timeout(NODE_TIMEOUT, answer).await.map_err(|_elapsed| Unavailable)?;
        let answer: NodeAddress = serde_json::from_slice(&answer.map_err(|_| Unavailable)?).map_err(|_| Unavailable)?;
        Ok(answer.address)
    }

    fn namespace_of(&self, asker: IpAddr) -> Option<String> {
        self.0.networks.owner(asker)
    }
}

pub(crate) fn dns_sources(services: &Arc<NodeServices>) -> Sources {
    Sources { catalog: Arc::clone(&services.catalog), nodes: Arc::new(Nodes(Arc::clone(services))) }
}

/// Answers questions by DNS, until `shutdown`. Addresses that are taken are logged and left out.
pub(super) async fn serve_dns(addresses: Vec<SocketAddr>, sources: Sources, shutdown: CancellationToken) {
    let (server, failed) = Server::bind(&addresses, sources).await;
    for error in failed {
        warn!(
            error = ErrorChain(&error).to_string(),
            "services cannot be found by DNS at this address: if another program uses it, set ports.dns"
        );
    }
    if !server.addresses().is_empty() {
        info!(addresses = ?server.addresses(), "answering DNS questions for the zones consul and nomad");
        server.run(shutdown).await;
    }
}
