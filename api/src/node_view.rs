//! Conversion of nodes from the model to the API.

use std::collections::BTreeMap;
use std::fmt;

use orch_model::Node as ModelNode;
use orch_model::job::NetworkResource;
use orch_model::node::{
    DeviceGroup, DeviceInstance, DeviceUnit, DeviceValue, Drain, DrainRecord, DriverInfo as ModelDriver, HostNetwork,
    NodeAddress, NodeEvent as ModelEvent, NodeNetwork, NodeReserved as ModelReserved, NodeResources as ModelResources,
    NodeVolume,
};

use crate::csi::CsiInfo;
use crate::json::Time;
use crate::node::{
    ClientHostNetwork, ClientHostVolume, DeviceAttribute, DrainMetadata, DrainStrategy, DriverInfo, Node,
    NodeCpuResources, NodeDevice, NodeDeviceLocality, NodeDeviceResource, NodeDiskResources, NodeEvent, NodeListStub,
    NodeMemoryResources, NodeNetworkAddress, NodeNetworkResource, NodeReservedCpu, NodeReservedNetworks,
    NodeReservedResources, NodeResources,
};

/// Optional parts of a node in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeListParts {
    /// Resources of the machine, and the reserved ones.
    pub resources: bool,
    /// Facts about its operating system.
    pub os: bool,
}

