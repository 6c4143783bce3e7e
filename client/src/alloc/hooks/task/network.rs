//! Sets up the network that the tasks of an allocation share.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use orch_driver::{Driver, TaskNetwork, resolver};
use orch_model::Allocation;
use orch_model::job::{ConsulUpstream, DnsConfig, NetworkMode, NetworkResource, Service, TaskGroup, check_hostname};
use orch_relay::Destination;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};
use crate::alloc::hooks::interpolate::Variables;
use crate::alloc::ports::{LabelledPort, open_elsewhere, ports_of};
use crate::networks::NetworkAsk;

/// The network of a group whose tasks do not use that of the host.
pub(crate) fn own_network(group: &TaskGroup) -> Option<&NetworkResource> {
    let is_own = |network: &&NetworkResource| network.mode().is_some_and(|mode| mode != NetworkMode::Host);
    group.networks.first().filter(is_own)
}

/// The network for the task's specification.
pub(super) fn task_network(setup: &TaskSetup, variables: &Variables) -> Result<Option<TaskNetwork>, PrepareError> {
    let group = setup.group()?;
    let Some(network) = own_network(group) else { return Ok(None) };
    let names = group.tasks.iter().map(|task| task.name.clone()).filter(|name| is_label(name)).collect();
    Ok(Some(setup.context.networks.task_network(setup.alloc.id, hostname(network, variables)?, names)))
}

/// Whether a name is one label of a host name. A task named `example.com` must not hide that site.
fn is_label(name: &str) -> bool {
    (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The resolver settings that the group's network provides. `own` are those of the job.
pub(super) fn provided_resolver(setup: &TaskSetup, own: Option<&DnsConfig>) -> Option<DnsConfig> {
    let (networks, alloc) = (&setup.context.networks, &setup.alloc);
    let mut provided = networks.resolver(alloc.id)?;
    let namespace = alloc.job.namespace.to_string();
    if networks.serves_names(alloc.id) && own.is_none_or(|own| own.servers.is_empty()) && is_label(&namespace) {
        if provided.searches.is_empty() {
            provided.searches = resolver::searches_of_host();
        }
        // Last, so that a service hides no machine. With the namespace, so that a bare name never leads to another tenant.
        provided.searches.push(format!("{namespace}.service.nomad"));
    }
    Some(provided)
}

fn hostname(network: &NetworkResource, variables: &Variables) -> Result<Option<String>, PrepareError> {
    let name = variables.interpolate(&network.hostname);
    check_hostname(&name).map_err(PrepareError::Invalid)?;
    Ok(Some(name).filter(|name| !name.is_empty()))
}

pub(super) struct NetworkHook;

#[async_trait]
impl TaskHook for NetworkHook {
    fn name(&self) -> &'static str {
        "network"
    }

    async fn prestart(&self, setup: &TaskSetup, _prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        if let Some(conflict) = &setup.port_conflict {
            return Err(PrepareError::Unplaceable(conflict.to_string()));
        }
        let (context, group) = (&setup.context, setup.group()?);
        let Some(network) = own_network(group) else { return Ok(()) };
        let drivers = group.tasks.iter().map(|task| super::driver(context, task).map(Arc::clone));
        let mut drivers: Vec<Arc<dyn Driver>> = drivers.collect::<Result<_, _>>()?;
        drivers.sort_by_key(|driver| driver.name());
        drivers.dedup_by_key(|driver| driver.name());
        let (variables, ports) = (setup.variables(&BTreeMap::new())?, ports_of(&setup.alloc).collect::<Vec<_>>());
        let upstreams = group.services.iter().flat_map(Service::upstreams);
        let ask = NetworkAsk {
            alloc: setup.alloc.id,
            owner: setup.alloc.job.namespace.clone(),
            mode: network.mode().unwrap_or(NetworkMode::None),
            hostname: hostname(network, &variables)?,
            ports: ports.iter().map(|port| (SocketAddr::new(port.host_ip, port.host_port), port.task_port)).collect(),
            further_ports: open_elsewhere(&setup.alloc),
            local_services: group
                .services
                .iter()
                .filter_map(|service| local_service(service, &ports, &variables))
                .collect(),
            upstreams: upstreams
                .filter_map(|it| Some((it.local_address()?, destination(&setup.alloc, it, &variables))))
                .collect(),
            cni_args: cni_args(&setup.alloc, &context.config.region, network, &variables),
            drivers,
        };
        // Tasks of the group may be prepared at the same time.
        let (turn, context) = (Arc::clone(&setup.network_turn).lock_owned().await, Arc::clone(context));
        // A task that is killed meanwhile must not leave half a network. The runner waits for the turn before it cleans up.
        let done = tokio::spawn(async move {
            let _turn = turn;
            context.networks.set_up(ask).await
        });
        done.await.unwrap_or_else(|error| Err(error.to_string())).map_err(PrepareError::Setup)
    }
}

/// The port of a service with a sidecar, and where its task listens: behind a proxy, that is usually the loopback interface.
fn local_service(service: &Service, ports: &[LabelledPort], variables: &Variables) -> Option<(u16, SocketAddr)> {
    let label = variables.interpolate(&service.published_label());
    let port = ports.iter().find(|port| service.has_sidecar() && port.label == label)?.task_port;
    let proxy = service.sidecar_proxy();
    let address = proxy.and_then(|proxy| variables.interpolate(&proxy.local_service_address).parse().ok());
    let address = address.filter(Ipv4Addr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST);
    let local = proxy.and_then(|proxy| u16::try_from(proxy.local_service_port).ok()).filter(|port| *port > 0);
    Some((port, (address, local.unwrap_or(port)).into()))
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
        let ports = [LabelledPort { label: "http".into(), host_ip: [10, 0, 0, 7].into(), host_port: 1, task_port: 80 }];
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
