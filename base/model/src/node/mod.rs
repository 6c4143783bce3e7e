//! Nodes: the description that the client sends, and the status that the servers keep.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use orch_thread_safe::ThreadSafe;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::csi_plugins::PluginReport;
use crate::driver::{Isolation, Permission};
use crate::ids::{HostVolumeId, NodeId, RaftId, Secret, StateIndex};
use crate::time::{Nanos, Timestamp};
use crate::units::{MebiBytes, Mhz, Usage};

mod class;
mod condition;
pub(crate) mod csi_plugins;
mod devices;
mod drain;
mod heartbeat;
mod listed;
mod ports;
pub mod secret;

pub use class::ComputedClass;
pub use condition::{ConditionKind, NodeCondition};
pub use devices::{DeviceGroup, DeviceInstance, DeviceModel, DeviceUnit, DeviceValue, InvalidDeviceModel};
pub use drain::{Drain, DrainDeadline, DrainRecord, DrainStatus};
pub use heartbeat::{HEARTBEAT_INTERVAL_ATTRIBUTE, MAX_HEARTBEAT_INTERVAL, silence_allowance};
pub use listed::ListedNode;
pub use ports::{InvalidPorts, PortRange, PortSet};

/// A node of the cluster.
///
/// Only the client writes `described`, only the servers write the other fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ThreadSafe)]
pub struct Node {
    pub id: NodeId,
    /// The latest description from the client.
    pub described: Arc<NodeDescription>,
    /// The class of equivalent nodes that it belongs to.
    pub computed_class: ComputedClass,
    pub status: NodeStatus,
    /// Explanation of `status`; may be empty.
    #[serde(default)]
    pub status_description: String,
    /// Time of the last change of `status`.
    pub status_updated_at: Timestamp,
    /// Whether a disconnected node counts as failed: its allocations are lost, except those whose `disconnect` block
    /// lets them stay `unknown`. False while the leader holds the decision back, because many nodes disconnected at
    /// once.
    #[serde(default)]
    pub given_up: bool,
    pub eligibility: Eligibility,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Drain>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drain: Option<DrainRecord>,
    /// The current or last session of the client.
    pub session: SessionRef,
    /// The latest events, oldest first, at most [`Node::MAX_EVENTS`].
    #[serde(default)]
    pub events: Vec<NodeEvent>,
    /// Index at which the client last missed its heartbeats.
    #[serde(default)]
    pub last_missed_heartbeat: StateIndex,
    /// Index of the last report about an allocation of this node.
    #[serde(default)]
    pub last_alloc_update: StateIndex,
    /// Index from which on it has taken new allocations without a break.
    #[serde(default, skip_serializing_if = "StateIndex::is_zero")]
    pub eligible_since: StateIndex,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

impl Node {
    /// Number of events that are kept.
    pub const MAX_EVENTS: usize = 10;

    /// A node that has not registered yet.
    pub fn new(id: NodeId, described: Arc<NodeDescription>) -> Self {
        let eligibility = if described.default_ineligible { Eligibility::Ineligible } else { Eligibility::Eligible };
        Self {
            id,
            described,
            computed_class: ComputedClass::default(),
            status: NodeStatus::Initializing,
            status_description: String::new(),
            status_updated_at: Timestamp::NONE,
            given_up: false,
            eligibility,
            drain: None,
            last_drain: None,
            session: SessionRef::default(),
            events: Vec::new(),
            last_missed_heartbeat: StateIndex::default(),
            last_alloc_update: StateIndex::default(),
            eligible_since: StateIndex::default(),
            create_index: StateIndex::default(),
            modify_index: StateIndex::default(),
        }
    }

    /// Whether the scheduler may place allocations here.
    pub fn is_ready(&self) -> bool {
        self.status == NodeStatus::Ready && self.eligibility == Eligibility::Eligible
    }

    /// Resources that are available to allocations: the machine's resources minus the reserved ones.
    pub fn capacity(&self) -> Usage {
        let resources = &self.described.resources;
        let reserved = &self.described.reserved;
        Usage { cpu: resources.cpu, memory: resources.memory, disk: resources.disk }.saturating_sub(Usage {
            cpu: reserved.cpu,
            memory: reserved.memory,
            disk: reserved.disk,
        })
    }

