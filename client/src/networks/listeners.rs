//! The ports at which allocations reach DNS and their upstreams, and at which other nodes reach allocations. The relay serves them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use orch_model::AllocId;
use orch_model::mesh::{ENDPOINT_ATTRIBUTE, INGRESS, INGRESS_MEMBER, MeshIdentity, NodePort};
use orch_model::node::NodeDescription;
use orch_network::{PortForward, namespace};
use orch_relay::{Destination, Duties, Listener, Member, MemberSpec, Owner, Purpose};
use tokio::sync::watch;
use tracing::debug;

use super::port_quota::PortQuota;
use crate::config::{Config, MeshConfig};
use crate::state::StoredNetwork;

const DNS_PORT: u16 = 53;
const PRIVATE_DNS_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
/// The DNS server in the namespace of an allocation. It leaves port 53 free, which a task may need on all addresses.
pub(super) const PRIVATE_DNS: PortForward = PortForward {
    from: SocketAddr::new(PRIVATE_DNS_ADDRESS, DNS_PORT),
    to: SocketAddr::new(PRIVATE_DNS_ADDRESS, 64_053),
    only: None,
};
/// Where the relay takes the calls of an allocation to the mesh.
pub(super) const CALLS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 64_054);
/// The ID of the DNS server that allocations on the bridge share.
const SHARED_DNS: &str = "bridge";
/// Begins the ID of a listener for links. Its address follows, because a node may have several.
const LINKS_PREFIX: &str = "links/";
const NODE_PORT_PREFIX: &str = "node-port/";

#[derive(Debug, Clone)]
pub(super) struct Listeners {
    gateway: IpAddr,
    pub(super) mesh: MeshConfig,
    /// Has the node's endpoint, which appears late after a boot without a link.
    pub(super) node: watch::Receiver<Arc<NodeDescription>>,
    quota: Arc<PortQuota>,
    pub(super) duties: watch::Sender<Duties>,
}

impl Listeners {
    pub(super) fn new(config: &Config, node: watch::Receiver<Arc<NodeDescription>>) -> Self {
        let listeners = Self {
            gateway: config.bridge.subnet.gateway().into(),
            mesh: config.mesh,
            node,
            quota: Arc::new(PortQuota::of_process()),
            duties: watch::Sender::default(),
        };
        // For a hub. A loop repeats and logs a failure.
        drop(listeners.repair_link_ports());
        listeners
    }

    /// Chooses the DNS server of a new network; `None` if plugins have named others.
    pub(super) fn name_server_for(&self, network: &StoredNetwork) -> Option<IpAddr> {
        if network.mesh_address().is_some() {
            // Answers depend on the asker, and a source address could be forged.
            return Some(PRIVATE_DNS_ADDRESS);
        }
        if let Some(member) = &network.cni {
            return member.resolver().nameservers.is_empty().then_some(PRIVATE_DNS_ADDRESS);
        }
        let shared = self.share_dns().inspect_err(|error| debug!(error, "using a DNS server inside the allocation"));
        Some(shared.map_or(PRIVATE_DNS_ADDRESS, |()| self.gateway))
    }

    /// Opens the DNS server on the bridge, unless it is open.
    fn share_dns(&self) -> Result<(), String> {
        let address = SocketAddr::new(self.gateway, DNS_PORT);
        let mut result = Ok(());
        self.duties.send_modify(|duties| {
            if !duties.listeners.contains_key(SHARED_DNS) {
                let bound = Listener::bind(Purpose::Dns { namespace: None }, address);
                result = bound.map(|listener| drop(duties.listeners.insert(SHARED_DNS.to_owned(), Arc::new(listener))));
            }
        });
        result.map_err(|error| format!("cannot listen on {address}: {error}"))
    }

    /// Opens the ports of an allocation whose namespace is at `path`. Blocks.
    pub(super) fn open(&self, alloc: AllocId, path: &Path, network: &StoredNetwork) -> Result<(), String> {
        self.quota.take(alloc, &network.owner, network.upstreams.len() + network.exposed.len())?;
        // Also for a network with a DNS server of its own: its tasks can ask at the gateway, and at Consul's port.
        let owners =
            network.addresses().into_iter().map(|address| (address, Owner { alloc, namespace: network.owner.clone() }));
        self.duties.send_modify(|duties| duties.owners.extend(owners));
        // First, because an upstream calls as a member.
        self.join_mesh(alloc, path, network)?;
        let upstream =
            |destination: &Destination| Purpose::Upstream { caller: alloc, destination: destination.clone() };
        let upstreams = network.upstreams.iter().map(|(address, destination)| (*address, upstream(destination)));
        let mut wanted: Vec<_> = upstreams.collect();
        for (port, paths) in &network.exposed {
            wanted.push(((Ipv4Addr::UNSPECIFIED, *port).into(), Purpose::Exposed(alloc, paths.clone())));
        }
        if let Some(own) = network.mesh_address() {
            wanted.extend([(PRIVATE_DNS.to, Purpose::MeshDns(alloc)), (CALLS.into(), Purpose::Calls(alloc, own))]);
        } else if network.name_server == Some(PRIVATE_DNS_ADDRESS) {
            wanted.push((PRIVATE_DNS.to, Purpose::Dns { namespace: Some(network.owner.clone()) }));
        }
        for (address, purpose) in wanted {
            let bound = namespace::enter(path, move || Listener::bind(purpose, address));
            let listener = Arc::new(bound.map_err(|error| format!("cannot listen on {address}: {error}"))?);
            self.duties.send_modify(|duties| drop(duties.listeners.insert(format!("{alloc}/{address}"), listener)));
        }
        if network.name_server == Some(self.gateway) { self.share_dns() } else { Ok(()) }
    }

