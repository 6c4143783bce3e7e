//! Networks of allocations whose group does not use the host's network.

mod certificates;
mod conditions;
mod listeners;
mod mesh;
mod node_ports;
mod port_quota;
mod set_up;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_driver::{Driver, TaskNetwork};
use orch_failure::{ErrorChain, OutageLog};
use orch_model::AllocId;
use orch_model::job::DnsConfig;
use orch_model::mesh::{INGRESS_MEMBER, MeshCluster, MeshIdentity};
use orch_model::node::NodeDescription;
use orch_network::{Bridge, FirewallWatch, FurtherAddresses, cni, namespace};
use orch_relay::{ChildFaults, Duties, RelayHandle};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

pub(crate) use self::certificates::MESH_FILE;
use self::certificates::MeshCertificates;
use self::listeners::Listeners;
pub(crate) use self::mesh::member_spec;
pub(crate) use self::set_up::NetworkAsk;
use crate::config::{CniConfig, Config};
use crate::loops::Loops;
use crate::state::{LocalState, StoredNetwork, StoredState};

/// How often the rules of the bridge and the mesh port are checked. Other programs may flush the rules, or have the port.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// Number of these checks until failed removals are repeated, and legacy firewalls are looked at.
const SLOW_ROUNDS: u32 = 30;

type Drivers = BTreeMap<String, Arc<dyn Driver>>;

/// The networks of this node's allocations.
#[derive(Debug)]
pub(crate) struct Networks {
    pub(crate) ingress_faults: Arc<ChildFaults>,
    pub(crate) relay_faults: Arc<ChildFaults>,
    bridge: Arc<Bridge>,
    bridge_name: String,
    further_addresses: FurtherAddresses,
    cni: CniConfig,
    /// Some drivers create the namespace themselves, and have to remove it.
    drivers: Drivers,
    /// Has a file for each namespace, named after its allocation.
    dir: PathBuf,
    state: LocalState,
    /// A copy of the records in `state`.
    records: watch::Sender<BTreeMap<AllocId, StoredNetwork>>,
    listeners: Listeners,
    pub(crate) mesh_certificates: MeshCertificates,
    pub(crate) relay: RelayHandle,
    ingress_socket: Mutex<Option<OwnedFd>>,
    /// `None` until the servers have sent it.
    cluster: Mutex<Option<MeshCluster>>,
    node_ports_file: PathBuf,
    /// The node ports that could not be opened, each with its error.
    closed_node_ports: Mutex<BTreeMap<SocketAddr, String>>,
    /// Why the port for links could not be opened.
    link_port_error: Mutex<Option<String>>,
    firewall: Mutex<FirewallWatch>,
    /// Allocations that ended while the agent was away, or whose network could not be removed.
    leftovers: Mutex<BTreeSet<AllocId>>,
    /// Keep the namespaces open for the supervisor. It may not see their files, if it lives in the mount namespace of an
    /// earlier agent.
    open: Mutex<BTreeMap<AllocId, File>>,
}

impl Networks {
    /// Takes over the networks of an earlier agent. [`Self::spawn_loops`] removes the networks of allocations that are gone.
    pub(crate) fn open(
        config: &Config,
        drivers: Drivers,
        state: LocalState,
        stored: &StoredState,
        node: watch::Receiver<Arc<NodeDescription>>,
        rebooted: bool,
    ) -> Self {
        let bridge = Bridge::new(config.bridge.name.clone(), config.bridge.subnet)
            .with_ipv6(config.bridge.subnet_ipv6)
            .routed(config.bridge.is_routed)
            .with_further_addresses(config.bridge.further_addresses);
        let dir = config.state_dir.join("networks");
        let mut records = stored.networks.clone();
        if rebooted {
            for (alloc, record) in &mut records {
                // Nothing is left but what plugins keep on disk, such as leases of addresses.
                *record = StoredNetwork { cni: record.cni.take(), ..StoredNetwork::default() };
                state.put_network(*alloc, record);
            }
        }
        let attached = records.iter().filter_map(|(id, record)| Some((id.to_string(), record.bridge.clone()?)));
        if let Err(error) = bridge.restore(attached.collect()) {
            warn!(error = ErrorChain(&error).to_string(), "cannot take over the bridge of an earlier agent");
        }
        let listeners = Listeners::new(config, node);
        for (alloc, record) in records.iter().filter(|(_, record)| record.is_complete) {
            if let Err(error) = listeners.open(*alloc, &dir.join(alloc.to_string()), record) {
                warn!(alloc_id = %alloc, %error, "an allocation has lost its DNS server or its upstreams");
            }
        }
        let mesh_certificates = MeshCertificates::open(config.state_dir.join(MESH_FILE));
        // A relay that carries requests of the ingress must not count as idle until the services are known.
        let had_ingress =
            config.has_ingress && !mesh_certificates.is_due(INGRESS_MEMBER, &MeshIdentity::ingress(), None);
        let ingress_socket = had_ingress.then(|| listeners.open_for_ingress().ok()).flatten();
        let leftovers = allocs_in(&dir).chain(records.keys().copied()).filter(|id| !stored.allocs.contains_key(id));
        let node_ports_file = config.state_dir.join(node_ports::NODE_PORTS_FILE);
        let networks = Self {
            ingress_faults: Arc::default(),
            relay_faults: Arc::default(),
            bridge: Arc::new(bridge),
            bridge_name: config.bridge.name.clone(),
            further_addresses: config.bridge.further_addresses,
            cni: config.cni.clone(),
            leftovers: Mutex::new(leftovers.collect()),
            drivers,
            dir,
            state,
            records: watch::Sender::new(records),
            listeners,
            mesh_certificates,
            relay: RelayHandle::default(),
            ingress_socket: Mutex::new(ingress_socket),
            cluster: Mutex::new(node_ports::read_saved(&node_ports_file)),
            node_ports_file,
            closed_node_ports: Mutex::default(),
            link_port_error: Mutex::default(),
            firewall: Mutex::default(),
            open: Mutex::default(),
        };
        // Before the relay hears of this agent: it closes the ports that it is not told of.
        networks.open_node_ports();
        networks
    }

