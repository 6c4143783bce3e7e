//! Host volumes: static ones from the configuration, and dynamic ones created through the API.

mod copies;
mod deletion;
mod gate;
mod holders;
mod notices;
mod recovery;
#[cfg(test)]
mod tests;
mod trash;
pub(crate) mod upkeep;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use orch_api::volume::{HostVolumeInfo, HostVolumeRequest};
use orch_host::tree::FileId;
use orch_model::node::{NodeDescription, NodeVolume};
use orch_model::{HostVolumeId, MebiBytes, NodeId};
use orch_volumes::archive::{self, Unpacked};
use orch_volumes::plugins::{Created, LOOP, MKDIR, Plugins, Use, VolumeOrder};
use parking_lot::Mutex;
use tracing::{info, warn};

use self::copies::Copies;
pub(crate) use self::gate::{ClosedVolume, Gate, VolumeWork};
use self::holders::Holders;
use self::trash::{DiskSpace, Trash};
use crate::config::{Config, HostVolume};
use crate::node::DescriptionSender;
use crate::state::{LocalState, StoredVolume};

/// Node attributes of plugins begin with this, for constraints of jobs and volumes.
const PLUGIN_ATTRIBUTES: &str = "plugins.host_volume.";

/// Why a dynamic host volume could not be created, changed or copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostVolumeError {
    #[error("invalid volume ID {0:?}: it must be a UUID")]
    InvalidId(String),
    #[error("this node already has another host volume named {0:?}")]
    NameTaken(String),
    #[error("{0:?} is not a directory of this node: create it first, and use its absolute path")]
    NotADirectory(String),
    /// The volume is not in the state that the request needs.
    #[error("{0}")]
    Conflict(String),
    #[error("cannot record the volume on its node: {0}")]
    NotRecorded(String),
    #[error(transparent)]
    Files(#[from] orch_volumes::Error),
}

/// A volume that a task can mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountableVolume {
    pub(crate) path: PathBuf,
    pub(crate) read_only: bool,
    /// Whether an import into the volume is incomplete.
    pub(crate) is_partial: bool,
}

/// The host volumes of this node.
#[derive(Debug)]
pub(crate) struct HostVolumes {
    configured: BTreeMap<String, HostVolume>,
    plugins: Plugins,
    state: LocalState,
    pub(crate) gate: Gate,
    holders: Holders,
    copies: Copies,
    trash: Trash,
    measure_disk: fn(&std::path::Path) -> Option<DiskSpace>,
    /// Held for the whole of a change, including its plugin. Readers do not wait for it.
    changing: Mutex<()>,
    dynamic: Mutex<BTreeMap<HostVolumeId, StoredVolume>>,
    /// Volumes that their plugin has not made usable since the agent started, with its last error.
    unrestored: Mutex<BTreeMap<HostVolumeId, String>>,
    /// The plugin programs: when each was changed, and its version if it has told one.
    programs: Mutex<BTreeMap<String, (SystemTime, Option<String>)>>,
    reserved_disk: MebiBytes,
    /// Bytes of `loop` volumes that the node's free disk does not include.
    discounted_bytes: u64,
    /// Space that the trash took from the node's free disk at the start. It gives way, so it counts as free.
    reclaimable_disk: MebiBytes,
    /// The free disk of the first description, with `reclaimable_disk`.
    free_disk: OnceLock<MebiBytes>,
}

impl HostVolumes {
    /// The volumes of `config`, and the dynamic ones from the local state. Some dynamic volumes need [`upkeep`] first.
    pub(crate) fn new(
        config: &Config,
        node: NodeId,
        state: LocalState,
        stored: BTreeMap<HostVolumeId, StoredVolume>,
    ) -> Self {
        let needs_plugin = |volume: &StoredVolume| volume.order.as_ref().is_some_and(|order| order.plugin != MKDIR);
        let trash = Trash::open(config);
        let reclaimable_bytes = if config.disk_free.is_some() { 0 } else { trash.bytes_beside(&config.alloc_dir) };
        let volumes = Self {
            trash,
            measure_disk: DiskSpace::measure,
            free_disk: OnceLock::new(),
            reclaimable_disk: MebiBytes(reclaimable_bytes >> 20),
            configured: config.host_volumes.clone(),
            plugins: Plugins {
                volumes_dir: config.host_volumes_dir.clone(),
                programs_dir: config.host_volume_plugin_dir.clone(),
                node_id: node.to_string(),
                node_pool: config.node_pool.clone(),
            },
            state,
            gate: Gate::default(),
            holders: Holders::default(),
            copies: Copies::open(config.state_dir.join("volume-copies.json")),
            changing: Mutex::default(),
            unrestored: Mutex::new(
                stored.iter().filter(|(_, volume)| needs_plugin(volume)).map(|(id, _)| (*id, String::new())).collect(),
            ),
            programs: Mutex::default(),
            reserved_disk: config.reserved.disk,
            discounted_bytes: if config.disk_free.is_some() { 0 } else { allocated_bytes(&stored) },
            dynamic: Mutex::new(stored),
        };
        volumes.follow_moved_directory();
        volumes
    }

