//! The agent's local state: what it needs to recover its tasks after a restart.
//!
//! A write is in the journal file when the call returns, so it survives a crash of the agent. The file is synced to
//! disk in the background ([`LocalState::keep_synced`]): a power failure, which could lose the last writes, ends the
//! tasks as well.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_consul::Token;
use orch_driver::TaskHandle;
use orch_failure::ErrorChain;
use orch_model::allocation::{AllocServices, TaskState};
use orch_model::mesh::Ipv4Net;
use orch_model::{AllocId, Allocation, DeploymentId, HostVolumeId, Job, StateIndex, Timestamp, document};
use orch_network::{Attachment, cni};
use orch_relay::{Destination, ExposedPaths, MemberSpec};
use orch_wal::{Journal, JournalOptions, RealDisk};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use self::shared_jobs::{Assignment, SharedJobs};
use crate::config::Config;
use crate::error::Error;

mod clock;
mod shared_jobs;

/// Format version of the records. A newer one refuses to open. Version 2 added the records of `shared_jobs`.
pub const FORMAT: u32 = 2;
/// How long writes are collected before the journal is synced.
const SYNC_DELAY: Duration = Duration::from_millis(200);
const META_KEY: &[u8] = b"meta";
const NODE_METADATA_KEY: &[u8] = b"node/metadata";

/// The agent's relation to its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredMeta {
    /// Format version of all records.
    pub(crate) format: u32,
    /// The cluster that the node belongs to; empty before the first contact.
    pub(crate) cluster_id: String,
    /// Highest state index whose changes of allocations were applied.
    pub(crate) seen_index: StateIndex,
    /// Number of starts of the agent.
    pub(crate) boots: u64,
    /// The machine's boot ID when the agent last ran. A different one means that the machine was rebooted.
    pub(crate) boot_id: String,
    /// When a server last answered, by the machine's clock.
    pub(crate) last_contact: Timestamp,
    pub(crate) clock: crate::clock::StoredClock,
    /// The hardware with which the node last had a session.
    pub(crate) hardware: String,
    /// Whether requests need a token, as the servers last said.
    pub(crate) requires_tokens: bool,
    /// Whether the only token is the owner's.
    pub(crate) is_private: bool,
    /// RPC addresses of the servers, as last announced by one of them.
    pub(crate) servers: Vec<String>,
}

/// An allocation with its job, as last received from the servers. On disk, `J` may be the key of the job's record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredAlloc<J = Arc<Job>> {
    pub(crate) alloc: Allocation<J>,
    /// Whether garbage collection has removed its directory and task records.
    #[serde(default)]
    pub(crate) collected: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stand_in: Option<StandIn>,
    /// Whether the servers have forgotten it, and the node keeps its sticky disk for a successor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) removed: bool,
}

/// The role of an outdated allocation that runs on in place of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StandIn {
    pub(crate) successor: AllocId,
    /// Whether the successor has failed. Otherwise it is downloading.
    pub(crate) is_fallback: bool,
}

/// A task of an allocation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredTask {
    /// Number of the run that `handle` belongs to, from 0; restarts increase it.
    pub(crate) run: u32,
    /// The driver's handle, by which it recovers a running task.
    pub(crate) handle: Option<TaskHandle>,
    pub(crate) state: TaskState,
    /// Whether the task was stopped because the client had lost its servers. Its allocation then counts as lost.
    pub(crate) stopped_offline: bool,
    /// Whether the end of the machine has interrupted the run of `handle`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_interrupted: bool,
}

/// Progress of an allocation's health check for a deployment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredHealth {
    pub(crate) deployment: DeploymentId,
    /// Start of the check; `healthy_deadline` counts from here.
    pub(crate) since: Timestamp,
    /// The result, once there is one.
    pub(crate) healthy: Option<bool>,
}

