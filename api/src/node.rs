//! Nodes, and requests and responses about them.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::Nanos;
use orch_model::job::NetworkResource;
use orch_model::node::{Eligibility, NodeStatus};

use crate::json::Time;

/// A node in full.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Node {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// Always empty.
    #[json(rename = "SecretID")]
    pub secret_id: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Its name.
    pub name: String,
    /// Parent cgroup of its tasks.
    pub cgroup_parent: String,
    /// The address of its agent's API.
    #[json(rename = "HTTPAddr")]
    pub http_addr: String,
    /// Whether that address uses TLS.
    #[json(rename = "TLSEnabled")]
    pub tls_enabled: bool,
    /// Attributes that the client has detected, such as `kernel.name`.
    pub attributes: BTreeMap<String, String>,
    /// Resources of the machine.
    pub node_resources: Option<NodeResources>,
    /// Resources reserved by the operator, which allocations cannot use.
    pub reserved_resources: Option<NodeReservedResources>,
    /// IDs of this node in other systems.
    #[json(never_null)]
    pub links: BTreeMap<String, String>,
    /// The operator's metadata.
    #[json(never_null)]
    pub meta: BTreeMap<String, String>,
    /// Class from the configuration.
    pub node_class: String,
    /// Its pool.
    pub node_pool: String,
    /// Hash of the properties that it shares with similar nodes.
    pub computed_class: String,
    /// Drain in progress, if any.
    pub drain_strategy: Option<DrainStrategy>,
    /// Whether it is draining.
    pub drain: bool,
    /// Whether the scheduler may use it.
    pub scheduling_eligibility: Eligibility,
    /// Status.
    pub status: NodeStatus,
    /// Reason for the status.
    pub status_description: String,
    /// Time of the last change of the status, in seconds since the epoch.
    pub status_updated_at: i64,
    /// Recent events, oldest first.
    pub events: Vec<NodeEvent>,
    /// Its task drivers.
    pub drivers: BTreeMap<String, DriverInfo>,
    /// CSI plugins that control storage.
    #[json(rename = "CSIControllerPlugins", never_null)]
    pub csi_controller_plugins: BTreeMap<String, serde_json::Value>,
    /// CSI plugins that mount storage.
    #[json(rename = "CSINodePlugins", never_null)]
    pub csi_node_plugins: BTreeMap<String, serde_json::Value>,
    /// Volumes of the host.
    #[json(never_null)]
    pub host_volumes: BTreeMap<String, ClientHostVolume>,
    /// Named networks of the host.
    pub host_networks: BTreeMap<String, ClientHostNetwork>,
    /// Result of the last drain.
    pub last_drain: Option<DrainMetadata>,
    /// Index at which it last missed its heartbeats.
    pub last_missed_heartbeat_index: u64,
    /// Index of its last update of an allocation.
    pub last_alloc_update_index: u64,
    /// Maximum number of allocations; 0 for no limit.
    pub node_max_allocs: u64,
    /// Always empty.
    #[json(rename = "IdentitySigningKeyID")]
    pub identity_signing_key_id: String,
    /// Always false.
    #[json(rename = "GCVolumesOnNodeGC")]
    pub gc_volumes_on_node_gc: bool,
    /// What is wrong with its machine, the worst first.
    #[json(omit_empty)]
    pub conditions: Vec<NodeCondition>,
    /// Index of its registration.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A node in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeListStub {
    /// Its IP address.
    pub address: String,
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// Attributes of the operating system, if requested.
    #[json(omit_empty)]
    pub attributes: BTreeMap<String, String>,
    /// Its datacenter.
    pub datacenter: String,
    /// Its name.
    pub name: String,
    /// Its pool.
    pub node_pool: String,
    /// Class from the configuration.
    pub node_class: String,
    /// The version of its agent.
    pub version: String,
    /// Whether it is draining.
    pub drain: bool,
    /// Whether the scheduler may use it.
    pub scheduling_eligibility: Eligibility,
    /// Status.
    pub status: NodeStatus,
    /// Reason for the status.
    pub status_description: String,
    /// Its task drivers.
    pub drivers: BTreeMap<String, DriverInfo>,
    /// Volumes of the host.
    #[json(never_null)]
    pub host_volumes: BTreeMap<String, ClientHostVolume>,
    /// Resources of the machine, if requested.
    #[json(omit_empty)]
    pub node_resources: Option<NodeResources>,
    /// Resources reserved by the operator, if requested.
    #[json(omit_empty)]
    pub reserved_resources: Option<NodeReservedResources>,
    /// Result of the last drain.
    pub last_drain: Option<DrainMetadata>,
    /// Index of its registration.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// Resources of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeResources {
    /// Processor.
    pub cpu: NodeCpuResources,
    /// Processor by core; not filled.
    pub processors: NodeProcessorResources,
    /// Memory.
    pub memory: NodeMemoryResources,
    /// Disk.
    pub disk: NodeDiskResources,
    /// Devices.
    pub devices: Vec<NodeDeviceResource>,
    /// Networks with all their addresses.
    pub node_networks: Vec<NodeNetworkResource>,
    /// Networks by their first address.
    pub networks: Vec<NetworkResource>,
    /// First dynamic port.
    pub min_dynamic_port: u16,
    /// Last dynamic port.
    pub max_dynamic_port: u16,
}

