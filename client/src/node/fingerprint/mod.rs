//! Fingerprinting: detects the machine's resources and attributes for the node's description.
//!
//! All but the drivers is read from kernel files, within milliseconds. Drivers may take longer: their results are added
//! to the description when they arrive, and again when they change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use orch_driver::{Driver, Fingerprint, Health};
use orch_model::Timestamp;
use orch_model::driver::Permission;
use orch_model::node::{DriverInfo, NodeDescription, NodeNetwork};
use orch_model::service::DEFAULT_RULE_ATTRIBUTE;
use tokio::time::Instant;
use tracing::debug;

mod cpu;
mod host;
mod interfaces;
pub(crate) mod machine;
mod network;
pub(crate) mod vault;

pub use cpu::core_speeds;
pub(crate) use cpu::online_cores;
pub use host::hostname;
pub use interfaces::{Interface, interfaces};

use crate::clock::Clock;
use crate::config::Config;
use crate::node::DescriptionSender;
use crate::node::identity::Identity;

/// How long the agent's start waits for the drivers' fingerprints.
const START_TIMEOUT: Duration = Duration::from_millis(30);
/// Timeout of a driver's fingerprint, after which the driver counts as unhealthy.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Fingerprint interval of healthy drivers. With a longer one, the message about a hung engine would take over two minutes.
const HEALTHY_INTERVAL: Duration = Duration::from_secs(20);
/// Fingerprint interval of unhealthy drivers. It is short because jobs may be waiting for them.
const UNHEALTHY_INTERVAL: Duration = Duration::from_secs(2);

/// The version of Consul whose services jobs can expect, for constraints on `consul.version` in jobs from Nomad.
const CONSUL_VERSION: &str = "1.20.0";

/// The version of the CNI plugins whose features bridges have.
const BRIDGE_VERSION: &str = "1.6.0";

/// The compatible version of Nomad, for constraints on `nomad.version`.
const NOMAD_VERSION: &str = "2.0.6";

type Drivers = BTreeMap<String, Arc<dyn Driver>>;

/// Describes the machine, without drivers.
pub(crate) fn describe(config: &Config, identity: &Identity) -> NodeDescription {
    let mut node = NodeDescription {
        secret_id: identity.secret.clone(),
        name: if config.name.is_empty() { hostname() } else { config.name.clone() },
        datacenter: config.datacenter.clone(),
        node_class: config.node_class.clone(),
        node_pool: config.node_pool.clone(),
        http_addr: config.http_addr.clone(),
        tls_enabled: config.http_tls,
        version: config.version.clone(),
        meta: config.meta.clone(),
        reserved: config.reserved.clone(),
        host_networks: config.host_networks.clone(),
        cgroup_parent: config.cgroup_parent.clone(),
        max_allocs: config.max_allocs,
        default_ineligible: config.default_ineligible,
        ..NodeDescription::default()
    };
    node.resources.dynamic_ports = config.dynamic_ports;
    host::describe(&mut node);
    cpu::describe(config, &mut node);
    machine::describe(config, &mut node);
    network::describe(config, &mut node);
    describe_agent(config, &mut node);
    match orch_network::Bridge::is_possible() {
        Ok(()) => {
            // Jobs ask for the programs that other clients need for bridges.
            let plugins = ["bridge", "firewall", "host-local", "loopback", "portmap"];
            let version = |plugin| (format!("plugins.cni.version.{plugin}"), BRIDGE_VERSION.to_owned());
            node.attributes.extend(plugins.map(version));
            let mode = "bridge".to_owned();
            let device = config.bridge.name.clone();
            node.resources.networks.push(NodeNetwork { mode, device, ..NodeNetwork::default() });
            network::describe_cni(config, &mut node);
        }
        Err(error) => debug!(%error, "this node cannot run groups with bridge networks"),
    }
    node
}

/// Describes the network again when the machine gets another address, or its first one after a boot without a link.
pub(crate) async fn follow_address(config: Config, description: DescriptionSender) {
    const WITHOUT_ADDRESS: Duration = Duration::from_secs(2);
    const WITH_ADDRESS: Duration = Duration::from_secs(15);
    let mut is_described = network::has_address(&config);
    loop {
        tokio::time::sleep(if is_described { WITH_ADDRESS } else { WITHOUT_ADDRESS }).await;
        let is_current = is_described && network::is_current(&config, &description.borrow());
        // While the link is down, the last address stays.
        if is_current || !network::has_address(&config) {
            continue;
        }
        is_described = true;
        description.send_modify(|node| {
            let node = Arc::make_mut(node);
            let others: Vec<_> = node.resources.networks.extract_if(.., |network| network.mode != "host").collect();
            network::describe(&config, node);
            node.resources.networks.extend(others);
        });
    }
}