/// A dynamic host volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredVolume {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) path: PathBuf,
    /// Whether the agent created the directory, and so removes it with the volume.
    pub(crate) made: bool,
    /// The volume's size; 0 if that is not limited.
    pub(crate) bytes: u64,
    /// The order that the volume's plugin got. Older agents had only `mkdir`, and stored none.
    pub(crate) order: Option<orch_volumes::plugins::VolumeOrder>,
    /// Whether an import has begun and not ended, so that it may have only a part of its files.
    pub(crate) is_partial: bool,
    /// Whether it was created for an import, and none has succeeded yet.
    pub(crate) awaits_import: bool,
    /// ID of the move that has brought it here; 0 if it was created here.
    pub(crate) move_id: StateIndex,
    /// The servers' last request, for a report or a restore from the trash. Older agents stored none.
    pub(crate) definition: Option<orch_api::volume::HostVolumeRequest>,
}

/// The connection of an allocation's own network.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredNetwork {
    /// The namespace of its job.
    pub(crate) owner: String,
    pub(crate) bridge: Option<Attachment>,
    pub(crate) cni: Option<cni::Membership>,
    /// The address at which its tasks reach our DNS server.
    pub(crate) name_server: Option<IpAddr>,
    pub(crate) upstreams: Vec<(SocketAddr, Destination)>,
    /// Set if it is in the mesh.
    pub(crate) member: Option<Arc<MemberSpec>>,
    /// The endpoints of its sidecars, which follow their `host_network`.
    pub(crate) mesh_endpoints: BTreeSet<SocketAddr>,
    /// The ports inside at which the relay serves exposed paths.
    pub(crate) exposed: BTreeMap<u16, ExposedPaths>,
    /// Whether tasks can use it. Otherwise it is only known to be removed.
    pub(crate) is_complete: bool,
}

impl StoredNetwork {
    pub(crate) fn mesh_address(&self) -> Option<Ipv4Net> {
        self.member.as_ref()?.address
    }

    /// The allocation's addresses: that in the mesh first, IPv6 last.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let of_mesh = self.mesh_address().map(|own| own.addr().into());
        let of_bridge = self.bridge.iter().flat_map(Attachment::addresses);
        let mut addresses: Vec<_> =
            of_mesh.into_iter().chain(of_bridge).chain(self.cni.iter().flat_map(cni::Membership::addresses)).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses
    }
}

/// The Consul tokens of an allocation, by task or service; `None` for a holder without an identity.
pub(crate) type StoredConsulTokens = BTreeMap<String, Option<Token>>;

/// Metadata of the node that was set through the API; `None` removes a key of the configuration.
pub(crate) type DynamicMetadata = BTreeMap<String, Option<String>>;

/// Contents of the local state when the agent starts.
#[derive(Debug, Default)]
pub(crate) struct StoredState {
    pub(crate) meta: StoredMeta,
    pub(crate) allocs: BTreeMap<AllocId, StoredAlloc>,
    pub(crate) tasks: BTreeMap<(AllocId, String), StoredTask>,
    pub(crate) volumes: BTreeMap<HostVolumeId, StoredVolume>,
    pub(crate) networks: BTreeMap<AllocId, StoredNetwork>,
    pub(crate) consul_tokens: BTreeMap<AllocId, StoredConsulTokens>,
    pub(crate) node_metadata: DynamicMetadata,
}

/// The journal with the agent's records; cheap to clone.
///
/// Failed writes are logged, not returned: tasks go on, and a restarted agent can still find them through their
/// drivers.
#[derive(Debug, Clone)]
pub(crate) struct LocalState {
    journal: Arc<Journal>,
    jobs: Arc<Mutex<SharedJobs>>,
    written: Arc<Notify>,
    sync: bool,
}

impl LocalState {
    /// Opens the journal in the state directory. Damaged records are logged and skipped.
    pub(crate) fn open(config: &Config) -> Result<(Self, StoredState), Error> {
        let state_error = |source| Error::State { path: config.state_dir.clone(), source };
        let open =
            if orch_host::files::is_scratch(&config.state_dir) { RealDisk::open_scratch } else { RealDisk::open };
        let disk = open(&config.state_dir).map_err(state_error)?;
        let (journal, damage) = Journal::open(Arc::new(disk), JournalOptions::new("state")).map_err(state_error)?;
        for spot in damage {
            warn!(file = %spot.file.display(), offset = spot.offset, detail = spot.detail, "local state is damaged");
        }
        let (stored, jobs) = read_all(&journal);
        if stored.meta.format > FORMAT {
            let path = config.state_dir.clone();
            let found = stored.meta.format;
            return Err(Error::NewerState { path, found, known: FORMAT });
        }
        let unused = journal.keys().into_iter().filter(|key| jobs.is_unused(key)).collect::<Vec<_>>();
        let journal = Arc::new(journal);
        let jobs = Arc::new(Mutex::new(jobs));
        let state = Self { journal, jobs, written: Arc::default(), sync: !config.dev };
        unused.iter().for_each(|key| state.delete(key));
        Ok((state, stored))
    }

