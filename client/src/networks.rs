//! Networks of allocations whose group does not use that of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_driver::{Driver, TaskNetwork};
use orch_model::{AllocId, Namespace};
use orch_network::{Attachment, Bridge, namespace};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config::Config;
use crate::error::chain;
use crate::state::{LocalState, StoredState};

/// How often the rules of the bridge are checked. Other programs may flush them.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// Number of these checks until firewalls are looked for that were started later.
const FIREWALL_INTERVAL: u32 = 30;
/// How long the first allocation waits for its name server.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

type Drivers = BTreeMap<String, Arc<dyn Driver>>;

/// The networks of this node's allocations.
#[derive(Debug)]
pub(crate) struct Networks {
    bridge: Arc<Bridge>,
    /// Has a file for each namespace, named after its allocation.
    dir: PathBuf,
    state: LocalState,
    /// Namespaces of the jobs behind each address.
    owners: Mutex<BTreeMap<IpAddr, Namespace>>,
    name_server: watch::Sender<NameServer>,
    /// Allocations that ended while the agent was away.
    gone: Vec<AllocId>,
    /// Keep the namespaces open for the supervisor. It may not see their files, if it lives in the mount namespace of an
    /// earlier agent.
    open: Mutex<BTreeMap<AllocId, File>>,
}

/// The DNS server for allocations on the bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameServer {
    NotNeeded,
    Wanted,
    /// `None` if its address is taken.
    Decided(Option<Ipv4Addr>),
}

/// The network that an allocation needs.
#[derive(Debug)]
pub(crate) struct NetworkAsk {
    pub(crate) alloc: AllocId,
    pub(crate) owner: Namespace,
    /// Whether it leads anywhere.
    pub(crate) is_connected: bool,
    pub(crate) hostname: Option<String>,
    /// Pairs of a port of the host and one inside.
    pub(crate) ports: Vec<(SocketAddrV4, u16)>,
    /// Those of the allocation's tasks.
    pub(crate) drivers: Vec<Arc<dyn Driver>>,
}

impl Networks {
    /// Takes over the networks of an earlier agent. Those of allocations that are gone are removed by [`Self::keep`].
    pub(crate) fn open(config: &Config, state: LocalState, stored: &StoredState, rebooted: bool) -> Self {
        let bridge = Bridge::new(config.bridge.name.clone(), config.bridge.subnet);
        let dir = config.state_dir.join("networks");
        let gone = allocs_in(&dir).filter(|id| !stored.allocs.contains_key(id)).collect();
        // Nothing of them is left after a reboot.
        let attached = if rebooted { BTreeMap::new() } else { stored.networks.clone() };
        let owner = |(id, attached): (&AllocId, &Attachment)| {
            Some((attached.address.into(), stored.allocs.get(id)?.alloc.job.namespace.clone()))
        };
        let owners = attached.iter().filter_map(owner).collect();
        let is_needed = !attached.is_empty();
        let attached = attached.into_iter().map(|(id, attached)| (id.to_string(), attached)).collect();
        if let Err(error) = bridge.restore(attached) {
            warn!(error = chain(&error), "cannot take over the bridge of an earlier agent");
        }
        let name_server = watch::Sender::new(if is_needed { NameServer::Wanted } else { NameServer::NotNeeded });
        Self {
            bridge: Arc::new(bridge),
            dir,
            state,
            owners: Mutex::new(owners),
            name_server,
            gone,
            open: Mutex::default(),
        }
    }

    /// Sets the network of an allocation up, unless that is done. Must not run twice at a time for one allocation.
    pub(crate) async fn set_up(&self, ask: NetworkAsk) -> Result<(), String> {
        let NetworkAsk { alloc, owner, is_connected, hostname, ports, drivers } = ask;
        let path = self.dir.join(alloc.to_string());
        let marker = path.clone();
        // Whatever follows is removed as long as the file is there.
        blocking(move || {
            if !marker.exists() {
                marker.parent().map_or(Ok(()), fs::create_dir_all)?;
                File::create(&marker)?;
            }
            Ok::<_, std::io::Error>(())
        })
        .await?;
        let mut source = None;
        for driver in drivers {
            let created = driver.create_network(alloc, hostname.as_deref()).await;
            source = source.or(created.map_err(|error| chain(&error))?);
        }
        let is_new = blocking(move || match source {
            Some(source) => namespace::adopt(&path, &source),
            None => namespace::create(&path),
        });
        let is_new = is_new.await?;
        if !is_connected {
            return Ok(());
        }
        let (bridge, path) = (Arc::clone(&self.bridge), self.dir.join(alloc.to_string()));
        let attached = blocking(move || {
            let id = alloc.to_string();
            if is_new {
                bridge.detach(&id)?;
            }
            bridge.attach(&id, &path, ports)
        });
        let attached = attached.await?;
        self.state.put_network(alloc, &attached);
        self.owners.lock().insert(attached.address.into(), owner);
        self.name_server.send_if_modified(|state| {
            let is_first = *state == NameServer::NotNeeded;
            if is_first {
                *state = NameServer::Wanted;
            }
            is_first
        });
        let mut name_server = self.name_server.subscribe();
        let decided = name_server.wait_for(|state| matches!(state, NameServer::Decided(_)));
        // Without it, tasks use the name servers of the host.
        drop(tokio::time::timeout(DNS_TIMEOUT, decided).await);
        Ok(())
    }

