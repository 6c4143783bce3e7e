//! The client agent's configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_consul::ConsulClient;
use orch_model::job::CONTACT_TIMEOUT;
use orch_model::node::{DrainDeadline, HostNetwork, NodeReserved, PortRange};
use orch_model::{MebiBytes, Mhz};
use orch_tls::{ApiCertificate, JoinToken, OperatorCertificate};

pub use orch_vault::{TlsSettings as VaultTlsSettings, VaultSettings};

pub use orch_devices::{Config as DevicesConfig, ConfiguredModel, NvidiaConfig};

pub use orch_network::{FurtherAddresses, Ipv6Net, Subnet};

pub use orch_relay::AddressPolicy;

pub use crate::download_window::DownloadWindow;

/// Time that the agent waits beyond the longest kill timeout, for shutdown delays and the replies of drivers.
const STOP_MARGIN: Duration = Duration::from_secs(30);

/// Configuration of a client agent. It is complete: nothing in this crate reads settings from files or the environment.
#[derive(Debug, Clone)]
pub struct Config {
    /// Directory of the node's identity and local state.
    pub state_dir: PathBuf,
    /// Parent of the allocation directories.
    pub alloc_dir: PathBuf,
    /// Name of the node; defaults to the hostname if empty.
    pub name: String,
    /// Region of the servers.
    pub region: String,
    /// Datacenter of the node.
    pub datacenter: String,
    /// Node class; may be empty.
    pub node_class: String,
    /// Node pool.
    pub node_pool: String,
    /// Node metadata.
    pub meta: BTreeMap<String, String>,
    /// RPC addresses (`host:port`) for the first contact. Servers announce the others.
    pub servers: Vec<String>,
    /// Admits the client to a cluster.
    pub join_token: Option<JoinToken>,
    /// Takes the place of the certificate that the cluster issues.
    pub operator_certificate: Option<Arc<OperatorCertificate>>,
    /// Set if the certificate that the cluster issues also serves the API.
    pub api_certificate: Option<Arc<ApiCertificate>>,
    /// Advertised address (`ip:port`) of the agent's HTTP API.
    pub http_addr: String,
    /// Whether that address uses TLS.
    pub http_tls: bool,
    /// Version of the agent.
    pub version: String,
    /// Resources that allocations must not use.
    pub reserved: NodeReserved,
    /// Range of dynamic ports.
    pub dynamic_ports: PortRange,
    /// Host networks by name.
    pub host_networks: BTreeMap<String, HostNetwork>,
    /// Network interface of allocations. By default the interface of the default route, or else the loopback.
    pub network_interface: Option<String>,
    /// Whether allocations get the IPv6 address of that interface, if it has both kinds.
    pub prefers_ipv6: bool,
    /// IP address of allocations, overriding the interface's address.
    pub network_address: Option<IpAddr>,
    /// Overrides the detected speed of the interface, in Mbit/s.
    pub network_speed_mbits: Option<u32>,
    /// Overrides the detected CPU capacity.
    pub cpu_total_compute: Option<Mhz>,
    /// CPU cores that tasks can reserve; `None` allows all.
    pub reservable_cores: Option<BTreeSet<u16>>,
    /// CPU cores that tasks cannot reserve.
    pub reserved_cores: BTreeSet<u16>,
    /// Overrides the detected memory.
    pub memory_total: Option<MebiBytes>,
    /// Overrides the detected disk size.
    pub disk_total: Option<MebiBytes>,
    /// Overrides the detected free disk space.
    pub disk_free: Option<MebiBytes>,
    /// Maximum number of allocations; 0 is unlimited.
    pub max_allocs: u32,
    /// Whether the node registers as ineligible for scheduling.
    pub default_ineligible: bool,
    /// Parent cgroup of all tasks.
    pub cgroup_parent: String,
    /// Upper limit of every task's `kill_timeout`.
    pub max_kill_timeout: Duration,
    /// Time without an answered heartbeat after which the client counts as cut off from the servers; 10 seconds by
    /// default. No allocation is stopped before, however short its `stop_on_client_after` is.
    pub contact_timeout: Duration,
    /// Time between heartbeats; `None` for the pace of the servers.
    pub heartbeat_interval: Option<Duration>,
    /// Whether the history for charts is written to disk, so that it outlives the agent.
    pub saves_history: bool,
    /// How long to wait for a server after a reboot before starting services that another node may have taken over.
    pub offline_restart_delay: Duration,
    /// Variables of the agent's environment that tasks never inherit.
    pub env_denylist: BTreeSet<String>,
    /// Variables of the agent's environment that tasks in a sandbox inherit, besides harmless ones such as `PATH`. A `*` at
    /// the end matches any text.
    pub env_allowlist: BTreeSet<String>,
    /// The agent's environment. Tasks without isolation inherit it, and tasks in an image nothing of it.
    pub host_env: BTreeMap<String, String>,
    /// Users, by name or ID, that tasks must not run as; defaults to [`Config::USER_DENYLIST`].
    pub user_denylist: BTreeSet<String>,
    /// Drivers to which `user_denylist` applies; by default those whose isolation root would undo.
    pub user_checked_drivers: BTreeSet<String>,
    /// Devices that tasks can request.
    pub devices: DevicesConfig,
    /// Static host volumes by name.
    pub host_volumes: BTreeMap<String, HostVolume>,
    /// Parent directory of dynamic host volumes. The agent removes no volume outside of it.
    pub host_volumes_dir: PathBuf,
    /// How long the trash keeps deleted volumes and sticky disks; zero for no trash.
    pub trash_retention: Duration,
    /// Directory of the programs that are plugins for host volumes.
    pub host_volume_plugin_dir: PathBuf,
    /// Artifact downloads.
    pub artifacts: orch_fetch::Config,
    /// The hours in which artifacts and images are downloaded; `None` for all.
    pub download_window: Option<DownloadWindow>,
    /// The key that seals secrets on disk for starts without a server; `None` keeps them in memory only.
    pub offline_secrets_key_file: Option<PathBuf>,
    /// Template rendering.
    pub templates: TemplateConfig,
    /// The Vault clusters that tasks can use, by name.
    pub vaults: BTreeMap<String, VaultSettings>,
    /// The Consul agent at which services are registered, too.
    pub consul: Option<ConsulAgent>,
    /// The network that connects allocations which do not use the host's network.
    pub bridge: BridgeConfig,
    /// Networks with the mode `cni/NAME`.
    pub cni: CniConfig,
    /// The addresses that upstreams may lead to.
    pub upstream_addresses: AddressPolicy,
    pub mesh: MeshConfig,
    pub has_ingress: bool,
    /// The rule that this node's proxy gives routes without one.
    pub ingress_default_rule: Option<String>,
    /// Attributes about its proxy, from which servers make the URLs of jobs.
    pub ingress_attributes: BTreeMap<String, String>,
    /// Where to answer questions by DNS.
    pub dns_addresses: Vec<SocketAddr>,
    /// Disables `alloc exec` on this node.
    pub disable_remote_exec: bool,
    /// Interval of checking the disk usage of allocations; 1 minute by default.
    pub disk_watch_interval: Duration,
    /// Whether to fail allocations that exceed their `ephemeral_disk` in two consecutive checks. By default they only
    /// get an event.
    pub enforce_disk_limit: bool,
    /// Whether and how to drain the node when the agent leaves the cluster.
    pub drain_on_shutdown: Option<ShutdownDrain>,
    /// Garbage collection of allocation directories.
    pub gc: GcConfig,
    /// How long logs are kept after that.
    pub log_retention: LogRetention,
    /// Periodic measurements.
    pub telemetry: TelemetryConfig,
    /// Development mode: the local state is not synced to disk.
    pub dev: bool,
}