    pub(crate) fn put_meta(&self, meta: &StoredMeta) {
        self.put(META_KEY, &StoredMeta { format: FORMAT, ..meta.clone() });
    }

    pub(crate) fn put_node_metadata(&self, metadata: &DynamicMetadata) {
        self.put(NODE_METADATA_KEY, metadata);
    }

    pub(crate) fn put_alloc(&self, stored: &StoredAlloc) {
        let id = stored.alloc.id;
        let mut jobs = self.jobs.lock();
        // The job's record is written before the allocation's, and the old one deleted after it, in case of a crash.
        let Assignment { key, is_new, released } = jobs.assign(id, &stored.alloc.job);
        match key {
            Some(key) => {
                if is_new {
                    self.put(key.as_bytes(), &stored.alloc.job);
                }
                self.put(
                    &alloc_key(id),
                    &StoredAlloc {
                        alloc: stored.alloc.clone().with_job(key),
                        collected: stored.collected,
                        stand_in: stored.stand_in,
                        removed: stored.removed,
                    },
                );
            }
            None => self.put(&alloc_key(id), stored),
        }
        released.iter().for_each(|key| self.delete(key.as_bytes()));
    }

    pub(crate) fn put_task(&self, alloc_id: AllocId, task: &str, stored: &StoredTask) {
        self.put(&task_key(alloc_id, task), stored);
    }

    pub(crate) fn put_health(&self, alloc_id: AllocId, stored: &StoredHealth) {
        self.put(&health_key(alloc_id), stored);
    }

    /// The health check of an allocation. An unreadable record counts as none, which starts the check over.
    pub(crate) fn health(&self, alloc_id: AllocId) -> Option<StoredHealth> {
        let bytes = self.journal.get(&health_key(alloc_id)).ok()??;
        document::decode(&bytes).ok()
    }

    /// Stores the status of an allocation's services, as it was reported.
    pub(crate) fn put_services(&self, alloc_id: AllocId, reported: &AllocServices) {
        self.put(&services_key(alloc_id), reported);
    }

    /// The last reported status of an allocation's services. An unreadable record counts as none: all are checked anew.
    pub(crate) fn services(&self, alloc_id: AllocId) -> Option<AllocServices> {
        let bytes = self.journal.get(&services_key(alloc_id)).ok()??;
        document::decode(&bytes).ok()
    }

    /// Stores which artifacts of a task were downloaded, by their position in the job.
    pub(crate) fn put_fetched(&self, alloc_id: AllocId, task: &str, artifacts: &BTreeSet<u32>) {
        self.put(&fetched_key(alloc_id, task), artifacts);
    }

    /// The downloaded artifacts of a task. An unreadable record counts as none, and they are downloaded again.
    pub(crate) fn fetched(&self, alloc_id: AllocId, task: &str) -> BTreeSet<u32> {
        let bytes = self.journal.get(&fetched_key(alloc_id, task)).ok().flatten();
        bytes.and_then(|bytes| document::decode(&bytes).ok()).unwrap_or_default()
    }

    /// Returns once the record is on the disk: without it, the volume's data would be out of reach. Blocks.
    pub(crate) fn put_volume(&self, id: HostVolumeId, stored: &StoredVolume) -> Result<(), String> {
        let bytes = document::encode(stored).map_err(|error| error.to_string())?;
        let written = self.journal.put(&volume_key(id), &bytes);
        let synced = written.and_then(|()| if self.sync { self.journal.sync() } else { Ok(()) });
        synced.map_err(|error| ErrorChain(&error).to_string())
    }

