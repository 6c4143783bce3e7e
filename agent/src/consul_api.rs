//! Answers the questions of programs that expect a Consul agent.

use std::net::SocketAddr;

use orch_consul_api::NodeFacts;
use tokio::net::TcpListener;
use tracing::{info, warn};

/// Serves the read API at these addresses, until the future is dropped.
pub(super) async fn serve(addresses: Vec<SocketAddr>, client: orch_client::Handle) {
    let mut servers = tokio::task::JoinSet::new();
    for address in addresses {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                let description = client.description();
                let node = NodeFacts { name: description.name.clone(), datacenter: description.datacenter.clone() };
                info!(%address, "answering the read requests of Consul's API");
                let owners = client.clone();
                let namespace_of = Box::new(move |address| owners.namespace_at(address));
                servers.spawn(orch_consul_api::serve(listener, client.catalog(), node, namespace_of));
            }
            Err(error) => warn!(%error, %address, "cannot listen for Consul's API: does a Consul agent run here?"),
        }
    }
    while servers.join_next().await.is_some() {}
}