    /// The address of an allocation on the bridge.
    pub(crate) fn address(&self, alloc: AllocId) -> Option<IpAddr> {
        self.bridge.attachment(&alloc.to_string()).map(|attached| attached.address.into())
    }

    /// The network that the tasks of an allocation enter.
    pub(crate) fn of_tasks(&self, alloc: AllocId, hostname: Option<String>) -> TaskNetwork {
        let address = self.address(alloc);
        let gateway = address.map(|_| self.bridge.subnet().gateway().into());
        TaskNetwork { namespace: self.shared_path(alloc), address, gateway, hostname }
    }

    /// A path of an allocation's network namespace for other processes.
    fn shared_path(&self, alloc: AllocId) -> PathBuf {
        let path = self.dir.join(alloc.to_string());
        match File::open(&path) {
            Ok(file) => {
                let opened = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
                self.open.lock().insert(alloc, file);
                opened.into()
            }
            Err(_) => path,
        }
    }

    /// The file of an allocation's network namespace.
    pub(crate) fn namespace(&self, alloc: AllocId) -> PathBuf {
        self.dir.join(alloc.to_string())
    }

    /// The namespace of the job that runs at an address.
    pub(crate) fn owner(&self, address: IpAddr) -> Option<Namespace> {
        self.owners.lock().get(&address).cloned()
    }

    /// The address at which allocations on the bridge reach the DNS server of the agent.
    pub(crate) fn name_server(&self) -> Option<Ipv4Addr> {
        match *self.name_server.borrow() {
            NameServer::Decided(address) => address,
            NameServer::NotNeeded | NameServer::Wanted => None,
        }
    }

    /// Waits until an allocation needs the DNS server, and returns the address for it.
    pub(crate) async fn wants_name_server(&self) -> Ipv4Addr {
        let mut state = self.name_server.subscribe();
        // An error is impossible: the sender is in `self`.
        drop(state.wait_for(|state| *state == NameServer::Wanted).await);
        self.bridge.subnet().gateway()
    }

    /// Says whether the DNS server listens.
    pub(crate) fn decide_name_server(&self, address: Option<Ipv4Addr>) {
        self.name_server.send_replace(NameServer::Decided(address));
    }

    /// Removes the network of an allocation, if it has one.
    pub(crate) async fn remove(&self, drivers: &Drivers, alloc: AllocId) {
        let path = self.dir.join(alloc.to_string());
        if !path.exists() {
            return;
        }
        self.open.lock().remove(&alloc);
        if let Some(address) = self.address(alloc) {
            self.owners.lock().remove(&address);
        }
        let mut failures = BTreeSet::new();
        let bridge = Arc::clone(&self.bridge);
        let removed = blocking(move || {
            let detached = bridge.detach(&alloc.to_string()).map_err(|error| chain(&error));
            namespace::remove(&path).map_err(|error| error.to_string()).and(detached)
        });
        failures.extend(removed.await.err());
        for driver in drivers.values() {
            failures.extend(driver.remove_network(alloc).await.err().map(|error| chain(&error)));
        }
        self.state.delete_network(alloc);
        for error in failures {
            warn!(alloc_id = %alloc, error, "cannot remove all of an allocation's network");
        }
    }

    /// Removes all networks, for an agent whose tasks end with it.
    pub(crate) async fn close(&self, drivers: &Drivers) {
        for alloc in allocs_in(&self.dir) {
            self.remove(drivers, alloc).await;
        }
    }

    /// Removes what is left of allocations that are gone, and keeps the rules of the bridge in place, until `shutdown`.
    pub(crate) async fn keep(&self, drivers: &Drivers, shutdown: CancellationToken) {
        let work = async {
            for alloc in &self.gone {
                self.remove(drivers, *alloc).await;
            }
            drop(self.name_server.subscribe().wait_for(|state| *state != NameServer::NotNeeded).await);
            for round in 1u32.. {
                tokio::time::sleep(REPAIR_INTERVAL).await;
                let bridge = Arc::clone(&self.bridge);
                let repaired = blocking(move || {
                    if round.is_multiple_of(FIREWALL_INTERVAL) {
                        bridge.pass_firewalls();
                    }
                    bridge.repair()
                });
                match repaired.await {
                    Ok(false) => {}
                    Ok(true) => info!("restored the network of allocations, which another program had changed"),
                    Err(error) => warn!(error, "cannot restore the rules of the bridge"),
                }
            }
        };
        shutdown.run_until_cancelled(work).await;
    }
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
        Ok(result) => result.map_err(|error| chain(&*error.into())),
        Err(error) => Err(error.to_string()),
    }
}