    pub(crate) fn delete_volume(&self, id: HostVolumeId) {
        self.delete(&volume_key(id));
    }

    pub(crate) fn put_network(&self, alloc_id: AllocId, stored: &StoredNetwork) {
        self.put(&network_key(alloc_id), stored);
    }

    pub(crate) fn delete_network(&self, alloc_id: AllocId) {
        self.delete(&network_key(alloc_id));
    }

    pub(crate) fn put_consul_tokens(&self, alloc_id: AllocId, stored: &StoredConsulTokens) {
        self.put(&consul_key(alloc_id), stored);
    }

    pub(crate) fn delete_consul_tokens(&self, alloc_id: AllocId) {
        self.delete(&consul_key(alloc_id));
    }

    /// Deletes the records of an allocation's tasks, services and health check.
    pub(crate) fn delete_tasks(&self, alloc_id: AllocId, tasks: impl IntoIterator<Item = String>) {
        for task in tasks {
            self.delete(&task_key(alloc_id, &task));
            self.delete(&fetched_key(alloc_id, &task));
        }
        self.delete(&health_key(alloc_id));
        self.delete(&services_key(alloc_id));
    }

    pub(crate) fn delete_alloc(&self, alloc_id: AllocId) {
        let mut jobs = self.jobs.lock();
        self.delete(&alloc_key(alloc_id));
        jobs.release(alloc_id).iter().for_each(|key| self.delete(key.as_bytes()));
    }

    /// Syncs the journal to disk shortly after each write, until `shutdown`, and a last time then.
    pub(crate) async fn keep_synced(self, shutdown: CancellationToken) {
        loop {
            tokio::select! {
                () = self.written.notified() => {}
                () = shutdown.cancelled() => break,
            }
            tokio::select! {
                () = tokio::time::sleep(SYNC_DELAY) => {}
                () = shutdown.cancelled() => break,
            }
            self.sync().await;
        }
        self.sync().await;
    }

    async fn sync(&self) {
        if !self.sync {
            return;
        }
        let journal = Arc::clone(&self.journal);
        match tokio::task::spawn_blocking(move || journal.sync()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => error!(error = ErrorChain(&error).to_string(), "cannot sync the local state to disk"),
            Err(error) => error!(%error, "sync of the local state panicked"),
        }
    }

    fn put<T: Serialize>(&self, key: &[u8], value: &T) {
        let written = document::encode(value)
            .map_err(|error| ErrorChain(&error).to_string())
            .and_then(|bytes| self.journal.put(key, &bytes).map_err(|error| ErrorChain(&error).to_string()));
        if let Err(error) = written {
            error!(key = %String::from_utf8_lossy(key), error, "cannot write to the local state");
        }
        self.written.notify_one();
    }

    fn delete(&self, key: &[u8]) {
        if let Err(error) = self.journal.delete(key) {
            error!(key = %String::from_utf8_lossy(key), error = ErrorChain(&error).to_string(), "cannot write to the local state");
        }
        self.written.notify_one();
    }
}

fn alloc_key(alloc_id: AllocId) -> Vec<u8> {
    format!("alloc/{alloc_id}").into_bytes()
}

fn fetched_key(alloc_id: AllocId, task: &str) -> Vec<u8> {
    format!("fetched/{alloc_id}/{task}").into_bytes()
}

fn volume_key(id: HostVolumeId) -> Vec<u8> {
    format!("volume/{id}").into_bytes()
}

fn health_key(alloc_id: AllocId) -> Vec<u8> {
    format!("health/{alloc_id}").into_bytes()
}

fn services_key(alloc_id: AllocId) -> Vec<u8> {
    format!("services/{alloc_id}").into_bytes()
}

fn network_key(alloc_id: AllocId) -> Vec<u8> {
    format!("network/{alloc_id}").into_bytes()
}

fn consul_key(alloc_id: AllocId) -> Vec<u8> {
    format!("consul/{alloc_id}").into_bytes()
}

fn task_key(alloc_id: AllocId, task: &str) -> Vec<u8> {
    format!("task/{alloc_id}/{task}").into_bytes()
}