    /// Whether a configured and a dynamic volume have this name. Nothing tells which of them has a job's data, so neither is
    /// used.
    pub(crate) fn is_ambiguous(&self, name: &str) -> bool {
        self.configured.contains_key(name) && self.dynamic.lock().values().any(|volume| volume.name == name)
    }

    /// Finds a volume by the name that jobs of `namespace` use.
    pub(crate) fn find(&self, name: &str, namespace: &str) -> Option<MountableVolume> {
        if self.is_ambiguous(name) {
            return None;
        }
        if let Some(HostVolume { path, read_only }) = self.configured.get(name) {
            return Some(MountableVolume { path: path.clone(), read_only: *read_only, is_partial: false });
        }
        let found = self.usable().into_values().find(|volume| volume.name == name && volume.namespace == namespace)?;
        Some(MountableVolume { path: found.path, read_only: false, is_partial: found.is_partial })
    }

    /// The name of a dynamic volume, also of one that is not usable.
    pub(crate) fn name_of(&self, id: HostVolumeId) -> Option<String> {
        self.dynamic.lock().get(&id).map(|volume| volume.name.clone())
    }

    /// A dynamic volume whose files are there.
    pub(crate) fn get(&self, id: HostVolumeId) -> Result<StoredVolume, HostVolumeError> {
        let found = self.usable().remove(&id).filter(|volume| volume.path.is_dir());
        found.ok_or_else(|| HostVolumeError::Conflict(format!("the node of volume {id} does not have its directory")))
    }

    /// Fills a volume that is closed and not in use. Blocks.
    ///
    /// After a failure it is empty. If a task `is_waiting` for its data by then, it also stays unusable.
    pub(crate) fn import(
        &self,
        id: HostVolumeId,
        input: &mut dyn Read,
        is_waiting: &dyn Fn() -> bool,
    ) -> Result<Unpacked, HostVolumeError> {
        let volume = self.get(id)?;
        if volume.is_partial {
            archive::empty(&volume.path)?;
        } else if !archive::is_empty(&volume.path)? {
            let message =
                format!("volume {} is not empty, and an import replaces nothing: use a new volume", volume.name);
            return Err(HostVolumeError::Conflict(message));
        }
        let mark = |is_partial| {
            let _turn = self.changing.lock();
            self.record(
                id,
                &StoredVolume { is_partial, awaits_import: volume.awaits_import && is_partial, ..self.get(id)? },
            )
        };
        mark(true)?;
        let imported = archive::import(&volume.path, input);
        if imported.is_err() {
            archive::empty(&volume.path)?;
        }
        mark(imported.is_err() && (volume.is_partial || is_waiting()))?;
        Ok(imported?)
    }

    fn usable(&self) -> BTreeMap<HostVolumeId, StoredVolume> {
        // Both at once: a restore between two reads would make the record from before it look usable.
        let dynamic = self.dynamic.lock();
        let unrestored = self.unrestored.lock();
        let mut volumes = dynamic.clone();
        volumes.retain(|id, _| !unrestored.contains_key(id));
        volumes
    }