    /// Appends an event and drops the oldest beyond [`Node::MAX_EVENTS`].
    pub fn note(&mut self, event: NodeEvent) {
        if self.events.len() >= Self::MAX_EVENTS {
            self.events.remove(0);
        }
        self.events.push(event);
    }
}

/// The description of a node that its client sends when it registers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    /// Authenticates the client in later requests; see [`secret`]. Never returned by the API.
    pub secret_id: Secret<String>,
    /// Name of the node; default: the host name.
    pub name: String,
    pub datacenter: String,
    /// Class from the configuration; may be empty.
    pub node_class: String,
    pub node_pool: String,
    /// Address of the agent's HTTP API, `ip:port`.
    pub http_addr: String,
    /// Whether the HTTP API uses TLS.
    pub tls_enabled: bool,
    /// Version of the agent.
    pub version: String,
    /// Fingerprinted attributes, such as `kernel.name` = `linux`.
    pub attributes: BTreeMap<String, String>,
    /// Metadata from the configuration.
    pub meta: BTreeMap<String, String>,
    /// Ids of this node in other systems.
    pub links: BTreeMap<String, String>,
    /// Resources of the machine.
    pub resources: NodeResources,
    /// Resources that are not available to allocations.
    pub reserved: NodeReserved,
    /// Task drivers, by name.
    pub drivers: BTreeMap<String, DriverInfo>,
    /// Host networks, by name.
    pub host_networks: BTreeMap<String, HostNetwork>,
    /// Host volumes, by name: those from the agent's configuration, and dynamic ones.
    pub host_volumes: BTreeMap<String, NodeVolume>,
    /// Parent cgroup of the tasks.
    pub cgroup_parent: String,
    /// Maximum number of allocations; 0 for no limit.
    pub max_allocs: u32,
    /// Whether the node is ineligible when it first registers.
    pub default_ineligible: bool,
    /// The running tasks of CSI plugins, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub csi_plugins: Vec<PluginReport>,
    /// Facts about dynamic host volumes that only the node knows, also about volumes that it cannot offer or has given
    /// up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volume_notices: Vec<VolumeNotice>,
    /// What is wrong with its machine, the worst first. Needs rules 11.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<NodeCondition>,
}

/// The longest `kill_timeout` of tasks, unless a client's configuration says otherwise.
pub const DEFAULT_MAX_KILL_TIMEOUT: Nanos = Nanos::from_secs(30);

/// The attribute in which a node states its limit.
pub const MAX_KILL_TIMEOUT_ATTRIBUTE: &str = "orch.max_kill_timeout";

impl NodeDescription {
    /// The host volume with this name, if it is in the agent's configuration.
    pub fn configured_volume(&self, name: &str) -> Option<&NodeVolume> {
        self.host_volumes.get(name).filter(|volume| volume.id.is_none())
    }

    /// The longest `kill_timeout` that its tasks get.
    pub fn max_kill_timeout(&self) -> Nanos {
        let stated = self.attributes.get(MAX_KILL_TIMEOUT_ATTRIBUTE).and_then(|text| text.parse().ok());
        stated.unwrap_or(DEFAULT_MAX_KILL_TIMEOUT)
    }

    /// Whether its agent is of 0.3.0 or earlier, which servers refuse. 0.3.0 calls itself 0.2.0.
    pub fn needs_upgrade(&self) -> bool {
        matches!(self.version.as_str(), "0.1.0" | "0.2.0")
    }

    /// Whether a program in the node's `plugin_dir` runs the tasks of a driver.
    pub fn has_driver_plugin(&self, driver: &str) -> bool {
        self.attributes.contains_key(&format!("driver.{driver}.external"))
    }

    /// The isolation of a driver on this node, where a plugin may have taken the place of a built-in one.
    ///
    /// A plugin whose isolation is not reported counts as having none.
    pub fn isolation_of(&self, driver: &str) -> Isolation {
        let reported = self.drivers.get(driver).and_then(|info| info.attributes.get(&Isolation::attribute(driver)));
        if let Some(reported) = reported {
            return Isolation::parse(reported).unwrap_or(Isolation::None);
        }
        match crate::driver::Description::of(driver) {
            Some(built_in) if !self.has_driver_plugin(driver) => built_in.isolation,
            Some(_) | None => Isolation::None,
        }
    }