/// How other nodes reach the relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeshConfig {
    pub port: u16,
    /// The endpoint for other nodes, if that is not the node's address.
    pub advertise: Option<SocketAddr>,
    /// Whether the relay joins the links of nodes behind NAT.
    pub is_hub: bool,
}

impl Default for MeshConfig {
    fn default() -> Self {
        Self { port: 4650, advertise: None, is_hub: false }
    }
}

impl MeshConfig {
    /// Where other nodes connect for an address of this node. There is no such place for loopback.
    pub(crate) fn endpoint(self, own: IpAddr) -> Option<SocketAddr> {
        self.advertise.or_else(|| (!own.is_loopback()).then(|| SocketAddr::new(own, self.port)))
    }

    /// Where the relay listens for that endpoint. An advertised address may be a router's, or that of any interface.
    pub(crate) fn listener(self, endpoint: SocketAddr) -> SocketAddr {
        let ip = match endpoint.ip() {
            own if self.advertise.is_none() || own.is_loopback() => own,
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        SocketAddr::new(ip, self.port)
    }
}

/// A bridge between the host and allocations with networks of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgeConfig {
    /// Name of its interface; `orch` by default.
    pub name: String,
    /// Addresses of the allocations; 172.26.64.0/20 by default.
    pub subnet: Subnet,
    /// Their IPv6 addresses; by default they have none.
    pub subnet_ipv6: Option<Ipv6Net>,
    /// Whether machines with a route reach these addresses on all ports.
    pub is_routed: bool,
    /// Where else ports without a `host_network` are open.
    pub further_addresses: FurtherAddresses,
}

