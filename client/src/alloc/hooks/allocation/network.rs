//! The ports of an allocation, and the network that its tasks share.
//!
//! Connections to the published port of a service with a `sidecar_service` need no process: a packet filter table in the
//! service's namespace leads them to its loopback interface.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use orch_driver::Driver;
use orch_model::job::{ConsulUpstream, NetworkMode, NetworkResource, Service, TaskGroup, check_hostname};
use orch_model::{AllocId, Allocation};
use orch_relay::{Destination, ExposedPaths};

use super::{AllocHook, PreparedAlloc};
use crate::alloc::hooks::interpolate::Variables;
use crate::alloc::hooks::{PrepareError, TaskSetup, driver};
use crate::alloc::own_network;
use crate::alloc::ports::{self, LabelledPort, open_elsewhere, ports_of};
use crate::context::Context;
use crate::networks::{NetworkAsk, member_spec};
use crate::state::StoredTask;

#[derive(Debug, Default)]
pub(super) struct NetworkHook {
    /// Why the allocation cannot have its ports. Checked only once, because later its own tasks listen on them.
    port_conflict: OnceLock<Option<String>>,
    /// Held by the set-up in progress, which can outlive the `prerun` that began it.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl AllocHook for NetworkHook {
    fn name(&self) -> &'static str {
        "network"
    }

    /// The network itself is taken over by [`Networks::open`](crate::networks::Networks::open), for all allocations at once.
    fn restore(&mut self, _context: &Context, _alloc: &Arc<Allocation>, _tasks: &[Option<StoredTask>]) {
        self.port_conflict = OnceLock::from(None);
    }

    async fn prerun(&self, setup: &TaskSetup, _prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        let conflict = self
            .port_conflict
            .get_or_init(|| ports::conflict(&setup.alloc, &setup.context.config, &setup.context.node.foreign_ports));
        if let Some(conflict) = conflict {
            return Err(PrepareError::Unplaceable(conflict.clone()));
        }
        let Some(network) = own_network(setup.group()?) else { return Ok(()) };
        let ask = network_ask(setup, network)?;
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let context = Arc::clone(&setup.context);
        // Spawned, because a task that is killed meanwhile must not leave half a network.
        let done = tokio::spawn(async move {
            let _turn = turn;
            context.networks.set_up(ask).await
        });
        done.await.unwrap_or_else(|error| Err(error.to_string())).map_err(PrepareError::Setup)
    }

    async fn postrun(&self, context: &Context, alloc: AllocId) {
        let _turn = self.turn.lock().await;
        context.networks.remove(alloc).await;
    }
}

/// The group's `network` block, interpolated with the variables of the starting task.
fn network_ask(setup: &TaskSetup, network: &NetworkResource) -> Result<NetworkAsk, PrepareError> {
    let TaskSetup { context, alloc, .. } = setup;
    let group = setup.group()?;
    if group.has_mesh_address() && alloc.mesh_ip.is_none() {
        let remedy = "free those of ended allocations with `orch system gc`, or set a larger server.mesh_cidr";
        return Err(PrepareError::Unplaceable(format!("the mesh has no free address: {remedy}")));
    }
    let drivers = group.tasks.iter().map(|task| driver(context, task).map(Arc::clone));
    let mut drivers: Vec<Arc<dyn Driver>> = drivers.collect::<Result<_, _>>()?;
    drivers.sort_by_key(|driver| driver.name());
    drivers.dedup_by_key(|driver| driver.name());
    let variables = setup.variables(&BTreeMap::new())?;
    let ports: Vec<_> = ports_of(alloc).collect();
    let mut forwarded = Vec::new();
    for port in &ports {
        forwarded.extend(port.host_addresses(&context.config).map(|host| (host, port.task_port)));
    }
    let upstreams = group.services.iter().flat_map(Service::upstreams);
    let transparent = group.services.iter().filter_map(|service| service.sidecar_proxy()?.transparent_proxy.as_ref());
    Ok(NetworkAsk {
        alloc: alloc.id,
        owner: alloc.job.namespace.clone(),
        mode: network.mode().unwrap_or(NetworkMode::None),
        hostname: hostname(network, &variables)?,
        ports: forwarded,
        transports: ports::single_transports(&ports, &context.config),
        further_ports: open_elsewhere(alloc, &context.config),
        local_services: group
            .services
            .iter()
            .filter_map(|service| local_service(service, &ports, &variables))
            .collect(),
        upstreams: upstreams
            .filter_map(|upstream| Some((upstream.local_address()?, destination(alloc, upstream, &variables))))
            .collect(),
        // The plan of the services adds the sidecars, because it knows the variables of their tasks.
        member: member_spec(alloc, BTreeMap::new()),
        exposed: exposed_paths(group, &ports),
        unguarded_ports: transparent
            .flat_map(|proxy| &proxy.exclude_inbound_ports)
            .filter_map(|port| port.parse().ok())
            .collect(),
        cni_args: cni_args(alloc, &context.config.region, network, &variables),
        drivers,
    })
}

pub(crate) fn hostname(network: &NetworkResource, variables: &Variables) -> Result<Option<String>, PrepareError> {
    let name = variables.interpolate(&network.hostname);
    check_hostname(&name).map_err(PrepareError::Invalid)?;
    Ok(Some(name).filter(|name| !name.is_empty()))
}