    /// Makes the allocation a member of the mesh, if it is one.
    pub(super) fn join_mesh(&self, alloc: AllocId, path: &Path, network: &StoredNetwork) -> Result<(), String> {
        // Earlier releases stored only upstreams. The allocation's runner adds the rest.
        let of_earlier_release = || {
            let identity = MeshIdentity { namespace: network.owner.clone(), ..MeshIdentity::default() };
            (!network.upstreams.is_empty()).then(|| Arc::new(MemberSpec { identity, ..MemberSpec::default() }))
        };
        let Some(spec) = network.member.clone().or_else(of_earlier_release) else { return Ok(()) };
        let namespace = File::open(path).map_err(|error| format!("cannot open {}: {error}", path.display()))?;
        self.put_member(
            alloc,
            Member { namespace: Some(namespace.into()), spec, endpoints: network.mesh_endpoints.clone() },
        );
        Ok(())
    }

    /// Makes the ingress a member, and returns its end of the socket to the relay.
    pub(super) fn open_for_ingress(&self) -> io::Result<OwnedFd> {
        let (listener, socket) = Listener::for_ingress()?;
        self.duties.send_modify(|duties| {
            duties.listeners.insert(INGRESS.to_owned(), Arc::new(listener));
            self.update_ingress_member(duties);
        });
        Ok(socket)
    }

    /// Keeps a listener for each node port, and for no other. Returns the errors of those that cannot be opened.
    pub(super) fn set_node_ports(&self, ports: &BTreeMap<SocketAddr, NodePort>) -> BTreeMap<SocketAddr, String> {
        let id_of = |address: &SocketAddr, NodePort { service, port }: &NodePort| {
            format!("{NODE_PORT_PREFIX}{address}/{}/{}:{port}", service.namespace, service.name)
        };
        let wanted: BTreeMap<_, _> =
            ports.iter().map(|(address, port)| (id_of(address, port), (address, port))).collect();
        let mut errors = BTreeMap::new();
        self.duties.send_if_modified(|duties| {
            let before = duties.listeners.len();
            duties.listeners.retain(|id, _| !id.starts_with(NODE_PORT_PREFIX) || wanted.contains_key(id));
            let mut is_modified = duties.listeners.len() != before;
            for (id, (address, port)) in wanted {
                let Entry::Vacant(missing) = duties.listeners.entry(id) else { continue };
                match Listener::bind(Purpose::NodePort(port.clone()), *address) {
                    Ok(listener) => {
                        missing.insert(Arc::new(listener));
                        is_modified = true;
                    }
                    Err(error) => drop(errors.insert(*address, error.to_string())),
                }
            }
            if is_modified {
                self.update_ingress_member(duties);
            }
            is_modified
        });
        errors
    }

    /// The ingress is a member while it or a node port calls into the mesh.
    fn update_ingress_member(&self, duties: &mut Duties) {
        if duties.listeners.keys().any(|id| id == INGRESS || id.starts_with(NODE_PORT_PREFIX)) {
            let spec = Arc::new(MemberSpec { identity: MeshIdentity::ingress(), ..MemberSpec::default() });
            let new = || Arc::new(Member { namespace: None, spec, endpoints: BTreeSet::new() });
            duties.members.entry(INGRESS_MEMBER).or_insert_with(new);
        } else {
            duties.members.remove(&INGRESS_MEMBER);
        }
        // A loop repeats and logs a failure.
        drop(self.update_link_ports(duties));
    }

    fn put_member(&self, alloc: AllocId, member: Member) {
        self.duties.send_modify(|duties| {
            duties.members.insert(alloc, Arc::new(member));
            // At once, so that the relay keeps the port through a restart of the agent. A loop repeats and logs a failure.
            drop(self.update_link_ports(duties));
        });
    }

    /// Whether the node's endpoint is open. Callers need it too, for callees that dial back.
    pub(super) fn takes_links(&self, duties: &Duties) -> bool {
        self.mesh.is_hub || !duties.members.is_empty()
    }

    /// Opens the ports for links that another program had at the last attempt.
    pub(super) fn repair_link_ports(&self) -> Result<(), String> {
        let mut result = Ok(());
        self.duties.send_if_modified(|duties| {
            let before = duties.listeners.len();
            result = self.update_link_ports(duties);
            duties.listeners.len() != before
        });
        result
    }

    pub(super) fn close(&self, alloc: AllocId, network: &StoredNetwork) {
        self.quota.release(alloc);
        let prefix = alloc.to_string();
        let addresses = network.addresses();
        self.duties.send_modify(|duties| {
            duties.owners.retain(|address, _| !addresses.contains(address));
            duties.listeners.retain(|id, _| !id.starts_with(&prefix));
            if duties.members.remove(&alloc).is_some() {
                drop(self.update_link_ports(duties));
            }
            if duties.owners.is_empty() {
                duties.listeners.remove(SHARED_DNS);
            }
        });
    }

    /// Keeps a listener for each endpoint in use, and for no other.
    fn update_link_ports(&self, duties: &mut Duties) -> Result<(), String> {
        let own = self.node.borrow().attributes.get(ENDPOINT_ATTRIBUTE).and_then(|endpoint| endpoint.parse().ok());
        let of_members = duties.members.values().flat_map(|member| &member.endpoints).copied();
        let endpoints = of_members.chain(own.filter(|_| self.takes_links(duties)));
        let endpoints: BTreeSet<_> = endpoints.map(|endpoint| self.mesh.listener(endpoint)).collect();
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
}