impl Default for BridgeConfig {
    fn default() -> Self {
        Self {
            name: "orch".to_owned(),
            subnet: Subnet::DEFAULT,
            subnet_ipv6: None,
            is_routed: false,
            further_addresses: FurtherAddresses::Loopback,
        }
    }
}

/// A Consul agent, with the auth methods at which workloads log in.
#[derive(Debug, Clone)]
pub struct ConsulAgent {
    pub client: ConsulClient,
    pub service_auth_method: String,
    pub task_auth_method: String,
}

/// The files of CNI networks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CniConfig {
    /// Directories of the plugins, with colons in between.
    pub path: String,
    pub config_dir: PathBuf,
}

impl Default for CniConfig {
    fn default() -> Self {
        Self { path: "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni".to_owned(), config_dir: "/opt/cni/config".into() }
    }
}

/// A static host volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostVolume {
    /// Absolute path of the directory.
    pub path: PathBuf,
    /// Whether tasks can only read it.
    pub read_only: bool,
}

/// The drain of the node when the agent leaves the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownDrain {
    /// Time for the allocations to move to other nodes. Then they stop at once.
    pub deadline: DrainDeadline,
    /// Whether to leave `system` and `sysbatch` allocations running.
    pub ignore_system_jobs: bool,
}

/// Template rendering.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateConfig {
    /// Default `wait` of templates: how long changes are collected before rendering again. By default there is no
    /// delay.
    pub wait: Option<orch_template::Wait>,
    /// Limits of the `wait` that jobs can set.
    pub wait_bounds: Option<orch_template::Wait>,
    /// Interval of reading secrets of Vault that have no lease; 5 minutes by default.
    pub vault_interval: Duration,
}

impl Default for TemplateConfig {
    fn default() -> Self {
        Self { wait: None, wait_bounds: None, vault_interval: Duration::from_secs(300) }
    }
}

impl TemplateConfig {
    /// Clamps a job's `wait` to the configured bounds.
    pub(crate) fn bounded(&self, wait: orch_template::Wait) -> orch_template::Wait {
        let Some(bounds) = self.wait_bounds else { return wait };
        let most = bounds.max.max(bounds.min);
        let min = wait.min.clamp(bounds.min, most);
        orch_template::Wait { min, max: wait.max.clamp(bounds.min, most).max(min) }
    }
}

/// Garbage collection of the directories of terminal allocations, logs included. The oldest are removed first.
#[derive(Debug, Clone, PartialEq)]
pub struct GcConfig {
    /// Number of allocation directories, running ones included, above which terminal allocations are collected; 50 by
    /// default.
    ///
    /// Allocations that ended less than a minute ago are kept. Running allocations are not limited.
    pub max_allocs: usize,
    /// Used disk space, in percent, above which allocations are collected; 80 by default.
    pub disk_usage_threshold: f64,
    /// Used inodes, in percent, above which allocations are collected; 70 by default.
    pub inode_usage_threshold: f64,
    /// Interval of garbage collection; 1 minute by default. New allocations trigger it as well, at most once per
    /// second.
    pub interval: Duration,
    /// Number of directories removed in parallel; 2 by default.
    pub parallel_destroys: usize,
}

impl Default for GcConfig {
    fn default() -> Self {
        Self {
            max_allocs: 50,
            disk_usage_threshold: 80.0,
            inode_usage_threshold: 70.0,
            interval: Duration::from_secs(60),
            parallel_destroys: 2,
        }
    }
}

/// The budget for logs of allocations whose directory was removed. The oldest go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// Time from the end of an allocation; 7 days by default.
    pub max_age: Duration,
    /// Disk space of all kept logs; 512 MiB by default.
    pub max_bytes: u64,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self { max_age: Duration::from_secs(7 * 24 * 3600), max_bytes: 512 << 20 }
    }
}

/// Periodic measurements, published as metrics. Counters of events are always on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TelemetryConfig {
    /// Interval of measurements; 1 second by default.
    pub interval: Duration,
    /// Whether to measure the machine: CPU, memory, disks, uptime. Off by default.
    pub node: bool,
    /// Whether to measure each running task: CPU, memory, I/O. Off by default.
    pub allocations: bool,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self { interval: Duration::from_secs(1), node: false, allocations: false }
    }
}

impl Config {
    /// Default of [`Config::env_denylist`]: variables that hold credentials.
    pub const ENV_DENYLIST: [&'static str; 19] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_METADATA_URL",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AZURE_CLIENT_SECRET",
        "BAO_TOKEN",
        "CONSUL_HTTP_TOKEN",
        "CONSUL_HTTP_TOKEN_FILE",
        "CONSUL_LICENSE",
        "CONSUL_TOKEN",
        "GOOGLE_APPLICATION_CREDENTIALS",
        "GOOGLE_CREDENTIALS",
        "GOOGLE_OAUTH_ACCESS_TOKEN",
        "NOMAD_CLIENT_INTRO_TOKEN",
        "NOMAD_LICENSE",
        "NOMAD_TOKEN",
        "ORCH_TOKEN",
        "VAULT_LICENSE",
        "VAULT_TOKEN",
    ];