/// The exposed paths of a group, by the port inside at which the relay serves them.
fn exposed_paths(group: &TaskGroup, ports: &[LabelledPort]) -> BTreeMap<u16, ExposedPaths> {
    let mut exposed = BTreeMap::<u16, ExposedPaths>::new();
    let blocks = group.services.iter().filter_map(|service| service.sidecar_proxy()?.expose.as_ref());
    for path in blocks.flat_map(|block| &block.paths) {
        let listener = ports.iter().find(|port| port.label == path.listener_port).map(|port| port.task_port);
        let task = u16::try_from(path.local_path_port).ok().filter(|port| *port > 0);
        // If both are one port, the task needs it itself.
        if let Some((listener, task)) = listener.zip(task).filter(|(listener, task)| listener != task) {
            exposed.entry(listener).or_default().insert(path.path.clone(), task);
        }
    }
    exposed
}

/// The published port of a service with a sidecar, and where its task listens.
fn local_service(service: &Service, ports: &[LabelledPort], variables: &Variables) -> Option<(u16, SocketAddr)> {
    let label = variables.interpolate(&service.published_label());
    let port = ports.iter().find(|port| service.has_sidecar() && port.label == label)?.task_port;
    Some((port, behind_sidecar(service, port, variables)))
}

/// Where the task listens for the `port` of a service with a sidecar: behind a proxy, that is the loopback interface.
pub(crate) fn behind_sidecar(service: &Service, port: u16, variables: &Variables) -> SocketAddr {
    let proxy = service.sidecar_proxy();
    let address = proxy.and_then(|proxy| variables.interpolate(&proxy.local_service_address).parse().ok());
    let address = address.filter(Ipv4Addr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST);
    let local = proxy.and_then(|proxy| u16::try_from(proxy.local_service_port).ok()).filter(|port| *port > 0);
    (address, local.unwrap_or(port)).into()
}

fn destination(alloc: &Allocation, upstream: &ConsulUpstream, variables: &Variables) -> Destination {
    let named = Some(variables.interpolate(&upstream.destination_namespace)).filter(|name| !name.is_empty());
    Destination {
        service: variables.interpolate(&upstream.destination_name).to_ascii_lowercase(),
        is_exact: named.is_some(),
        namespace: named.unwrap_or_else(|| alloc.job.namespace.to_string()),
        datacenter: variables.interpolate(&upstream.datacenter),
    }
}

fn cni_args(
    alloc: &Allocation,
    region: &str,
    network: &NetworkResource,
    variables: &Variables,
) -> BTreeMap<String, String> {
    let given = network.cni.iter().flat_map(|cni| &cni.args);
    // Last, and not from the task's environment: plugins may apply policies by them.
    let own = [
        ("NOMAD_REGION", region.to_owned()),
        ("NOMAD_NAMESPACE", alloc.job.namespace.to_string()),
        ("NOMAD_JOB_ID", alloc.job.id.to_string()),
        ("NOMAD_GROUP_NAME", alloc.group_name().to_owned()),
        ("NOMAD_ALLOC_ID", alloc.id.to_string()),
    ];
    let given = given.map(|(name, value)| (name.clone(), variables.interpolate(value)));
    given.chain(own.map(|(name, value)| (name.to_owned(), value))).collect()
}

#[cfg(test)]
mod tests {
    use orch_model::testing;
    use serde_json::{from_value, json};

    use super::*;

    fn alloc() -> Allocation {
        testing::alloc(1, &Arc::new(testing::job("web", 1)))
    }

    #[test]
    fn an_upstream_leads_from_its_local_address_to_its_destination() {
        let route = |keys| {
            let upstream: ConsulUpstream = from_value(keys).unwrap();
            let Destination { service, namespace, datacenter, .. } =
                destination(&alloc(), &upstream, &Variables::default());
            format!("{} {service} {namespace} {datacenter}", upstream.local_address().unwrap())
        };
        assert_eq!(route(json!({"DestinationName": "db", "LocalBindPort": 5432})), "127.0.0.1:5432 db default ");
        let all = json!({
            "DestinationName": "stock", "DestinationNamespace": "shop", "Datacenter": "west",
            "LocalBindAddress": "127.0.0.2", "LocalBindPort": 80,
        });
        assert_eq!(route(all), "127.0.0.2:80 stock shop west");
    }

    #[test]
    fn the_proxy_block_says_where_the_task_of_a_service_listens() {
        let ports = [LabelledPort {
            label: "http".into(),
            host_ip: [10, 0, 0, 7].into(),
            host_port: 1,
            task_port: 80,
            reach: ports::Reach::Default,
            protocol: orch_model::job::PortProtocol::Both,
        }];
        let sidecar = |proxy| json!({"SidecarService": {"Proxy": proxy}});
        for (connect, expected) in [
            (json!(null), None),
            (sidecar(json!({})), Some("127.0.0.1:80")),
            (sidecar(json!({"LocalServiceAddress": "127.0.0.2", "LocalServicePort": 81})), Some("127.0.0.2:81")),
        ] {
            let service = from_value(json!({"PortLabel": "http", "Connect": connect})).unwrap();
            let found = local_service(&service, &ports, &Variables::default());
            assert_eq!(found, expected.map(|address| (80, address.parse().unwrap())), "{connect}");
        }
    }

    #[test]
    fn cni_plugins_get_the_arguments_of_the_job_but_no_forged_ones() {
        let network = from_value(json!({"CNI": {"Args": {"VLAN": "7", "NOMAD_NAMESPACE": "other"}}})).unwrap();
        let args = cni_args(&alloc(), "eu", &network, &Variables::default());
        assert_eq!(["VLAN", "NOMAD_NAMESPACE", "NOMAD_REGION"].map(|name| args[name].as_str()), ["7", "default", "eu"]);
    }
}