    /// Lists the volumes and plugins in the node's description. Volumes without a directory are logged and left out.
    pub(crate) fn describe(&self, node: &mut NodeDescription) {
        let configured = self.configured.iter();
        let configured = configured.map(|(name, volume)| (name.clone(), &volume.path, volume.read_only, None));
        let usable = self.usable();
        let is_offered = |volume: &StoredVolume| {
            let is_refilled = !volume.awaits_import && self.gate.work_on(&volume.name) == Some(VolumeWork::Import);
            !volume.is_partial || is_refilled
        };
        let offered = usable.iter().filter(|(_, volume)| is_offered(volume));
        let dynamic = offered.map(|(id, volume)| (volume.name.clone(), &volume.path, false, Some(*id)));
        let is_first = self.free_disk.get().is_none();
        let listed = std::mem::take(&mut node.host_volumes);
        for (name, path, read_only, id) in dynamic.chain(configured) {
            let obstacle = if self.is_ambiguous(&name) {
                "a configured and a created volume have its name"
            } else if !path.exists() {
                "its directory does not exist"
            } else {
                node.host_volumes.insert(name, NodeVolume { path: path.to_string_lossy().into(), read_only, id });
                continue;
            };
            if is_first || listed.contains_key(&name) {
                warn!(volume = name, path = %path.display(), obstacle, "host volume unavailable");
            }
        }
        node.volume_notices = self.notices();
        let programs =
            self.programs.lock().clone().into_iter().filter_map(|(name, (_, version))| Some((name, version?)));
        let versions = Plugins::built_in().into_iter().chain(programs);
        node.attributes.retain(|key, _| !key.starts_with(PLUGIN_ATTRIBUTES));
        node.attributes.extend(versions.map(|(name, version)| (format!("{PLUGIN_ATTRIBUTES}{name}.version"), version)));
        node.resources.disk = *self.free_disk.get_or_init(|| node.resources.disk.saturating_add(self.reclaimable_disk));
        let allocated = allocated_bytes(&self.dynamic.lock()).saturating_sub(self.discounted_bytes);
        node.reserved.disk = self.reserved_disk.saturating_add(MebiBytes(allocated >> 20));
    }

    /// Updates the description, if it has changed.
    pub(crate) fn publish(&self, description: &DescriptionSender) {
        description.send_if_modified(|current| {
            let mut node = NodeDescription::clone(current);
            self.describe(&mut node);
            let is_changed = node != **current;
            if is_changed {
                *current = Arc::new(node);
            }
            is_changed
        });
    }

    /// Creates or grows a volume, or registers an existing directory as one. Idempotent by volume ID. Blocks.
    pub(crate) fn create(&self, request: &HostVolumeRequest, usage: Use) -> Result<HostVolumeInfo, HostVolumeError> {
        let id: HostVolumeId = request.id.parse().map_err(|_| HostVolumeError::InvalidId(request.id.clone()))?;
        let _turn = self.changing.lock();
        let known = self.dynamic.lock().get(&id).cloned();
        let volume = match known {
            Some(known) if !known.made && !request.host_path.is_empty() => {
                let volume = self.registered(request)?;
                if usage == Use::Mounted && known.path.is_dir() && FileId::at(&known.path) != FileId::at(&volume.path) {
                    let message =
                        format!("volume {} is in use: stop its users before its host_path changes", known.name);
                    return Err(HostVolumeError::Conflict(message));
                }
                StoredVolume { path: volume.path, ..known }
            }
            Some(known)
                if let Some(before) =
                    plugin_order(id, &known).filter(|order| order.plugin != MKDIR || known.path.is_dir()) =>
            {
                let order = order_for(request, before.dir_name.clone());
                let volume = self.updated(known, order.clone(), usage)?;
                Plugins::update_permissions(&before, &order, &volume.path)?;
                volume
            }
            Some(_) | None => {
                self.check_name(id, &request.name)?;
                if request.host_path.is_empty() {
                    let made = self.made(order_for(request, id.to_string()), usage, 0)?;
                    StoredVolume { is_partial: request.awaits_import, awaits_import: request.awaits_import, ..made }
                } else {
                    self.registered(request)?
                }
            }
        };
        let volume = StoredVolume { definition: Some(request.clone()), ..volume };
        self.record(id, &volume)?;
        info!(volume_id = %id, volume = request.name, path = %volume.path.display(), made = volume.made, "host volume created");
        Ok(volume_info(&volume))
    }

    /// Has the plugin of an existing volume carry out another order.
    fn updated(&self, known: StoredVolume, order: VolumeOrder, usage: Use) -> Result<StoredVolume, HostVolumeError> {
        if order.plugin == MKDIR {
            return Ok(StoredVolume { order: Some(order), ..known });
        }
        if order.plugin == LOOP {
            // If its file is lost, an update must not begin an empty one.
            self.plugins.restore(&order, &known.path)?;
        }
        let StoredVolume { path, bytes, order, .. } = self.made(order, usage, known.bytes)?;
        Ok(StoredVolume { path, bytes, order, ..known })
    }