    /// Default of [`Config::user_denylist`].
    pub const USER_DENYLIST: [&'static str; 2] = ["root", "Administrator"];

    /// Default of [`Config::user_checked_drivers`].
    fn default_user_checked_drivers() -> BTreeSet<String> {
        let checked = orch_model::driver::BUILT_IN.iter().filter(|driver| driver.isolation.depends_on_user());
        checked.map(|driver| driver.name.to_owned()).collect()
    }

    /// The configured servers, followed by `announced` ones that are not among them.
    pub(crate) fn all_servers(&self, announced: &[String]) -> Vec<String> {
        let others = announced.iter().filter(|server| !self.servers.contains(server));
        self.servers.iter().chain(others).cloned().collect()
    }

    /// The longest time that the agent waits for its allocations to stop.
    pub(crate) fn stop_timeout(&self) -> Duration {
        self.max_kill_timeout + STOP_MARGIN
    }

    /// The longest time that the agent waits for a drain when it leaves the cluster; `None` without limit.
    pub fn drain_timeout(&self) -> Option<Duration> {
        let moving = match self.drain_on_shutdown.map(|drain| drain.deadline) {
            Some(DrainDeadline::After(deadline)) => deadline.to_std(),
            Some(DrainDeadline::Immediate) | None => Duration::ZERO,
            Some(DrainDeadline::Never) => return None,
        };
        Some(moving.saturating_add(self.stop_timeout()))
    }

    /// The default configuration with these directories.
    pub fn new(state_dir: PathBuf, alloc_dir: PathBuf) -> Self {
        let artifacts = orch_fetch::Config::new("/proc/self/exe", alloc_dir.join(".artifacts"));
        let host_volumes_dir = alloc_dir.with_file_name("host_volumes");
        Self {
            state_dir,
            alloc_dir,
            name: String::new(),
            region: "global".to_owned(),
            datacenter: "dc1".to_owned(),
            node_class: String::new(),
            node_pool: "default".to_owned(),
            meta: BTreeMap::new(),
            servers: Vec::new(),
            join_token: None,
            operator_certificate: None,
            api_certificate: None,
            http_addr: String::new(),
            http_tls: false,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            reserved: NodeReserved::default(),
            dynamic_ports: PortRange::default(),
            host_networks: BTreeMap::new(),
            network_interface: None,
            prefers_ipv6: false,
            network_address: None,
            network_speed_mbits: None,
            cpu_total_compute: None,
            reservable_cores: None,
            reserved_cores: BTreeSet::new(),
            memory_total: None,
            disk_total: None,
            disk_free: None,
            max_allocs: 0,
            default_ineligible: false,
            cgroup_parent: "orch.slice".to_owned(),
            max_kill_timeout: orch_model::node::DEFAULT_MAX_KILL_TIMEOUT.to_std(),
            contact_timeout: CONTACT_TIMEOUT.to_std(),
            heartbeat_interval: None,
            saves_history: true,
            offline_restart_delay: Duration::from_secs(30),
            env_denylist: Self::ENV_DENYLIST.iter().map(|name| (*name).to_owned()).collect(),
            env_allowlist: BTreeSet::new(),
            host_env: BTreeMap::new(),
            user_denylist: Self::USER_DENYLIST.iter().map(|name| (*name).to_owned()).collect(),
            user_checked_drivers: Self::default_user_checked_drivers(),
            devices: DevicesConfig::default(),
            host_volumes: BTreeMap::new(),
            host_volume_plugin_dir: host_volumes_dir.with_file_name("host_volume_plugins"),
            host_volumes_dir,
            trash_retention: Duration::from_hours(24),
            artifacts,
            download_window: None,
            offline_secrets_key_file: None,
            templates: TemplateConfig::default(),
            vaults: BTreeMap::new(),
            consul: None,
            bridge: BridgeConfig::default(),
            cni: CniConfig::default(),
            upstream_addresses: AddressPolicy::default(),
            mesh: MeshConfig::default(),
            has_ingress: false,
            ingress_default_rule: None,
            ingress_attributes: BTreeMap::new(),
            dns_addresses: Vec::new(),
            disable_remote_exec: false,
            disk_watch_interval: Duration::from_secs(60),
            enforce_disk_limit: false,
            drain_on_shutdown: None,
            gc: GcConfig::default(),
            log_retention: LogRetention::default(),
            telemetry: TelemetryConfig::default(),
            dev: false,
        }
    }
}