    /// Whether the node gives a permission to the tasks of a driver; `None` if it does not have the driver.
    pub fn permits(&self, driver: &str, permission: Permission) -> Option<bool> {
        let info = self.drivers.get(driver).filter(|info| info.detected)?;
        let names = info.attributes.get(&Permission::attribute(driver));
        Some(names.is_some_and(|names| names.split(',').any(|name| name == permission.name())))
    }

    /// The task that mounts the volumes of a plugin: the newest healthy one, or else the newest.
    pub fn csi_node_plugin(&self, id: &str) -> Option<&PluginReport> {
        self.csi_plugins
            .iter()
            .filter(|plugin| plugin.id == id && plugin.role.mounts())
            .max_by_key(|plugin| plugin.healthy)
    }

    /// Like [`Self::csi_node_plugin`], for the controller.
    pub fn csi_controller(&self, id: &str) -> Option<&PluginReport> {
        self.csi_plugins
            .iter()
            .filter(|plugin| plugin.id == id && plugin.role.controls())
            .max_by_key(|plugin| plugin.healthy)
    }

    /// The IDs of the dynamic host volumes that it offers.
    pub fn dynamic_volumes(&self) -> impl Iterator<Item = HostVolumeId> {
        self.host_volumes.values().filter_map(|volume| volume.id)
    }

    /// Whether the driver is detected and healthy.
    pub fn has_driver(&self, driver: &str) -> bool {
        self.drivers.get(driver).is_some_and(|info| info.detected && info.healthy)
    }
}

/// Resources of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeResources {
    /// CPU capacity, summed over the cores.
    pub cpu: Mhz,
    /// Number of cores.
    pub total_cores: u32,
    /// Cores that tasks may reserve.
    pub reservable_cores: Vec<u16>,
    /// Physical memory.
    pub memory: MebiBytes,
    /// Room for allocations: the most free space that their directory has had since the start of the client.
    pub disk: MebiBytes,
    /// Networks for allocations.
    pub networks: Vec<NodeNetwork>,
    /// Range of the dynamic ports.
    pub dynamic_ports: PortRange,
    /// Devices that tasks may request, one group for each model.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceGroup>,
}

/// A network of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeNetwork {
    /// `host`, `bridge` or `cni/<name>`.
    pub mode: String,
    /// Name of the interface.
    pub device: String,
    /// MAC address; may be empty.
    pub mac_address: String,
    /// Speed in Mbit/s; 0 if unknown.
    pub speed_mbits: u32,
    /// Addresses of the interface.
    pub addresses: Vec<NodeAddress>,
}

/// An address to which ports can be bound.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeAddress {
    /// Name of its host network; `default` for the fingerprinted interface.
    pub alias: String,
    pub address: String,
    /// Ports that allocations must not use.
    pub reserved_ports: PortSet,
    pub ipv6: bool,
}

/// Resources of a node that are not available to allocations.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReserved {
    pub cpu: Mhz,
    pub memory: MebiBytes,
    pub disk: MebiBytes,
    /// Ports, on all addresses.
    pub ports: PortSet,
}

/// A host network from the agent's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostNetwork {
    pub name: String,
    /// Address range of the network.
    pub cidr: String,
    /// Name of its interface.
    pub interface: String,
    /// Ports that allocations must not use.
    pub reserved_ports: PortSet,
}

/// A host volume of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeVolume {
    /// Directory on the node.
    pub path: String,
    /// Whether tasks may only read the volume.
    pub read_only: bool,
    /// Id of a dynamic volume; `None` for a volume from the agent's configuration.
    pub id: Option<HostVolumeId>,
}

/// Something about a dynamic host volume that its users or operators should know.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeNotice {
    pub volume: HostVolumeId,
    /// A clause that can follow the volume's name and a colon.
    pub text: String,
    /// Set if it is about an old copy, to the time of its removal.
    pub kept_until: Timestamp,
}