    fn read<T>(&self, alloc: AllocId, read: impl FnOnce(&StoredNetwork) -> T) -> Option<T> {
        self.records.borrow().get(&alloc).filter(|record| record.is_complete).map(read)
    }

    fn write(&self, alloc: AllocId, record: &StoredNetwork) {
        self.state.put_network(alloc, record);
        self.records.send_modify(|records| drop(records.insert(alloc, record.clone())));
    }

    /// The addresses of an allocation in its own network, IPv4 first.
    pub(crate) fn addresses(&self, alloc: AllocId) -> Vec<IpAddr> {
        self.read(alloc, StoredNetwork::addresses).unwrap_or_default()
    }

    pub(crate) fn address(&self, alloc: AllocId) -> Option<IpAddr> {
        self.addresses(alloc).first().copied()
    }

    /// The network that the tasks of an allocation enter.
    pub(crate) fn task_network(
        &self,
        alloc: AllocId,
        hostname: Option<String>,
        full_name: Option<String>,
        task_names: Vec<String>,
    ) -> TaskNetwork {
        let is_bridged = self.read(alloc, |record| record.bridge.is_some()) == Some(true);
        let gateway = is_bridged.then(|| self.bridge.subnet().gateway().into());
        TaskNetwork {
            namespace: self.shared_path(alloc),
            address: self.address(alloc),
            gateway,
            hostname,
            full_name,
            task_names,
        }
    }

    /// A path of an allocation's network namespace for other processes. It stays valid as long as the network.
    fn shared_path(&self, alloc: AllocId) -> PathBuf {
        let mut open = self.open.lock();
        let path = self.namespace(alloc);
        let Ok(file) = open.remove(&alloc).map_or_else(|| File::open(&path), Ok) else { return path };
        format!("/proc/{}/fd/{}", std::process::id(), open.entry(alloc).or_insert(file).as_raw_fd()).into()
    }

    /// The file of an allocation's network namespace.
    pub(crate) fn namespace(&self, alloc: AllocId) -> PathBuf {
        self.dir.join(alloc.to_string())
    }

    /// The namespace of the job that runs at an address.
    pub(crate) fn owner(&self, address: IpAddr) -> Option<String> {
        self.listeners.duties.borrow().owners.get(&address).map(|owner| owner.namespace.clone())
    }

    /// The resolver settings that an allocation's network provides.
    pub(crate) fn resolver(&self, alloc: AllocId) -> Option<DnsConfig> {
        self.read(alloc, |record| {
            let cni::Resolver { mut nameservers, search, options } =
                record.cni.as_ref().map(cni::Membership::resolver).unwrap_or_default();
            nameservers.extend(record.name_server.map(|address| address.to_string()));
            DnsConfig { servers: nameservers, searches: search, options }
        })
    }

    /// Whether the allocation asks our name server, not one that a CNI plugin has named.
    pub(crate) fn serves_names(&self, alloc: AllocId) -> bool {
        self.read(alloc, |record| record.name_server.is_some()) == Some(true)
    }

    /// The listeners that the relay must serve.
    pub(crate) fn relay_duties(&self) -> watch::Receiver<Duties> {
        self.listeners.duties.subscribe()
    }