fn describe_agent(config: &Config, node: &mut NodeDescription) {
    let attributes = &mut node.attributes;
    attributes.insert("nomad.version".to_owned(), NOMAD_VERSION.to_owned());
    attributes.insert("nomad.service_discovery".to_owned(), "true".to_owned());
    attributes.insert("consul.version".to_owned(), CONSUL_VERSION.to_owned());
    // Jobs with `secret` blocks need a client that reads them.
    attributes.insert("plugins.secrets.nomad.version".to_owned(), "1.0.0".to_owned());
    attributes.insert("plugins.secrets.vault.version".to_owned(), "1.0.0".to_owned());
    attributes.insert("orch.version".to_owned(), config.version.clone());
    // Admission keeps groups that need one of these off older clients.
    let has_mesh = orch_network::mesh::is_possible()
        .inspect_err(|error| debug!(%error, "this node cannot run groups in the mesh"));
    let mesh = if has_mesh.is_ok() { ",mesh" } else { "" };
    attributes.insert(
        "orch.features".to_owned(),
        format!(
            "depends_on,task_ports,port_addresses,container_options,wasm_options,mesh_links{mesh},{}",
            orch_model::mesh::NETWORK_FEATURE
        ),
    );
    attributes.extend(config.mesh.is_hub.then(|| (orch_model::mesh::HUB_ATTRIBUTE.to_owned(), "true".to_owned())));
    attributes.extend(config.ingress_default_rule.clone().map(|rule| (DEFAULT_RULE_ATTRIBUTE.to_owned(), rule)));
    attributes.extend(config.ingress_attributes.clone());
    let max_kill_timeout = orch_model::Nanos::from(config.max_kill_timeout);
    attributes.insert(orch_model::node::MAX_KILL_TIMEOUT_ATTRIBUTE.to_owned(), max_kill_timeout.to_string());
    let interval = config.heartbeat_interval.map(|interval| orch_model::Nanos::from(interval).to_string());
    attributes.extend(interval.map(|interval| (orch_model::node::HEARTBEAT_INTERVAL_ATTRIBUTE.to_owned(), interval)));
    attributes.insert("nomad.revision".to_owned(), "unknown".to_owned());
    attributes.insert("nomad.advertise.address".to_owned(), config.http_addr.clone());
    attributes.insert("unique.advertise.address".to_owned(), config.http_addr.clone());
}

/// Adds the drivers that respond within [`START_TIMEOUT`]; the others follow through [`watch_drivers`].
pub(crate) async fn add_fast_drivers(drivers: &Drivers, clock: Clock, node: &mut NodeDescription) {
    let mut fingerprints = fingerprint_all(drivers);
    let end = Instant::now() + START_TIMEOUT;
    while let Ok(Some((name, fingerprint))) = tokio::time::timeout_at(end, fingerprints.next()).await {
        update_driver(node, &name, &fingerprint, clock.now());
    }
}

/// Fingerprints the drivers periodically and publishes changes.
pub(crate) async fn watch_drivers(drivers: Drivers, clock: Clock, description: DescriptionSender) {
    let mut due = drivers.clone();
    let mut last_full_run = Instant::now();
    loop {
        let mut fingerprints = fingerprint_all(&due);
        while let Some((name, fingerprint)) = fingerprints.next().await {
            description.send_if_modified(|current| {
                let mut node = NodeDescription::clone(current);
                let changed = update_driver(&mut node, &name, &fingerprint, clock.now());
                if changed {
                    *current = Arc::new(node);
                }
                changed
            });
        }
        tokio::time::sleep(UNHEALTHY_INTERVAL).await;
        due = if last_full_run.elapsed() < HEALTHY_INTERVAL {
            unhealthy(&drivers, &description.borrow())
        } else {
            last_full_run = Instant::now();
            drivers.clone()
        };
    }
}

/// Drivers that are not known to be healthy.
fn unhealthy(drivers: &Drivers, node: &NodeDescription) -> Drivers {
    let is_healthy = |name: &String| node.drivers.get(name).is_some_and(|driver| driver.healthy);
    drivers
        .iter()
        .filter(|(name, _)| !is_healthy(name))
        .map(|(name, driver)| (name.clone(), Arc::clone(driver)))
        .collect()
}

