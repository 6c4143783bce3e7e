//! Configuration of a server, validated by `orch-config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_http::AccessMode;
use orch_state::{RULES_WITH_OWNER, State};

use orch_kms::KmsSettings;
use orch_model::Nanos;
use orch_model::ids::Secret;
pub use orch_model::operator::AutopilotConfig;
use orch_model::operator::SchedulerConfig;
use orch_prometheus::Prometheus;
use orch_thread_safe::ThreadSafe;
use orch_tls::{ApiCertificate, JoinToken, OperatorCertificate};

pub use crate::pool_target::PoolTarget;

#[derive(Debug, Clone, ThreadSafe)]
pub struct Config {
    /// Name of the server; by default the host name.
    pub name: String,
    pub region: String,
    pub datacenter: String,
    /// Version of this build, as other servers and the API show it.
    pub version: String,
    /// Directory of the server's own files.
    pub data_dir: PathBuf,
    /// Address that the RPC port listens on.
    pub rpc_bind: SocketAddr,
    /// `host:port` at which others reach the RPC port. Port 0 stands for the port that it is bound to.
    pub rpc_advertise: String,
    /// `host:port` at which others reach the HTTP API.
    pub http_advertise: String,
    /// Number of new servers that form a cluster together. With 0, this server only joins existing clusters.
    pub bootstrap_expect: u32,
    /// RPC addresses of servers to form a cluster with, or to join.
    pub retry_join: Vec<String>,
    /// Pause between attempts to form or join a cluster.
    pub retry_interval: Duration,
    /// The secret that servers share before they have certificates. `None` means trust on first use.
    pub secret: Option<Secret<Vec<u8>>>,
    /// Admits this server to an existing cluster.
    pub join_token: Option<JoinToken>,
    /// Takes the place of the certificate that the cluster issues.
    pub operator_certificate: Option<Arc<OperatorCertificate>>,
    /// Set if the certificate that the cluster issues also serves the API.
    pub api_certificate: Option<Arc<ApiCertificate>>,
    pub raft: RaftOptions,
    /// Evaluations that are scheduled in parallel.
    pub num_schedulers: usize,
    pub gc: GcConfig,
    pub detection: DetectionConfig,
    pub rpc_limits: RpcLimits,
    /// What `acl.enabled` asks for; private if it is not set. See [`Config::access_mode`].
    pub access: AccessMode,
    /// The file in which this server keeps the owner's token of a private cluster.
    pub owner_token_file: PathBuf,
    /// Whether new clients need a join token although the cluster is open.
    pub requires_introduction: bool,
    pub mesh: MeshConfig,
    pub autopilot: AutopilotConfig,
    pub keyring: KeyringConfig,
    /// The ACME CA, which issues certificates for services.
    pub acme: Option<orch_acme::Settings>,
    /// Node pools whose nodes get the certificates for services; all if it is empty.
    pub ingress_pools: Vec<String>,
    /// The schedule of backups; `None` saves none.
    pub backup: Option<BackupConfig>,
    pub autoscaler: AutoscalerConfig,
    pub gitops: GitOpsConfig,
    /// Set if this region replicates the records of an authoritative one.
    pub replication: Option<ReplicationConfig>,
    /// The scheduler settings with which a new cluster begins.
    pub initial_scheduler: Option<SchedulerConfig>,
}

pub use orch_fetch::repository::Proxy as GitProxy;

/// What the servers need to follow sources.
#[derive(Debug, Clone, Default)]
pub struct GitOpsConfig {
    /// Under access control, a source of a tenant must have a URL below one of these.
    pub allowed_urls: Vec<String>,
    pub proxy: Option<GitProxy>,
    /// The program of the children that fetch and render.
    pub exe: PathBuf,
    /// The same as for the jobs in requests.
    pub admission: orch_admission::Settings,
    pub audit: Option<Arc<orch_http::AuditTrail>>,
}

