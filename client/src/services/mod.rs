//! Services outside of any allocation: the node's catalogue, its registrations in Consul, and the ingress's secrets.

use std::sync::Arc;

use orch_catalog::Catalog;

pub(crate) mod catalogue;
pub(crate) mod consul;
pub(crate) mod ingress_secrets;

use crate::config::{Config, ConsulAgent};
use crate::loops::Loops;
use crate::networks::Networks;
use crate::node::DescriptionSender;
use crate::node::consul::ConsulWorkloads;
use crate::probe::Probes;
use crate::session::ServerLink;

#[derive(Debug)]
pub(crate) struct NodeServices {
    /// The services that this node follows.
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) consul: ConsulWorkloads,
    /// Runs health checks.
    pub(crate) probes: Probes,
    consul_agent: Option<ConsulAgent>,
    servers: Arc<ServerLink>,
    networks: Arc<Networks>,
}

impl NodeServices {
    pub(crate) fn new(
        config: &Config,
        consul: ConsulWorkloads,
        servers: Arc<ServerLink>,
        networks: Arc<Networks>,
    ) -> Self {
        let consul_agent = config.consul.clone();
        Self { catalog: Arc::default(), consul, probes: Probes::default(), consul_agent, servers, networks }
    }

    pub(crate) fn spawn_loops(self: &Arc<Self>, loops: &mut Loops, config: &Config, description: &DescriptionSender) {
        let sources = catalogue::dns_sources(self);
        loops.spawn_graceful(|stop| catalogue::serve_dns(config.dns_addresses.clone(), sources, stop));
        loops.spawn(catalogue::keep_on_disk(Arc::clone(self), config.state_dir.join("services.json")));
        loops.spawn(consul::keep(Arc::clone(self), description.clone()));
    }
}