/// Processor capacity.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeCpuResources {
    /// MHz over all cores.
    pub cpu_shares: u32,
    /// Number of cores.
    pub total_cpu_cores: u32,
    /// The cores that may be reserved.
    pub reservable_cpu_cores: Vec<u16>,
}

/// Processor by core.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeProcessorResources {
    /// Not filled.
    pub topology: Option<serde_json::Value>,
}

/// Memory of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeMemoryResources {
    /// MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: u64,
}

/// Disk of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDiskResources {
    /// MiB.
    #[json(rename = "DiskMB")]
    pub disk_mb: u64,
}

/// Devices of one model.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDeviceResource {
    /// Vendor.
    pub vendor: String,
    /// Type.
    pub r#type: String,
    /// Model.
    pub name: String,
    /// The devices.
    pub instances: Vec<NodeDevice>,
    /// Attributes by name.
    pub attributes: BTreeMap<String, DeviceAttribute>,
}

/// A device of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDevice {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Whether tasks can use it.
    pub healthy: bool,
    /// Reason for its health.
    pub health_description: String,
    /// Its place in the machine, if that is known.
    pub locality: Option<NodeDeviceLocality>,
}

/// Place of a device in its machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDeviceLocality {
    /// Address on the PCI bus.
    #[json(rename = "PciBusID")]
    pub pci_bus_id: String,
}

/// An attribute of a device. One of the values is set.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeviceAttribute {
    /// The value, if it is a number with a fraction.
    pub float: Option<f64>,
    /// The value, if it is an integer.
    pub int: Option<i64>,
    /// The value, if it is a text.
    pub string: Option<String>,
    /// The value, if it is true or false.
    pub bool: Option<bool>,
    /// Unit of the number.
    pub unit: String,
}

/// A network of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeNetworkResource {
    /// `host`, `bridge` or `cni/<name>`.
    pub mode: String,
    /// The interface.
    pub device: String,
    /// Its hardware address.
    pub mac_address: String,
    /// Mbit/s.
    pub speed: u32,
    /// Its addresses.
    pub addresses: Vec<NodeNetworkAddress>,
}

/// An address of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeNetworkAddress {
    /// `ipv4` or `ipv6`.
    pub family: String,
    /// Name of the host network.
    pub alias: String,
    /// The address.
    pub address: String,
    /// Reserved ports.
    pub reserved_ports: String,
    /// Always empty.
    pub gateway: String,
}

/// Resources reserved by the operator, which allocations cannot use.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeReservedResources {
    /// Processor.
    pub cpu: NodeReservedCpu,
    /// Memory.
    pub memory: NodeMemoryResources,
    /// Disk.
    pub disk: NodeDiskResources,
    /// Ports.
    pub networks: NodeReservedNetworks,
}

/// CPU reserved by the operator.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeReservedCpu {
    /// MHz.
    pub cpu_shares: u32,
    /// Cores.
    pub reserved_cpu_cores: Vec<u16>,
}

/// Ports reserved by the operator.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeReservedNetworks {
    /// Such as `22,8000-9000`.
    pub reserved_host_ports: String,
}

/// A drain in progress.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DrainStrategy {
    /// Time until the drain is forced.
    pub deadline: Nanos,
    /// Whether system jobs stay.
    pub ignore_system_jobs: bool,
    /// Time at which the drain is forced.
    pub force_deadline: Time,
    /// Start time.
    pub started_at: Time,
}