/// Settings of the mesh. Where one is `None`, the cluster keeps what it has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MeshConfig {
    pub range: Option<orch_model::mesh::Ipv4Net>,
    pub opens_sidecar_ports: Option<bool>,
    /// `None` for the default range.
    pub node_ports: Option<orch_model::node::PortRange>,
}

#[derive(Debug, Clone)]
pub struct ReplicationConfig {
    /// The authoritative region.
    pub region: String,
    /// A management token of that region.
    pub token: Secret<String>,
}

/// Settings of the built-in autoscaler.
#[derive(Debug, Clone, Default)]
pub struct AutoscalerConfig {
    /// Whether policies are left to a separate autoscaler.
    pub is_off: bool,
    /// The most allocations of a job; 0 for no limit.
    pub job_limit: i64,
    /// The sources of external queries, by name.
    pub sources: BTreeMap<String, Arc<Prometheus>>,
    /// The node pools that are scaled, by name.
    pub pools: BTreeMap<String, PoolPolicy>,
}

/// How a node pool is scaled.
#[derive(Debug, Clone)]
pub struct PoolPolicy {
    pub limits: PoolLimits,
    pub target: Arc<PoolTarget>,
    /// How long the target may take to answer.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolLimits {
    pub min: u32,
    pub max: u32,
    /// How long a node must be spare before it is drained.
    pub idle_after: Nanos,
    /// How long nodes may take to join or leave before the request is repeated.
    pub join_timeout: Nanos,
    /// How long a drain may take before it is cancelled.
    pub drain_timeout: Nanos,
}

impl Config {
    /// Whose requests the cluster serves. No configuration undoes `operator secure`.
    pub fn access_mode(&self, state: &State) -> AccessMode {
        // A server of 0.4.0 lets everyone in, and knows no owner.
        let has_old_servers = state.meta().cluster_id.is_some() && state.rules() < RULES_WITH_OWNER;
        match self.access {
            _ if state.is_closed() => AccessMode::Secured,
            AccessMode::Private if has_old_servers => AccessMode::Open,
            configured => configured,
        }
    }

    /// Whether the servers share a secret.
    pub const fn has_secret(&self) -> bool {
        self.secret.is_some()
    }

    /// Whether all agents have certificates of an external CA.
    pub fn uses_external_ca(&self) -> bool {
        self.operator_certificate.as_ref().is_some_and(|certificate| !certificate.accepts_cluster_certificates())
    }
}

/// Settings for the encryption of root keys.
#[derive(Debug, Clone)]
pub struct KeyringConfig {
    /// Whether root keys are encrypted with a key-encryption key, which lies in a file of each server.
    pub uses_files: bool,
    pub services: Vec<KmsConfig>,
    /// Age at which the active root key is replaced.
    pub rotation_age: Duration,
    /// How long a replaced root key is kept that encrypts nothing.
    pub keep_unused: Duration,
}

impl Default for KeyringConfig {
    fn default() -> Self {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        Self { uses_files: true, services: Vec::new(), rotation_age: hours(720), keep_unused: hours(1) }
    }
}

/// A key of a key management service.
#[derive(Debug, Clone)]
pub struct KmsConfig {
    pub settings: KmsSettings,
    /// Whether it encrypts root keys. Otherwise it only decrypts those that it has encrypted before.
    pub is_active: bool,
}

#[derive(Debug, Clone)]
pub struct RaftOptions {
    /// Factor on heartbeat interval and election timeout; 1 suits a local network.
    pub multiplier: u64,
    /// Log entries between two snapshots.
    pub snapshot_threshold: u64,
    /// Bytes of log after which a snapshot is written sooner.
    pub snapshot_bytes: u64,
    /// Age of the newest snapshot after which any further entry leads to another.
    pub snapshot_age: Duration,
    /// Bytes of log kept behind a snapshot, so that slow followers need no snapshot.
    pub trailing_bytes: u64,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            multiplier: 1,
            snapshot_threshold: 8192,
            snapshot_bytes: 32 << 20,
            snapshot_age: Duration::from_secs(24 * 60 * 60),
            trailing_bytes: 64 << 20,
        }
    }
}