/// A task driver on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DriverInfo {
    /// Fingerprinted attributes, such as the version.
    pub attributes: BTreeMap<String, String>,
    /// Whether the driver is available on the node.
    pub detected: bool,
    /// Whether the driver can run tasks.
    pub healthy: bool,
    /// Explanation of `healthy`.
    pub health_description: String,
    /// Time of the last change.
    pub update_time: Timestamp,
}

/// Status of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    /// The node has registered, but not yet reported its allocations.
    #[default]
    Initializing,
    /// The node is connected.
    Ready,
    /// The node has failed or left. Its allocations are lost.
    Down,
    /// The node has lost contact. Its allocations are `unknown` until it returns or a timeout expires.
    Disconnected,
}

impl NodeStatus {
    /// All statuses.
    pub const ALL: [Self; 4] = [Self::Initializing, Self::Ready, Self::Down, Self::Disconnected];

    /// Whether the transition to `next` is allowed. A node that is down must register again.
    pub const fn can_become(self, next: Self) -> bool {
        match (self, next) {
            (Self::Initializing | Self::Ready | Self::Disconnected, Self::Ready | Self::Down | Self::Disconnected) => {
                true
            }
            (Self::Down, Self::Initializing | Self::Ready) => true,
            (Self::Ready | Self::Disconnected | Self::Initializing, Self::Initializing) => true,
            (Self::Down, Self::Down | Self::Disconnected) => false,
        }
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Initializing => "initializing",
            Self::Ready => "ready",
            Self::Down => "down",
            Self::Disconnected => "disconnected",
        }
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether the scheduler may place allocations on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Eligibility {
    /// New allocations may be placed on the node.
    #[default]
    Eligible,
    /// No new allocations are placed on the node. Running ones stay.
    Ineligible,
}

impl Eligibility {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Eligible => "eligible",
            Self::Ineligible => "ineligible",
        }
    }
}

impl fmt::Display for Eligibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The session of a client: the server that holds it, and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SessionRef {
    /// The server that holds the session.
    pub server: RaftId,
    /// Incremented with each session. Reports about older sessions are ignored.
    pub epoch: u64,
}

/// An event of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeEvent {
    pub message: String,
    /// Source of the event, such as `Cluster` or `Driver`.
    pub subsystem: String,
    /// Details by name.
    #[serde(default)]
    pub details: BTreeMap<String, String>,
    pub timestamp: Timestamp,
    /// Index at which it was recorded.
    pub create_index: StateIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_has_the_isolation_that_its_node_reports_and_otherwise_none() {
        let mut node = NodeDescription::default();
        assert_eq!((node.isolation_of("exec"), node.isolation_of("lxc")), (Isolation::Sandbox, Isolation::None));
        node.attributes.insert("driver.exec.external".into(), "true".into());
        assert_eq!(node.isolation_of("exec"), Isolation::None);
        let attributes = [(Isolation::attribute("lxc"), "container".to_owned())].into();
        node.drivers.insert("lxc".into(), DriverInfo { attributes, ..DriverInfo::default() });
        assert_eq!(node.isolation_of("lxc"), Isolation::Container);
    }

    #[test]
    fn a_node_that_is_down_returns_only_by_registering() {
        for next in NodeStatus::ALL {
            let allowed = matches!(next, NodeStatus::Initializing | NodeStatus::Ready);
            assert_eq!(NodeStatus::Down.can_become(next), allowed, "{next}");
        }
        for from in [NodeStatus::Initializing, NodeStatus::Ready, NodeStatus::Disconnected] {
            for next in NodeStatus::ALL {
                assert!(from.can_become(next), "{from} -> {next}");
            }
        }
    }

    #[test]
    fn capacity_excludes_reserved_resources() {
        let mut described = NodeDescription::default();
        described.resources.cpu = Mhz(1000);
        described.resources.memory = MebiBytes(100);
        described.reserved.cpu = Mhz(300);
        described.reserved.memory = MebiBytes(200);
        let node = crate::testing::node(1).described(described).build();
        assert_eq!(node.capacity(), Usage { cpu: Mhz(700), memory: MebiBytes(0), disk: MebiBytes(0) });
    }
}