impl Node {
    /// Converts `node`, without its secret.
    pub fn of(node: &ModelNode) -> Self {
        let ModelNode {
            id,
            described,
            computed_class,
            status,
            status_description,
            status_updated_at,
            given_up: _,
            eligibility,
            drain,
            last_drain,
            session: _,
            events,
            last_missed_heartbeat,
            last_alloc_update,
            create_index,
            eligible_since: _,
            modify_index,
        } = node;
        Self {
            id: id.to_string(),
            secret_id: String::new(),
            datacenter: described.datacenter.clone(),
            name: described.name.clone(),
            cgroup_parent: described.cgroup_parent.clone(),
            http_addr: described.http_addr.clone(),
            tls_enabled: described.tls_enabled,
            attributes: described.attributes.clone(),
            node_resources: Some(NodeResources::of(&described.resources)),
            reserved_resources: Some(NodeReservedResources::of(&described.reserved)),
            links: described.links.clone(),
            meta: described.meta.clone(),
            node_class: described.node_class.clone(),
            node_pool: described.node_pool.clone(),
            computed_class: computed_class.to_string(),
            drain_strategy: drain.as_ref().map(DrainStrategy::of),
            drain: drain.is_some(),
            scheduling_eligibility: *eligibility,
            status: *status,
            status_description: status_description.clone(),
            status_updated_at: status_updated_at.0.div_euclid(1_000_000_000),
            events: events.iter().map(NodeEvent::of).collect(),
            drivers: drivers(&described.drivers),
            csi_controller_plugins: plugins(described, |id| described.csi_controller(id).map(CsiInfo::of_controller)),
            csi_node_plugins: plugins(described, |id| described.csi_node_plugin(id).map(CsiInfo::of_node)),
            host_volumes: host_volumes(&described.host_volumes),
            host_networks: described
                .host_networks
                .iter()
                .map(|(name, network)| (name.clone(), ClientHostNetwork::of(network)))
                .collect(),
            last_drain: last_drain.as_ref().map(DrainMetadata::of),
            last_missed_heartbeat_index: last_missed_heartbeat.0,
            last_alloc_update_index: last_alloc_update.0,
            node_max_allocs: u64::from(described.max_allocs),
            identity_signing_key_id: String::new(),
            gc_volumes_on_node_gc: false,
            conditions: described.conditions.iter().map(crate::node::NodeCondition::of).collect(),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

impl NodeListStub {
    /// The list row of `node`.
    pub fn of(node: &ModelNode, parts: NodeListParts) -> Self {
        let described = &node.described;
        let address = described.http_addr.rsplit_once(':').map_or("", |(host, _)| host);
        let attributes = if parts.os {
            let os = described.attributes.iter().filter(|(key, _)| key.starts_with("os."));
            os.map(|(key, value)| (key.clone(), value.clone())).collect()
        } else {
            BTreeMap::new()
        };
        Self {
            address: address.trim_matches(['[', ']']).to_owned(),
            id: node.id.to_string(),
            attributes,
            datacenter: described.datacenter.clone(),
            name: described.name.clone(),
            node_pool: described.node_pool.clone(),
            node_class: described.node_class.clone(),
            version: described.version.clone(),
            drain: node.drain.is_some(),
            scheduling_eligibility: node.eligibility,
            status: node.status,
            status_description: node.status_description.clone(),
            drivers: drivers(&described.drivers),
            host_volumes: host_volumes(&described.host_volumes),
            node_resources: parts.resources.then(|| NodeResources::of(&described.resources)),
            reserved_resources: parts.resources.then(|| NodeReservedResources::of(&described.reserved)),
            last_drain: node.last_drain.as_ref().map(DrainMetadata::of),
            create_index: node.create_index.0,
            modify_index: node.modify_index.0,
        }
    }
}

impl DrainStrategy {
    fn of(drain: &Drain) -> Self {
        let Drain { started_at, deadline, force_at, ignore_system_jobs } = drain;
        Self {
            deadline: deadline.to_nanos(),
            ignore_system_jobs: *ignore_system_jobs,
            force_deadline: Time(force_at.unwrap_or_default()),
            started_at: Time(*started_at),
        }
    }
}

impl DrainMetadata {
    fn of(record: &DrainRecord) -> Self {
        let DrainRecord { started_at, updated_at, status, meta } = record;
        Self {
            started_at: Time(*started_at),
            updated_at: Time(*updated_at),
            status: status.as_str().to_owned(),
            accessor_id: String::new(),
            meta: meta.clone(),
        }
    }
}

/// Untyped, as in the released `Node`.
fn plugins(
    described: &orch_model::node::NodeDescription,
    info: impl Fn(&str) -> Option<CsiInfo>,
) -> BTreeMap<String, serde_json::Value> {
    let ids = described.csi_plugins.iter().map(|report| &report.id);
    ids.filter_map(|id| Some((id.clone(), serde_json::to_value(info(id)?).ok()?))).collect()
}

fn drivers(drivers: &BTreeMap<String, ModelDriver>) -> BTreeMap<String, DriverInfo> {
    drivers.iter().map(|(name, info)| (name.clone(), DriverInfo::of(info))).collect()
}

fn host_volumes(volumes: &BTreeMap<String, NodeVolume>) -> BTreeMap<String, ClientHostVolume> {
    let shown = |name: &String, volume: &NodeVolume| {
        let NodeVolume { path, read_only, id } = volume;
        ClientHostVolume {
            name: name.clone(),
            path: path.clone(),
            read_only: *read_only,
            id: id.map(|id| id.to_string()).unwrap_or_default(),
        }
    };
    volumes.iter().map(|(name, volume)| (name.clone(), shown(name, volume))).collect()
}

impl DriverInfo {
    pub fn of(info: &ModelDriver) -> Self {
        let ModelDriver { attributes, detected, healthy, health_description, update_time } = info;
        Self {
            attributes: attributes.clone(),
            detected: *detected,
            healthy: *healthy,
            health_description: health_description.clone(),
            update_time: Time(*update_time),
        }
    }
}

impl NodeEvent {
    fn of(event: &ModelEvent) -> Self {
        let ModelEvent { message, subsystem, details, timestamp, create_index } = event;
        Self {
            message: message.clone(),
            subsystem: subsystem.clone(),
            details: details.clone(),
            timestamp: Time(*timestamp),
            create_index: create_index.0,
        }
    }
}

impl ClientHostNetwork {
    fn of(network: &HostNetwork) -> Self {
        let HostNetwork { name, cidr, interface, reserved_ports } = network;
        Self {
            name: name.clone(),
            cidr: cidr.clone(),
            interface: interface.clone(),
            reserved_ports: reserved_ports.to_string(),
        }
    }
}

impl NodeResources {
    fn of(resources: &ModelResources) -> Self {
        let ModelResources { cpu, total_cores, reservable_cores, memory, disk, networks, dynamic_ports, devices } =
            resources;
        Self {
            cpu: NodeCpuResources {
                cpu_shares: cpu.0,
                total_cpu_cores: *total_cores,
                reservable_cpu_cores: reservable_cores.clone(),
            },
            memory: NodeMemoryResources { memory_mb: memory.0 },
            disk: NodeDiskResources { disk_mb: disk.0 },
            devices: devices.iter().map(NodeDeviceResource::of).collect(),
            node_networks: networks.iter().map(NodeNetworkResource::of).collect(),
            networks: networks.iter().filter_map(legacy_network).collect(),
            min_dynamic_port: dynamic_ports.first,
            max_dynamic_port: dynamic_ports.last,
            ..Self::default()
        }
    }
}

impl NodeDeviceResource {
    fn of(group: &DeviceGroup) -> Self {
        let DeviceGroup { model, attributes, instances } = group;
        let attribute =
            |(name, value): (&String, &String)| (name.clone(), DeviceAttribute::of(DeviceValue::parse(value)));
        Self {
            vendor: model.vendor.clone(),
            r#type: model.r#type.clone(),
            name: model.name.clone(),
            instances: instances.iter().map(NodeDevice::of).collect(),
            attributes: attributes.iter().map(attribute).collect(),
        }
    }
}

impl NodeDevice {
    fn of(device: &DeviceInstance) -> Self {
        let DeviceInstance { id, healthy, health_description, pci_bus_id } = device;
        let locality = || NodeDeviceLocality { pci_bus_id: pci_bus_id.clone() };
        Self {
            id: id.clone(),
            healthy: *healthy,
            health_description: health_description.clone(),
            locality: (!pci_bus_id.is_empty()).then(locality),
        }
    }
}

impl fmt::Display for DeviceAttribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { float, int, string, bool, unit } = self;
        let numbers = float.map(|number| number.to_string()).or_else(|| int.map(|number| number.to_string()));
        let value =
            numbers.or_else(|| bool.map(|flag| flag.to_string())).or_else(|| string.clone()).unwrap_or_default();
        write!(f, "{value}{}{unit}", if unit.is_empty() { "" } else { " " })
    }
}

impl DeviceAttribute {
    fn of(value: DeviceValue<'_>) -> Self {
        let unit = |unit: Option<DeviceUnit>| unit.map(|unit| unit.name().to_owned()).unwrap_or_default();
        match value {
            DeviceValue::Bool(flag) => Self { bool: Some(flag), ..Self::default() },
            DeviceValue::Int(number, of) => Self { int: Some(number), unit: unit(of), ..Self::default() },
            DeviceValue::Float(number, of) => Self { float: Some(number), unit: unit(of), ..Self::default() },
            DeviceValue::Text(text) => Self { string: Some(text.to_owned()), ..Self::default() },
        }
    }
}

/// The older form of a network: its first address only.
fn legacy_network(network: &NodeNetwork) -> Option<NetworkResource> {
    let address = network.addresses.first()?;
    let prefix = if address.ipv6 { 128 } else { 32 };
    Some(NetworkResource {
        mode: network.mode.clone(),
        device: network.device.clone(),
        ip: address.address.clone(),
        cidr: format!("{}/{prefix}", address.address),
        mbits: i64::from(network.speed_mbits),
        ..NetworkResource::default()
    })
}

impl NodeNetworkResource {
    fn of(network: &NodeNetwork) -> Self {
        let NodeNetwork { mode, device, mac_address, speed_mbits, addresses } = network;
        Self {
            mode: mode.clone(),
            device: device.clone(),
            mac_address: mac_address.clone(),
            speed: *speed_mbits,
            addresses: addresses.iter().map(NodeNetworkAddress::of).collect(),
        }
    }
}

impl NodeNetworkAddress {
    fn of(address: &NodeAddress) -> Self {
        let NodeAddress { alias, address, reserved_ports, ipv6 } = address;
        Self {
            family: if *ipv6 { "ipv6" } else { "ipv4" }.to_owned(),
            alias: alias.clone(),
            address: address.clone(),
            reserved_ports: reserved_ports.to_string(),
            gateway: String::new(),
        }
    }
}

impl NodeReservedResources {
    fn of(reserved: &ModelReserved) -> Self {
        let ModelReserved { cpu, memory, disk, ports } = reserved;
        Self {
            cpu: NodeReservedCpu { cpu_shares: cpu.0, reserved_cpu_cores: Vec::new() },
            memory: NodeMemoryResources { memory_mb: memory.0 },
            disk: NodeDiskResources { disk_mb: disk.0 },
            networks: NodeReservedNetworks { reserved_host_ports: ports.to_string() },
        }
    }
}