/// Limits on connections to the RPC port.
#[derive(Debug, Clone)]
pub struct RpcLimits {
    /// Open connections per client address; further ones are closed. 0 means no limit.
    pub conns_per_client: usize,
    /// Whether the limit also applies to loopback addresses.
    pub for_loopback: bool,
    /// Time until the HTTP/2 preface or the first heartbeat must have arrived. 0 means no limit.
    pub handshake_timeout: Duration,
}

impl Default for RpcLimits {
    fn default() -> Self {
        Self { conns_per_client: 100, for_loopback: false, handshake_timeout: Duration::from_secs(5) }
    }
}

/// Garbage collection: how long ended objects are kept.
#[derive(Debug, Clone)]
pub struct GcConfig {
    /// Interval between passes.
    pub interval: Duration,
    /// For evaluations and allocations, except those of batch jobs.
    pub evals: Duration,
    /// For evaluations and allocations of batch jobs.
    pub batch_evals: Duration,
    pub deployments: Duration,
    pub jobs: Duration,
    pub nodes: Duration,
    /// For expired ACL tokens.
    pub acl_tokens: Duration,
}

impl Default for GcConfig {
    fn default() -> Self {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        Self {
            interval: Duration::from_secs(300),
            evals: hours(1),
            batch_evals: hours(24),
            deployments: hours(1),
            jobs: hours(4),
            nodes: hours(24),
            acl_tokens: hours(1),
        }
    }
}

/// Timeouts of the failure detector.
#[derive(Debug, Clone)]
pub struct DetectionConfig {
    /// Time without a heartbeat after which a node is down.
    pub silence: Duration,
    /// Time without a heartbeat after which a node is down, if its agent has announced a restart.
    pub restart: Duration,
    /// Extra time for a node to reconnect after its server or the leader failed.
    pub takeover: Duration,
    /// The longest time that the brake keeps a node `disconnected` before it is down.
    pub braked: Duration,
    /// Time after which the storage is asked to take a CSI volume from a node that is down.
    pub force_detach: Duration,
}

impl DetectionConfig {
    /// Interval of client heartbeats: a third of the allowed silence, but at most 3 s.
    pub fn beat_interval(&self) -> Duration {
        (self.silence / 3).clamp(Duration::from_millis(100), Duration::from_secs(3))
    }
}

impl Default for DetectionConfig {
    fn default() -> Self {
        Self {
            silence: Duration::from_secs(10),
            restart: Duration::from_secs(30),
            takeover: Duration::from_secs(3),
            braked: Duration::from_secs(300),
            force_detach: Duration::from_secs(30),
        }
    }
}

/// The backups that the leader saves.
#[derive(Debug, Clone)]
pub struct BackupConfig {
    pub interval: Duration,
    /// Number of backups that are kept; at least 1.
    pub retain: usize,
    pub destination: BackupDestination,
}

#[derive(Debug, Clone)]
pub enum BackupDestination {
    Directory(PathBuf),
    S3(Box<S3Settings>),
}

/// A folder in a bucket of S3 or a compatible service.
#[derive(Debug, Clone)]
pub struct S3Settings {
    pub bucket: String,
    /// Without leading and trailing slashes; may be empty.
    pub prefix: String,
    pub region: String,
    /// `None` for Amazon.
    pub endpoint: Option<String>,
    /// `None` trusts the CAs of the system.
    pub ca_file: Option<PathBuf>,
    /// Whether uploads have a checksum header. Object Lock requires one, and some compatible services refuse it.
    pub sends_checksum: bool,
    pub access_key_id: String,
    pub secret_access_key: Secret<String>,
    pub session_token: Option<Secret<String>>,
}