fn fingerprint_all(drivers: &Drivers) -> FuturesUnordered<impl Future<Output = (String, Fingerprint)> + use<>> {
    let fingerprint = |(name, driver): (&String, &Arc<dyn Driver>)| {
        let name = name.clone();
        let driver = Arc::clone(driver);
        async move {
            let result = tokio::time::timeout(DRIVER_TIMEOUT, driver.fingerprint()).await;
            let mut fingerprint = result.unwrap_or_else(|_elapsed| Fingerprint {
                health: Health::Unhealthy,
                description: format!("The driver did not respond within {} s", DRIVER_TIMEOUT.as_secs()),
                ..Fingerprint::default()
            });
            let permissions: Vec<_> = driver.permissions().into_iter().map(Permission::name).collect();
            if fingerprint.health != Health::Undetected && !permissions.is_empty() {
                fingerprint.attributes.insert(Permission::attribute(&name), permissions.join(","));
            }
            (name, fingerprint)
        }
    };
    drivers.iter().map(fingerprint).collect()
}

/// Updates a driver and its attributes. Returns whether anything changed.
fn update_driver(node: &mut NodeDescription, name: &str, fingerprint: &Fingerprint, now: Timestamp) -> bool {
    let healthy = fingerprint.health == Health::Healthy;
    let info = DriverInfo {
        attributes: fingerprint.attributes.clone(),
        detected: fingerprint.health != Health::Undetected,
        healthy,
        health_description: fingerprint.description.clone(),
        update_time: now,
    };
    if let Some(known) = node.drivers.get(name)
        && (DriverInfo { update_time: now, ..known.clone() }) == info
    {
        return false;
    }
    let prefix = format!("driver.{name}");
    let own = |key: &str| key.strip_prefix(&prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    node.attributes.retain(|key, _| !own(key));
    if healthy {
        node.attributes.insert(prefix.clone(), "1".to_owned());
        node.attributes.extend(fingerprint.attributes.clone());
    }
    node.drivers.insert(name.to_owned(), info);
    true
}

#[cfg(test)]
mod tests {
    use orch_model::node::{HostNetwork, NodeReserved, PortRange};
    use orch_model::units::{MebiBytes, Mhz, Usage};

    use super::*;

    #[test]
    fn the_description_has_the_attributes_that_constraints_use() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().to_owned(), dir.path().to_owned());
        config.network_address = Some("127.0.3.4".parse().unwrap());
        let node = describe(&config, &Identity::load(dir.path()).unwrap());
        for key in [
            "cpu.arch",
            "cpu.numcores",
            "cpu.totalcompute",
            "kernel.name",
            "kernel.version",
            "memory.totalbytes",
            "os.name",
            "os.signals",
            "unique.hostname",
            "unique.network.ip-address",
            "unique.storage.bytestotal",
        ] {
            assert!(node.attributes.get(key).is_some_and(|value| !value.is_empty()), "{key}: {:?}", node.attributes);
        }
        // A pre-release suffix would not satisfy constraints such as `>= 1.4.0`.
        assert_eq!(node.attributes["nomad.version"], "2.0.6");
        assert_eq!(node.attributes["orch.version"], config.version);
        assert!(node.resources.cpu.0 > 0 && node.resources.memory.0 > 0 && node.resources.disk.0 > 0);
        let addresses: Vec<_> = node.resources.networks.iter().flat_map(|network| &network.addresses).collect();
        assert_eq!(addresses.len(), 1);
        assert_eq!((addresses[0].alias.as_str(), addresses[0].address.as_str()), ("default", "127.0.3.4"));
    }

    #[test]
    fn an_unhealthy_driver_loses_its_attributes() {
        let mut node = NodeDescription::default();
        let attributes = BTreeMap::from([("driver.x.version".to_owned(), "1".to_owned())]);
        let healthy = Fingerprint { attributes, health: Health::Healthy, description: String::new() };
        assert!(update_driver(&mut node, "x", &healthy, Timestamp(1)));
        assert!(!update_driver(&mut node, "x", &healthy, Timestamp(2)), "nothing changed");
        assert_eq!(node.attributes.len(), 2);
        let unhealthy = Fingerprint { health: Health::Unhealthy, ..Fingerprint::default() };
        assert!(update_driver(&mut node, "x", &unhealthy, Timestamp(3)));
        assert!(node.attributes.is_empty() && !node.has_driver("x"));
    }

    #[test]
    fn unhealthy_and_new_drivers_are_fingerprinted_more_often() {
        let driver: Arc<dyn Driver> = Arc::new(orch_driver_mock::MockDriver::default());
        let drivers: Drivers = ["failed", "healthy", "new"].map(|name| (name.to_owned(), Arc::clone(&driver))).into();
        let mut node = NodeDescription::default();
        for (name, health) in [("failed", Health::Undetected), ("healthy", Health::Healthy)] {
            update_driver(&mut node, name, &Fingerprint { health, ..Fingerprint::default() }, Timestamp(1));
        }
        assert_eq!(unhealthy(&drivers, &node).into_keys().collect::<Vec<_>>(), ["failed", "new"]);
    }

    #[test]
    fn the_description_follows_the_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            name: "n1".into(),
            datacenter: "west".into(),
            node_class: "big".into(),
            node_pool: "gpu".into(),
            meta: [("rack".into(), "r1".into())].into(),
            cpu_total_compute: Some(Mhz(1234)),
            memory_total: Some(MebiBytes(2345)),
            disk_total: Some(MebiBytes(1)),
            disk_free: Some(MebiBytes(3456)),
            dynamic_ports: PortRange { first: 100, last: 200 },
            reserved: NodeReserved {
                cpu: Mhz(34),
                memory: MebiBytes(45),
                disk: MebiBytes(56),
                ports: "22".parse().unwrap(),
            },
            max_allocs: 7,
            default_ineligible: true,
            ..Config::new(dir.path().to_owned(), dir.path().to_owned())
        };
        let node = describe(&config, &Identity::load(dir.path()).unwrap());
        assert_eq!([&node.name, &node.datacenter, &node.node_class, &node.node_pool], ["n1", "west", "big", "gpu"]);
        assert_eq!((node.meta["rack"].as_str(), node.max_allocs, node.default_ineligible), ("r1", 7, true));
        assert_eq!(node.attributes["unique.storage.bytestotal"], "1048576");
        assert_eq!(
            (node.resources.dynamic_ports, &node.reserved.ports),
            (config.dynamic_ports, &config.reserved.ports)
        );
        let Usage { cpu, memory, disk } = orch_model::testing::node(1).described(node).build().capacity();
        assert_eq!((cpu.0, memory.0, disk.0), (1200, 2300, 3400));
    }

    #[test]
    fn the_api_shows_the_configured_network_speed() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().to_owned(), dir.path().to_owned());
        (config.network_interface, config.network_speed_mbits) = (Some("lo".into()), Some(77));
        let node = orch_model::testing::node(1).described(describe(&config, &Identity::load(dir.path()).unwrap()));
        let shown = serde_json::json!(orch_api::node::Node::of(&node.build()));
        assert_eq!(shown["NodeResources"]["NodeNetworks"][0]["Speed"], 77);
    }

    #[test]
    fn only_configured_cores_can_be_reserved() {
        let dir = tempfile::tempdir().unwrap();
        let cores = |reservable: Option<&[u16]>, reserved: &[u16]| {
            let mut config = Config::new(dir.path().to_owned(), dir.path().to_owned());
            config.reservable_cores = reservable.map(|cores| cores.iter().copied().collect());
            config.reserved_cores = reserved.iter().copied().collect();
            describe(&config, &Identity::load(dir.path()).unwrap()).resources.reservable_cores
        };
        let all = cores(None, &[]);
        assert_eq!(cores(Some(&all[1..]), &[]), all[1..]);
        assert_eq!(cores(None, &all[..1]), all[1..]);
    }

    #[test]
    fn host_networks_have_the_addresses_of_their_interface_and_range() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().to_owned(), dir.path().to_owned());
        (config.network_interface, config.network_speed_mbits) = (Some("lo".into()), Some(77));
        for (name, interface, cidr) in [
            ("both", "lo", "127.0.0.1/32"),
            ("no-interface", "absent", "127.0.0.1/32"),
            ("no-range", "lo", "0.0.0.0/32"),
        ] {
            let name = name.to_owned();
            let reserved_ports = "53".parse().unwrap();
            let network =
                HostNetwork { name: name.clone(), interface: interface.into(), cidr: cidr.into(), reserved_ports };
            config.host_networks.insert(name, network);
        }
        let network = describe(&config, &Identity::load(dir.path()).unwrap()).resources.networks.remove(0);
        let shown = network
            .addresses
            .iter()
            .map(|address| format!("{} {} {}", address.alias, address.address, address.reserved_ports));
        assert_eq!(shown.collect::<Vec<_>>(), ["default 127.0.0.1 ", "both 127.0.0.1 53"]);
        assert_eq!((network.device.as_str(), network.speed_mbits), ("lo", 77));
    }
}