/// Request to start, change or cancel the drain of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDrainRequest {
    /// ID of the node; may be empty.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The drain to start; `null` cancels the current one.
    pub drain_spec: Option<DrainSpec>,
    /// Whether to make the node eligible again when its drain is cancelled.
    pub mark_eligible: bool,
    /// Metadata to store with the drain.
    pub meta: BTreeMap<String, String>,
}

/// Settings of a drain.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DrainSpec {
    /// Time until the remaining allocations stop at once: 0 for no limit, negative to stop all of them immediately.
    pub deadline: Nanos,
    /// Whether system jobs stay.
    pub ignore_system_jobs: bool,
}

/// Response to a change of the drain of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeDrainResponse {
    /// Index at which the node was written.
    pub node_modify_index: u64,
    /// IDs of the new evaluations.
    #[json(rename = "EvalIDs")]
    pub eval_ids: Vec<String>,
    /// Index at which they were created.
    pub eval_create_index: u64,
    /// Index of the write.
    pub index: u64,
}

/// Result of a drain.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DrainMetadata {
    /// Start time.
    pub started_at: Time,
    /// Time of the last change.
    pub updated_at: Time,
    /// `draining`, `complete` or `canceled`.
    pub status: String,
    /// Accessor ID of the token that requested it.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
    /// Metadata.
    pub meta: BTreeMap<String, String>,
}

/// An event of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeEvent {
    /// The event as a sentence.
    pub message: String,
    /// Subsystem that reported it.
    pub subsystem: String,
    /// Details by name.
    pub details: BTreeMap<String, String>,
    /// Time of the event.
    pub timestamp: Time,
    /// Index of the event.
    pub create_index: u64,
}

/// A task driver on a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DriverInfo {
    /// Attributes.
    pub attributes: BTreeMap<String, String>,
    /// Whether it was detected.
    pub detected: bool,
    /// Whether it is healthy.
    pub healthy: bool,
    /// Reason for the health.
    pub health_description: String,
    /// Time of the last check.
    pub update_time: Time,
}

/// A volume of the host.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClientHostVolume {
    /// Its name.
    pub name: String,
    /// Its path.
    pub path: String,
    /// Whether it is read-only.
    pub read_only: bool,
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
}

/// A named network of the host.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClientHostNetwork {
    /// Its name.
    pub name: String,
    /// Address range.
    #[json(rename = "CIDR")]
    pub cidr: String,
    /// The interface.
    pub interface: String,
    /// Reserved ports.
    pub reserved_ports: String,
}

/// Request to change whether the scheduler may use a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeEligibilityRequest {
    /// The node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// `eligible` or `ineligible`.
    pub eligibility: String,
}

/// Result of changing a node's eligibility.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeEligibilityResponse {
    /// The index of the node.
    pub node_modify_index: u64,
    /// The evaluations that were created.
    #[json(rename = "EvalIDs")]
    pub eval_ids: Vec<String>,
    /// Index of these evaluations.
    pub eval_create_index: u64,
    /// The index of the write.
    pub index: u64,
}

/// Result of evaluating or purging a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeUpdateResponse {
    /// Always 0: heartbeats are part of the client's session.
    #[json(rename = "HeartbeatTTL")]
    pub heartbeat_ttl: Nanos,
    /// The evaluations that were created.
    #[json(rename = "EvalIDs")]
    pub eval_ids: Vec<String>,
    /// Index of these evaluations.
    pub eval_create_index: u64,
    /// The index of the node.
    pub node_modify_index: u64,
    /// Always 0.
    pub features: u64,
    /// The RPC address of the leader.
    #[json(rename = "LeaderRPCAddr")]
    pub leader_rpc_addr: String,
    /// Always 0.
    pub num_nodes: u64,
    /// Always empty.
    pub servers: Vec<String>,
    /// The index of the write.
    pub index: u64,
    /// Always 0.
    pub last_contact: i64,
    /// Always false.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Something that is wrong with the machine of a node.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct NodeCondition {
    /// Such as `disk_full`, `wrong_clock` or `proxy_down`.
    pub kind: String,
    /// What is wrong, as a sentence.
    pub text: String,
}

impl NodeCondition {
    pub(crate) fn of(condition: &orch_model::node::NodeCondition) -> Self {
        Self { kind: condition.kind.as_str().to_owned(), text: condition.text.clone() }
    }
}
