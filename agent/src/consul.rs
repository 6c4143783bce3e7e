//! Registers the agent itself in Consul, and finds servers there.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_client::config::ConsulAgent;
use orch_config::ConsulConfig;
use orch_consul::{CatalogEntry, Check, ConsulClient, REPAIR_INTERVAL, Registrar, Registration, duration};
use orch_server::Server;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::ports::local_address;

/// The key in the metadata of RPC services that has their region. Nomad's servers, which may share the name, lack it.
const REGION: &str = "orch-rpc-region";
/// How often an agent without a leader or a session looks for servers.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// Time for Consul to remove the services of an agent that stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The agent's work with Consul.
#[derive(Debug)]
pub(super) struct ConsulLink {
    client: ConsulClient,
    config: ConsulConfig,
    region: String,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

/// A port of the agent.
pub(super) struct AgentPort<'a> {
    pub(super) advertised: &'a str,
    pub(super) bound: SocketAddr,
}

impl ConsulLink {
    /// `None` without a usable `consul` block. The agent runs in any case, as it does while Consul is down.
    pub(super) fn open(agent: &orch_config::Agent) -> Option<Self> {
        let config = agent.consul.clone()?;
        let client = ConsulClient::open(config.settings.clone());
        let client =
            client.inspect_err(|error| error!(%error, "running without Consul: correct the `consul` block")).ok()?;
        Some(Self {
            client,
            config,
            region: agent.region.clone(),
            stop: CancellationToken::new(),
            tasks: JoinSet::new(),
        })
    }

    pub(super) fn for_workloads(&self) -> ConsulAgent {
        let ConsulConfig { service_auth_method, task_auth_method, .. } = self.config.clone();
        ConsulAgent { client: self.client.clone(), service_auth_method, task_auth_method }
    }

    pub(super) fn add_server(
        &mut self,
        server: &Server,
        control: Arc<dyn orch_http::ControlPlane>,
        http: &AgentPort<'_>,
        rpc: &AgentPort<'_>,
    ) {
        let ConsulConfig { server_service_name: name, server_http_check_name, server_rpc_check_name, .. } =
            &self.config;
        let rpc = self.service(name, "rpc", server_rpc_check_name, rpc);
        let rpc = Registration { meta: [(REGION.to_owned(), self.region.clone())].into(), ..rpc };
        self.advertise(vec![self.service(name, "http", server_http_check_name, http), rpc]);
        if self.config.server_auto_join {
            self.discover(server.discovered_servers(), move || {
                let control = control.clone();
                async move { control.leader().await.is_none() }
            });
        }
    }

    pub(super) fn add_client(&mut self, client: orch_client::Handle, http: &AgentPort<'_>) {
        self.advertise(vec![self.service(
            &self.config.client_service_name,
            "http",
            &self.config.client_http_check_name,
            http,
        )]);
        if self.config.client_auto_join {
            self.discover(client.discovered_servers(), move || std::future::ready(!client.is_connected()));
        }
    }

    fn service(&self, name: &str, tag: &str, check_name: &str, port: &AgentPort<'_>) -> Registration {
        let (host, number) = port.advertised.rsplit_once(':').unwrap_or_default();
        let id = format!("_orch-{name}-{tag}-{}", port.advertised.replace([':', '[', ']'], "-"));
        // A connection is all that Consul can check whatever certificates the port asks for.
        let check = Check {
            id: id.clone(),
            name: check_name.to_owned(),
            tcp: if self.config.checks_use_advertise {
                port.advertised.to_owned()
            } else {
                local_address(port.bound).to_string()
            },
            interval: Some(duration(CHECK_INTERVAL)),
            ..Check::default()
        };
        Registration {
            id,
            name: name.to_owned(),
            tags: [tag.to_owned()].into_iter().chain(self.config.tags.clone()).collect(),
            address: host.trim_matches(['[', ']']).to_owned(),
            port: number.parse().ok().filter(|number| *number > 0).unwrap_or(port.bound.port()),
            checks: vec![check],
            ..Registration::default()
        }
    }

    fn advertise(&mut self, services: Vec<Registration>) {
        let Some(first) = services.first().filter(|_| self.config.auto_advertise) else { return };
        let mut registrar = Registrar::new(self.client.clone(), first.id.clone());
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            while !stop.is_cancelled() {
                registrar.repair(&services).await;
                stop.run_until_cancelled(sleep(REPAIR_INTERVAL)).await;
            }
            registrar.update(&[]).await;
        });
    }

    /// Sends the addresses of servers to `found`, whenever the agent `needs_servers`.
    fn discover<F>(&mut self, found: watch::Sender<Vec<String>>, needs_servers: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = bool> + Send,
    {
        let client = self.client.clone();
        let name = self.config.server_service_name.clone();
        let region = self.region.clone();
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let mut outage = orch_failure::OutageLog::default();
            while !stop.is_cancelled() {
                if needs_servers().await {
                    let listed = client.instances(&name).await.map(|entries| rpc_addresses(&entries, &region));
                    outage.record(&listed, |error| warn!(%error, "cannot look for servers in Consul: retrying"));
                    if let Ok(servers) = &listed
                        && found.send_replace(servers.clone()) != *servers
                    {
                        info!(?servers, "found servers in Consul");
                    }
                }
                stop.run_until_cancelled(sleep(DISCOVERY_INTERVAL)).await;
            }
        });
    }

    /// Removes the agent's own services. If Consul does not answer, their checks will fail.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        drop(timeout(STOP_TIMEOUT, self.tasks.join_all()).await);
    }
}

fn rpc_addresses(entries: &[CatalogEntry], region: &str) -> Vec<String> {
    let is_ours = |entry: &&CatalogEntry| {
        entry.service_meta.iter().any(|meta| meta.get(REGION).is_some_and(|advertised| advertised == region))
    };
    entries
        .iter()
        .filter(is_ours)
        .map(|entry| super::ports::host_port(&entry.service_address, entry.service_port))
        .collect()
}
