//! The ports at which allocations reach DNS and their upstreams, and at which other nodes reach allocations. The relay serves them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use orch_model::AllocId;
use orch_network::{PortForward, namespace};
use orch_relay::{Destination, Duties, Listener, Member, Purpose};
use tokio::sync::watch;
use tracing::debug;

use crate::state::StoredNetwork;

const DNS_PORT: u16 = 53;
const PRIVATE_DNS_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
/// The DNS server in the namespace of an allocation. It leaves port 53 free, which a task may need on all addresses.
pub(super) const PRIVATE_DNS: PortForward = PortForward {
    from: SocketAddr::new(PRIVATE_DNS_ADDRESS, DNS_PORT),
    to: SocketAddr::new(PRIVATE_DNS_ADDRESS, 64_053),
};
/// The ID of the DNS server that allocations on the bridge share.
const SHARED_DNS: &str = "bridge";
/// Begins the ID of a listener for links. Its address follows, because a node may have several.
const LINKS_PREFIX: &str = "links/";

#[derive(Debug, Clone)]
pub(super) struct Listeners {
    gateway: IpAddr,
    pub(super) duties: watch::Sender<Duties>,
}

impl Listeners {
    pub(super) fn new(gateway: IpAddr) -> Self {
        Self { gateway, duties: watch::Sender::default() }
    }

    /// Chooses the DNS server of a new network; `None` if plugins have named others.
    pub(super) fn name_server_for(&self, network: &StoredNetwork) -> Option<IpAddr> {
        if let Some(member) = &network.cni {
            return member.resolver().nameservers.is_empty().then_some(PRIVATE_DNS_ADDRESS);
        }
        let shared =
            self.share_dns(network).inspect_err(|error| debug!(error, "using a DNS server inside the allocation"));
        Some(shared.map_or(PRIVATE_DNS_ADDRESS, |()| self.gateway))
    }

    /// Adds a client to the DNS server on the bridge, which is opened for the first.
    fn share_dns(&self, network: &StoredNetwork) -> Result<(), String> {
        let address = SocketAddr::new(self.gateway, DNS_PORT);
        let mut result = Ok(());
        self.duties.send_modify(|duties| {
            duties.owners.extend(network.addresses().into_iter().map(|address| (address, network.owner.clone())));
            if !duties.listeners.contains_key(SHARED_DNS) {
                let bound = Listener::bind(Purpose::Dns { namespace: None }, address);
                result = bound.map(|listener| drop(duties.listeners.insert(SHARED_DNS.to_owned(), Arc::new(listener))));
            }
        });
        result.map_err(|error| format!("cannot listen on {address}: {error}"))
    }

    /// Opens the ports of an allocation whose namespace is at `path`. Blocks.
    pub(super) fn open(&self, alloc: AllocId, path: &Path, network: &StoredNetwork) -> Result<(), String> {
        // First, because an upstream calls as a member.
        self.join_mesh(alloc, path, network)?;
        let upstream =
            |destination: &Destination| Purpose::Upstream { caller: alloc, destination: destination.clone() };
        let upstreams = network.upstreams.iter().map(|(address, destination)| (*address, upstream(destination)));
        let dns = (PRIVATE_DNS.to, Purpose::Dns { namespace: Some(network.owner.clone()) });
        for (address, purpose) in upstreams.chain((network.name_server == Some(PRIVATE_DNS_ADDRESS)).then_some(dns)) {
            let bound = namespace::enter(path, move || Listener::bind(purpose, address));
            let listener = Arc::new(bound.map_err(|error| format!("cannot listen on {address}: {error}"))?);
            self.duties.send_modify(|duties| drop(duties.listeners.insert(format!("{alloc}/{address}"), listener)));
        }
        if network.name_server == Some(self.gateway) { self.share_dns(network) } else { Ok(()) }
    }

    /// Makes the allocation a member of the mesh if it has upstreams or ports there.
    pub(super) fn join_mesh(&self, alloc: AllocId, path: &Path, network: &StoredNetwork) -> Result<(), String> {
        if network.upstreams.is_empty() && network.mesh_ports.is_empty() {
            return Ok(());
        }
        let namespace = File::open(path).map_err(|error| format!("cannot open {}: {error}", path.display()))?.into();
        let member = Member { namespace, ports: network.mesh_ports.clone(), endpoints: network.mesh_endpoints.clone() };
        self.duties.send_modify(|duties| {
            duties.members.insert(alloc, Arc::new(member));
            // At once, so that the relay keeps the port through a restart of the agent. A loop repeats and logs a failure.
            drop(update_link_ports(duties));
        });
        Ok(())
    }

    /// Opens the ports for links that another program had at the last attempt.
    pub(super) fn repair_link_ports(&self) -> Result<(), String> {
        let mut result = Ok(());
        self.duties.send_if_modified(|duties| {
            let before = duties.listeners.len();
            result = update_link_ports(duties);
            duties.listeners.len() != before
        });
        result
    }

    pub(super) fn close(&self, alloc: AllocId, network: &StoredNetwork) {
        let prefix = alloc.to_string();
        let addresses = network.addresses();
        self.duties.send_modify(|duties| {
            duties.owners.retain(|address, _| !addresses.contains(address));
            duties.listeners.retain(|id, _| !id.starts_with(&prefix));
            if duties.members.remove(&alloc).is_some() {
                drop(update_link_ports(duties));
            }
            if duties.owners.is_empty() {
                duties.listeners.remove(SHARED_DNS);
            }
        });
    }
}

/// Keeps a listener at each endpoint of the members, and at no other.
fn update_link_ports(duties: &mut Duties) -> Result<(), String> {
    let endpoints: BTreeSet<_> = duties.members.values().flat_map(|member| &member.endpoints).copied().collect();
    let wanted: BTreeMap<_, _> =
        endpoints.into_iter().map(|endpoint| (format!("{LINKS_PREFIX}{endpoint}"), endpoint)).collect();
    duties.listeners.retain(|id, _| !id.starts_with(LINKS_PREFIX) || wanted.contains_key(id));
    let mut result = Ok(());
    for (id, endpoint) in wanted {
        if let Entry::Vacant(missing) = duties.listeners.entry(id) {
            match Listener::bind(Purpose::Links, endpoint) {
                Ok(listener) => drop(missing.insert(Arc::new(listener))),
                Err(error) => result = Err(format!("cannot listen on {endpoint}: {error}")),
            }
        }
    }
    result
}