    /// Undoes the connection of an allocation's namespace. After an error, its record stays for the next attempt.
    async fn disconnect(&self, alloc: AllocId) -> Result<(), String> {
        let Some(record) = self.records.borrow().get(&alloc).cloned() else { return Ok(()) };
        self.write(alloc, &StoredNetwork { is_complete: false, ..record.clone() });
        self.listeners.close(alloc, &record);
        if let Some(member) = &record.cni {
            member
                .delete(&self.cni.path, &self.namespace(alloc))
                .await
                .map_err(|error| ErrorChain(&error).to_string())?;
        }
        let bridge = Arc::clone(&self.bridge);
        blocking(move || bridge.detach(&alloc.to_string())).await?;
        self.state.delete_network(alloc);
        self.records.send_modify(|records| drop(records.remove(&alloc)));
        Ok(())
    }

    /// Removes the network of an allocation, if it has one. A loop repeats what fails.
    pub(crate) async fn remove(&self, alloc: AllocId) {
        let path = self.namespace(alloc);
        let is_repeated = self.leftovers.lock().remove(&alloc) && !path.exists();
        if !path.exists() && !self.records.borrow().contains_key(&alloc) {
            return;
        }
        self.open.lock().remove(&alloc);
        let mut failures = BTreeSet::new();
        if let Err(error) = self.disconnect(alloc).await {
            self.leftovers.lock().insert(alloc);
            failures.insert(error);
        }
        failures.extend(blocking(move || namespace::remove(&path)).await.err());
        for driver in self.drivers.values() {
            failures.extend(driver.remove_network(alloc).await.err().map(|error| ErrorChain(&error).to_string()));
        }
        for error in failures.into_iter().filter(|_| !is_repeated) {
            warn!(alloc_id = %alloc, error, "cannot remove all of an allocation's network");
        }
    }

    async fn remove_leftovers(self: Arc<Self>) {
        loop {
            let leftovers = self.leftovers.lock().clone();
            for alloc in leftovers {
                self.remove(alloc).await;
            }
            self.pause(REPAIR_INTERVAL * SLOW_ROUNDS).await;
        }
    }

    /// Removes all networks, for an agent whose tasks end with it.
    pub(crate) async fn close(&self) {
        for alloc in allocs_in(&self.dir) {
            self.remove(alloc).await;
        }
    }

    /// Removes what is left of allocations that are gone, keeps the rules of the bridge in place, and saves certificates.
    pub(crate) fn spawn_loops(self: &Arc<Self>, loops: &mut Loops) {
        loops.spawn(Arc::clone(self).remove_leftovers());
        loops.spawn(Arc::clone(self).repair());
        loops.spawn(Arc::clone(self).repair_link_ports());
        loops.spawn(self.mesh_certificates.keep_on_disk());
    }

    /// Sleeps; a node without networks is not woken at all.
    async fn pause(&self, time: Duration) {
        drop(self.records.subscribe().wait_for(|records| !records.is_empty()).await);
        tokio::time::sleep(time).await;
    }

    async fn repair_link_ports(self: Arc<Self>) {
        let mut outage = OutageLog::default();
        let mut duties = self.relay_duties();
        while duties.wait_for(|duties| self.listeners.takes_links(duties)).await.is_ok() {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            let repaired = self.listeners.repair_link_ports();
            outage.record(&repaired, |error| {
                warn!(error, "the mesh of other nodes cannot reach this one: free the port, or set another ports.mesh");
            });
            *self.link_port_error.lock() = repaired.err();
        }
    }

    async fn repair(self: Arc<Self>) {
        let mut outage = OutageLog::default();
        let mut reported = BTreeSet::new();
        for round in 1u32.. {
            self.pause(REPAIR_INTERVAL).await;
            let bridge = Arc::clone(&self.bridge);
            let repaired = blocking(move || {
                if round.is_multiple_of(SLOW_ROUNDS) {
                    bridge.pass_firewalls();
                }
                bridge.repair().map(|is_restored| (is_restored, bridge.firewall_warnings()))
            });
            let repaired = repaired.await.map(|(is_restored, warnings)| {
                report_firewalls(&mut reported, warnings);
                is_restored
            });
            outage.record(&repaired, |error| warn!(error, "cannot restore the rules of the bridge"));
            if repaired == Ok(true) {
                info!("restored the network of allocations, which another program had changed");
            }
        }
    }
}

/// Logs each warning when it begins, and the end of the last one.
fn report_firewalls(reported: &mut BTreeSet<String>, current: BTreeSet<String>) {
    current.difference(reported).for_each(|warning| warn!("firewall blocks bridge networks: {warning}"));
    if current.is_empty() && !reported.is_empty() {
        info!("no firewall blocks bridge networks any more");
    }
    *reported = current;
}

fn allocs_in(dir: &Path) -> impl Iterator<Item = AllocId> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().to_str()?.parse().ok())
}

/// Runs system calls that may take some time. The error is a message.
async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, String>
where
    T: Send + 'static,
    E: Into<Box<dyn std::error::Error + Send + Sync>> + Send + 'static,
{
    match spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| ErrorChain(&*error.into()).to_string()),
        Err(error) => Err(error.to_string()),
    }
}