    fn registered(&self, request: &HostVolumeRequest) -> Result<StoredVolume, HostVolumeError> {
        let path = PathBuf::from(&request.host_path);
        if !path.is_absolute() || !path.is_dir() {
            return Err(HostVolumeError::NotADirectory(request.host_path.clone()));
        }
        if self.trash.contains(&path) {
            let message = format!("{} is in the trash: use `orch volume trash restore`", path.display());
            return Err(HostVolumeError::Conflict(message));
        }
        let name = request.name.clone();
        let namespace = request.namespace.clone();
        Ok(StoredVolume { name, namespace, path, ..StoredVolume::default() })
    }

    fn make_room(&self, bytes: u64, namespace: &str) {
        self.trash.make_room(bytes, namespace, &self.measure_disk);
    }

    fn check_name(&self, id: HostVolumeId, name: &str) -> Result<(), HostVolumeError> {
        let is_taken = self.configured.contains_key(name)
            || self.dynamic.lock().iter().any(|(other, volume)| *other != id && volume.name == name);
        if is_taken { Err(HostVolumeError::NameTaken(name.to_owned())) } else { Ok(()) }
    }

    /// `present_bytes` is the size that the volume has already.
    fn made(&self, order: VolumeOrder, usage: Use, present_bytes: u64) -> Result<StoredVolume, HostVolumeError> {
        if let Some(bytes) = order.image_bytes()?.filter(|bytes| *bytes > present_bytes) {
            // The file system needs blocks for the file's map.
            let needed = (bytes - present_bytes).saturating_add(2 << 20);
            if self.trash.would_displace_others(needed, &order.namespace, &self.measure_disk) {
                let message = format!(
                    "the node's disk has no room for volume {} while other namespaces have data in the trash",
                    order.name
                );
                return Err(HostVolumeError::Conflict(message));
            }
            self.make_room(needed, &order.namespace);
        }
        let Created { path, bytes } = self.plugins.create(&order, usage)?;
        let name = order.name.clone();
        let namespace = order.namespace.clone();
        Ok(StoredVolume { name, namespace, path, made: true, bytes, order: Some(order), ..StoredVolume::default() })
    }

    /// Returns once the record is on the disk.
    fn record(&self, id: HostVolumeId, volume: &StoredVolume) -> Result<(), HostVolumeError> {
        self.state.put_volume(id, volume).map_err(HostVolumeError::NotRecorded)?;
        self.dynamic.lock().insert(id, volume.clone());
        self.unrestored.lock().remove(&id);
        Ok(())
    }

    fn forget(&self, id: HostVolumeId) {
        self.state.delete_volume(id);
        self.dynamic.lock().remove(&id);
    }
}

fn order_for(request: &HostVolumeRequest, dir_name: String) -> VolumeOrder {
    VolumeOrder {
        id: request.id.clone(),
        name: request.name.clone(),
        namespace: request.namespace.clone(),
        plugin: request.plugin_id.clone(),
        dir_name,
        min_bytes: request.capacity_min_bytes,
        max_bytes: request.capacity_max_bytes,
        parameters: request.parameters.clone(),
    }
}

/// The order that the volume's plugin got; `None` for a registered volume.
fn plugin_order(id: HostVolumeId, volume: &StoredVolume) -> Option<VolumeOrder> {
    let of_older_agent = || VolumeOrder { plugin: MKDIR.into(), dir_name: id.to_string(), ..VolumeOrder::default() };
    volume.made.then(|| volume.order.clone().unwrap_or_else(of_older_agent))
}

fn volume_info(volume: &StoredVolume) -> HostVolumeInfo {
    HostVolumeInfo {
        path: volume.path.to_string_lossy().into(),
        capacity_bytes: volume.bytes,
        awaits_import: volume.awaits_import,
    }
}

fn allocated_bytes(volumes: &BTreeMap<HostVolumeId, StoredVolume>) -> u64 {
    volumes
        .values()
        .filter(|volume| volume.order.as_ref().is_some_and(|order| order.plugin == LOOP))
        .map(|volume| volume.bytes)
        .sum()
}
