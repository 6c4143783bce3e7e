//! Creates the namespace of an allocation and connects it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use orch_driver::Driver;
use orch_failure::ErrorChain;
use orch_model::job::NetworkMode;
use orch_model::mesh::RELAY_MARK;
use orch_model::{AllocId, Namespace};
use orch_network::mesh::{self, MeshNetwork};
use orch_network::{FURTHER, PortForward, SingleTransports, cni, namespace};
use orch_relay::{Destination, ExposedPaths, MemberSpec};

use super::listeners::{CALLS, PRIVATE_DNS};
use super::{Networks, blocking};
use crate::state::StoredNetwork;

/// The network that an allocation needs.
#[derive(Debug)]
pub(crate) struct NetworkAsk {
    pub(crate) alloc: AllocId,
    pub(crate) owner: Namespace,
    pub(crate) mode: NetworkMode,
    pub(crate) hostname: Option<String>,
    /// Pairs of a port of the host and one inside.
    pub(crate) ports: Vec<(SocketAddr, u16)>,
    /// The ports that a bridge also opens at its further addresses.
    pub(crate) further_ports: Vec<(u16, u16)>,
    pub(crate) transports: SingleTransports,
    /// Ports inside that lead on to another address there, usually one of the loopback interface.
    pub(crate) local_services: BTreeMap<u16, SocketAddr>,
    pub(crate) upstreams: Vec<(SocketAddr, Destination)>,
    pub(crate) member: Option<Arc<MemberSpec>>,
    pub(crate) exposed: BTreeMap<u16, ExposedPaths>,
    /// Ports beside the published ones that callers outside the mesh may reach.
    pub(crate) unguarded_ports: Vec<u16>,
    pub(crate) cni_args: BTreeMap<String, String>,
    /// The drivers of the allocation's tasks.
    pub(crate) drivers: Vec<Arc<dyn Driver>>,
}

impl Networks {
    /// Sets the network of an allocation up, unless that is done. Must not be cancelled, nor run beside another call for
    /// this allocation.
    pub(crate) async fn set_up(&self, ask: NetworkAsk) -> Result<(), String> {
        let alloc = ask.alloc;
        if self.create_namespace(&ask).await? {
            self.open.lock().remove(&alloc);
        } else if self.read(alloc, |_| ()).is_some() {
            return Ok(());
        }
        self.disconnect(alloc).await?;
        let mut record = StoredNetwork {
            owner: ask.owner.to_string(),
            upstreams: ask.upstreams.clone(),
            member: ask.member.clone(),
            exposed: ask.exposed.clone(),
            ..StoredNetwork::default()
        };
        match &ask.mode {
            NetworkMode::Host | NetworkMode::None => return Ok(()),
            NetworkMode::Bridge => {
                let bridge = Arc::clone(&self.bridge);
                let path = self.namespace(alloc);
                let mut ports = ask.ports.clone();
                ports.extend(ask.further_ports.iter().map(|(host, inside)| (SocketAddr::new(FURTHER, *host), *inside)));
                let mesh_ip = record.mesh_address().map(|own| own.addr());
                let transports = ask.transports.clone();
                record.bridge = Some(
                    blocking(move || bridge.attach_with(&alloc.to_string(), &path, ports, transports, mesh_ip)).await?,
                );
            }
            NetworkMode::Cni(name) => record.cni = Some(self.join(name, &ask).await?),
        }
        record.name_server = self.listeners.name_server_for(&record);
        self.write(alloc, &record);
        self.open_ports(&ask, record.clone()).await?;
        self.write(alloc, &StoredNetwork { is_complete: true, ..record });
        Ok(())
    }

    /// Returns false if it is there already.
    async fn create_namespace(&self, ask: &NetworkAsk) -> Result<bool, String> {
        let path = self.namespace(ask.alloc);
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
        for driver in &ask.drivers {
            let created = driver.create_network(ask.alloc, ask.hostname.as_deref()).await;
            source = source.or(created.map_err(|error| ErrorChain(&error).to_string())?);
        }
        blocking(move || source.map_or_else(|| namespace::create(&path), |source| namespace::adopt(&path, &source)))
            .await
    }

    async fn join(&self, name: &str, ask: &NetworkAsk) -> Result<cni::Membership, String> {
        let dir = self.cni.config_dir.clone();
        let name = name.to_owned();
        let network = blocking(move || {
            let (mut networks, _) = cni::read_networks(&dir);
            networks
                .remove(&name)
                .ok_or_else(|| format!("no valid file in {} has the CNI network {name:?}", dir.display()))
        });
        let mut member = cni::Membership {
            network: network.await?,
            container_id: ask.alloc.to_string(),
            args: ask.cni_args.clone(),
            ports: ask.ports.clone(),
            transports: ask.transports.clone(),
            result: serde_json::Value::Null,
        };
        // Before the first plugin runs, so that its work is undone after a failure or a crash.
        self.write(ask.alloc, &StoredNetwork { cni: Some(member.clone()), ..StoredNetwork::default() });
        member.add(&self.cni.path, &self.namespace(ask.alloc)).await.map_err(|error| ErrorChain(&error).to_string())?;
        Ok(member)
    }

    /// Opens and redirects the ports inside the namespace.
    async fn open_ports(&self, ask: &NetworkAsk, record: StoredNetwork) -> Result<(), String> {
        let of_address = |own| {
            ask.local_services.iter().map(move |(port, to)| PortForward {
                from: SocketAddr::new(own, *port),
                to: *to,
                only: None,
            })
        };
        let mut redirected: Vec<_> =
            record.addresses().into_iter().filter(IpAddr::is_ipv4).flat_map(of_address).collect();
        redirected.extend(Some(PRIVATE_DNS).filter(|dns| record.name_server == Some(dns.from.ip())));
        let in_mesh = mesh_network(ask, &record);
        let listeners = self.listeners.clone();
        let alloc = ask.alloc;
        let path = self.namespace(ask.alloc);
        blocking(move || {
            if !redirected.is_empty() {
                namespace::redirect(&path, redirected).map_err(|error| format!("cannot redirect ports: {error}"))?;
            }
            if let Some(network) = in_mesh {
                mesh::join(&path, network).map_err(|error| format!("cannot join the mesh: {error}"))?;
            }
            listeners.open(alloc, &path, &record)
        })
        .await
    }
}

/// `None` if the allocation has no address in the mesh.
fn mesh_network(ask: &NetworkAsk, record: &StoredNetwork) -> Option<MeshNetwork> {
    let published =
        ask.ports.iter().map(|(_, inside)| *inside).chain(ask.local_services.values().map(SocketAddr::port));
    Some(MeshNetwork {
        address: record.mesh_address()?,
        relay: CALLS,
        relay_mark: RELAY_MARK,
        bridge_address: record.bridge.as_ref()?.address,
        open_ports: published.chain(ask.unguarded_ports.iter().copied()).collect(),
        is_internal: record.member.as_ref()?.is_internal,
    })
}