/// A parsed record key.
enum RecordKey {
    Meta,
    NodeMetadata,
    Alloc(AllocId),
    Job,
    Task(AllocId, String),
    Health,
    Services,
    Fetched,
    Volume(HostVolumeId),
    Network(AllocId),
    ConsulTokens(AllocId),
}

impl RecordKey {
    fn parse(key: &[u8]) -> Option<Self> {
        let key = std::str::from_utf8(key).ok()?;
        if key.as_bytes() == META_KEY {
            return Some(Self::Meta);
        }
        match key.split_once('/')? {
            _ if key.as_bytes() == NODE_METADATA_KEY => Some(Self::NodeMetadata),
            ("alloc", id) => id.parse().ok().map(Self::Alloc),
            (shared_jobs::KEY_PREFIX, _) => Some(Self::Job),
            ("health", id) => id.parse::<AllocId>().ok().map(|_| Self::Health),
            ("services", id) => id.parse::<AllocId>().ok().map(|_| Self::Services),
            ("volume", id) => id.parse().ok().map(Self::Volume),
            ("network", id) => id.parse().ok().map(Self::Network),
            ("consul", id) => id.parse().ok().map(Self::ConsulTokens),
            ("fetched", rest) => rest.split_once('/')?.0.parse::<AllocId>().ok().map(|_| Self::Fetched),
            ("task", rest) => {
                let (id, task) = rest.split_once('/')?;
                Some(Self::Task(id.parse().ok()?, task.to_owned()))
            }
            _ => None,
        }
    }
}

fn read_all(journal: &Journal) -> (StoredState, SharedJobs) {
    let mut stored = StoredState::default();
    let mut jobs = SharedJobs::default();
    for (key, value) in journal.iter() {
        let read = value
            .map_err(|error| ErrorChain(&error).to_string())
            .and_then(|value| read_record(&mut stored, &mut jobs, journal, &key, &value));
        if let Err(error) = read {
            warn!(key = %String::from_utf8_lossy(&key), error, "skipping an unreadable record of the local state");
        }
    }
    (stored, jobs)
}

fn read_record(
    stored: &mut StoredState,
    jobs: &mut SharedJobs,
    journal: &Journal,
    key: &[u8],
    value: &[u8],
) -> Result<(), String> {
    let undecodable = |error: document::Error| ErrorChain(&error).to_string();
    match RecordKey::parse(key).ok_or("unknown key")? {
        RecordKey::Meta => stored.meta = document::decode(value).map_err(undecodable)?,
        RecordKey::NodeMetadata => stored.node_metadata = document::decode(value).map_err(undecodable)?,
        RecordKey::Alloc(id) => {
            let alloc = match document::decode::<StoredAlloc<String>>(value) {
                Ok(StoredAlloc { alloc, collected, stand_in, removed }) => {
                    let job = jobs.load(id, &alloc.job, journal)?;
                    StoredAlloc { alloc: alloc.with_job(job), collected, stand_in, removed }
                }
                Err(_) => document::decode(value).map_err(undecodable)?,
            };
            stored.allocs.insert(id, alloc);
        }
        // Read with the first allocation that names it.
        RecordKey::Job => {}
        RecordKey::Task(id, task) => {
            stored.tasks.insert((id, task), document::decode(value).map_err(undecodable)?);
        }
        // Runners read these on demand. Decoding them here only reports damage.
        RecordKey::Health => document::decode::<StoredHealth>(value).map(drop).map_err(undecodable)?,
        RecordKey::Services => document::decode::<AllocServices>(value).map(drop).map_err(undecodable)?,
        RecordKey::Fetched => document::decode::<BTreeSet<u32>>(value).map(drop).map_err(undecodable)?,
        RecordKey::Network(id) => {
            stored.networks.insert(id, document::decode(value).map_err(undecodable)?);
        }
        RecordKey::ConsulTokens(id) => {
            stored.consul_tokens.insert(id, document::decode(value).map_err(undecodable)?);
        }
        RecordKey::Volume(id) => {
            stored.volumes.insert(id, document::decode(value).map_err(undecodable)?);
        }
    }
    Ok(())
}
