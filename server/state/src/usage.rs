//! Capacity and usage of each node, as an array in copy-on-write chunks.
//!
//! Derived from nodes, allocations and host volumes; not part of snapshots. The scheduler places by it and `apply`
//! commits by it, so both agree on what fits.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::allocation::AllocDevice;
use orch_model::node::{DeviceGroup, DeviceModel};
use orch_model::units::{Mhz, Usage};
use orch_model::volume::VolumeAsk;
use orch_model::{AllocId, Allocation, HostVolume, Job, Node, NodeId, Timestamp};
use smallvec::SmallVec;

/// Rows per chunk: enough for fast scans, few enough to copy when one row changes.
pub const CHUNK_ROWS: usize = 256;

/// Position of a node's row in the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowId(pub u32);

/// Capacity and usage of all nodes.
#[derive(Debug, Clone, Default)]
pub struct UsageView {
    chunks: Arc<Vec<Arc<Vec<NodeRow>>>>,
    row_ids: OrdMap<NodeId, RowId>,
    /// Rows of removed nodes, to be reused.
    vacant: OrdMap<RowId, ()>,
    /// The rows that have a host volume of each name, ascending.
    volume_rows: OrdMap<String, Arc<Vec<RowId>>>,
}

/// Capacity and usage of a node.
#[derive(Debug, Clone)]
pub struct NodeRow {
    /// `None` while the row is vacant.
    pub node: Option<Arc<Node>>,
    /// Whether new allocations may be placed on it.
    pub ready: bool,
    /// Whether it has a condition.
    pub is_impaired: bool,
    pub has_full_disk: bool,
    pub capacity: Usage,
    /// Sum over the allocations that hold resources.
    pub used: Usage,
    /// The part of `used` that batch work holds.
    pub used_by_batch: Usage,
    /// Room that ended allocations of services keep for their replacements; `None` if there is none.
    pub kept_rooms: Option<Arc<BTreeMap<AllocId, KeptRoom>>>,
    /// Number of allocations that hold resources.
    pub allocs: u32,
    /// Maximum of `allocs`; 0 for no limit.
    pub max_allocs: u32,
    pub ports: Arc<PortsInUse>,
    /// Reserved cores, each exclusive to one allocation.
    pub cores: CoresInUse,
    /// Devices, each exclusive to one allocation.
    pub devices: DevicesInUse,
    /// `None` if it has neither dynamic host volumes nor writers of volumes.
    pub volumes: Option<Arc<NodeVolumes>>,
    /// Equal for nodes whose CSI plugins reach the same volumes, with the same limits.
    pub csi_profile: u64,
}

/// The room of an ended allocation. The scheduler gives it to no other job; `apply` does not check that.
#[derive(Debug, Clone, PartialEq)]
pub struct KeptRoom {
    pub job: Arc<Job>,
    pub group: u16,
    pub index: u32,
    pub usage: Usage,
    pub until: Timestamp,
}

fn csi_profile(node: &Node) -> u64 {
    let mounting = node.described.csi_plugins.iter().filter(|plugin| plugin.role.mounts());
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    mounting.fold(0, |hash, plugin| {
        hasher.hash_one((hash, &plugin.id, plugin.healthy, &plugin.node.topology, plugin.node.max_volumes))
    })
}

/// Dynamic host volumes of a node by name, and the number of writers of all its host volumes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeVolumes {
    dynamic: BTreeMap<String, Arc<HostVolume>>,
    writers: BTreeMap<String, VolumeWriters>,
}

/// Number of allocations that write to a host volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VolumeWriters {
    pub all: u32,
    /// Writers that require to be the only one.
    pub single: u32,
}

impl VolumeWriters {
    /// Adds or removes an allocation that uses the volume as `ask` says.
    pub(crate) fn count(&mut self, ask: &VolumeAsk, is_added: bool) {
        let step = |count: &mut u32| *count = if is_added { count.saturating_add(1) } else { count.saturating_sub(1) };
        if !ask.read_only {
            step(&mut self.all);
        }
        if ask.is_single_writer() {
            step(&mut self.single);
        }
    }
}

impl NodeRow {
    const fn vacant(ports: Arc<PortsInUse>) -> Self {
        const NOTHING: Usage = Usage {
            cpu: orch_model::Mhz::ZERO,
            memory: orch_model::MebiBytes::ZERO,
            disk: orch_model::MebiBytes::ZERO,
        };
        Self {
            node: None,
            ready: false,
            is_impaired: false,
            has_full_disk: false,
            capacity: NOTHING,
            used: NOTHING,
            used_by_batch: NOTHING,
            kept_rooms: None,
            allocs: 0,
            max_allocs: 0,
            ports,
            cores: CoresInUse(None),
            devices: DevicesInUse(None),
            volumes: None,
            csi_profile: 0,
        }
    }

    /// The dynamic host volume with this name.
    pub fn dynamic_volume(&self, name: &str) -> Option<&Arc<HostVolume>> {
        self.volumes.as_ref()?.dynamic.get(name)
    }

    /// Number of allocations that write to the host volume with this name.
    pub fn writers(&self, name: &str) -> VolumeWriters {
        self.volumes.as_ref().and_then(|volumes| volumes.writers.get(name)).copied().unwrap_or_default()
    }

    /// Edits the volumes, and frees their memory if none are left.
    fn edit_volumes(&mut self, edit: impl FnOnce(&mut NodeVolumes)) {
        let volumes = Arc::make_mut(self.volumes.get_or_insert_default());
        edit(volumes);
        if *volumes == NodeVolumes::default() {
            self.volumes = None;
        }
    }

    /// Names of the host volumes that the node lists, and of its dynamic ones. A name may come twice.
    pub(crate) fn volume_names(&self) -> impl Iterator<Item = &String> {
        let listed = self.node.iter().flat_map(|node| node.described.host_volumes.keys());
        listed.chain(self.volumes.iter().flat_map(|volumes| volumes.dynamic.keys()))
    }

    fn knows_volume(&self, name: &str) -> bool {
        self.dynamic_volume(name).is_some()
            || self.node.as_ref().is_some_and(|node| node.described.host_volumes.contains_key(name))
    }

    /// Cores that allocations can reserve, ascending. Cores reserved for the host are not among them.
    pub fn reservable_cores(&self) -> &[u16] {
        self.node.as_ref().map_or(&[], |node| &node.described.resources.reservable_cores)
    }

    /// Devices of the node, one group for each model.
    pub fn device_groups(&self) -> &[DeviceGroup] {
        self.node.as_ref().map_or(&[], |node| &node.described.resources.devices)
    }

    /// CPU capacity of one core.
    pub fn core_speed(&self) -> Mhz {
        let Some(node) = &self.node else { return Mhz::ZERO };
        let resources = &node.described.resources;
        Mhz(resources.cpu.0 / resources.total_cores.max(1))
    }
}

/// Cores reserved by the allocations of a node, sorted. A core that two allocations hold is listed twice.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CoresInUse(Option<Arc<Vec<u16>>>);

impl CoresInUse {
    /// Number of allocations that hold `core`.
    pub fn count(&self, core: u16) -> usize {
        let held = self.as_slice();
        held.partition_point(|other| *other <= core) - held.partition_point(|other| *other < core)
    }

    pub fn as_slice(&self) -> &[u16] {
        self.0.as_ref().map_or(&[], |held| held.as_slice())
    }

    #[cfg(test)]
    pub(crate) fn of(cores: &[u16]) -> Self {
        let mut held = Self::default();
        held.take(cores);
        held
    }

    fn take(&mut self, cores: &[u16]) {
        let held = Arc::make_mut(self.0.get_or_insert_default());
        held.extend_from_slice(cores);
        held.sort_unstable();
    }

    fn release(&mut self, cores: &[u16]) {
        let Some(shared) = &mut self.0 else { return };
        let held = Arc::make_mut(shared);
        for core in cores {
            if let Ok(at) = held.binary_search(core) {
                held.remove(at);
            }
        }
        if held.is_empty() {
            self.0 = None;
        }
    }
}

/// Devices held by the allocations of a node, sorted. A device that two allocations hold is listed twice.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DevicesInUse(Option<Arc<Vec<(DeviceModel, String)>>>);

impl DevicesInUse {
    /// Number of devices that are held.
    pub fn total(&self) -> usize {
        self.0.as_ref().map_or(0, |held| held.len())
    }

    /// Number of allocations that hold the device with this id.
    pub fn count(&self, model: &DeviceModel, id: &str) -> usize {
        let held = self.0.as_ref().map_or(&[][..], |held| held.as_slice());
        held.iter().filter(|(other, held)| held == id && other == model).count()
    }

    fn take(&mut self, devices: &[AllocDevice]) {
        let held = Arc::make_mut(self.0.get_or_insert_default());
        held.extend(devices.iter().map(|device| (device.model.clone(), device.id.clone())));
        held.sort_unstable();
    }

    fn release(&mut self, devices: &[AllocDevice]) {
        let Some(shared) = &mut self.0 else { return };
        let held = Arc::make_mut(shared);
        for device in devices {
            if let Some(at) = held.iter().position(|(model, id)| *id == device.id && *model == device.model) {
                held.remove(at);
            }
        }
        if held.is_empty() {
            self.0 = None;
        }
    }
}

/// Host ports held by the allocations of a node, sorted, for each address.
///
/// Allocations that ignore collisions can share a port: it is then listed once for each.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PortsInUse {
    addresses: SmallVec<[(IpAddr, SmallVec<[u16; 8]>); 1]>,
}

impl PortsInUse {
    /// Whether `port` is held on `address`.
    pub fn contains(&self, address: IpAddr, port: u16) -> bool {
        self.on(address).binary_search(&port).is_ok()
    }

    /// Number of allocations that hold `port` on `address`.
    pub fn count(&self, address: IpAddr, port: u16) -> usize {
        let held = self.on(address);
        held.partition_point(|other| *other <= port) - held.partition_point(|other| *other < port)
    }

    /// Number of allocations that hold `port` on the addresses for which `collides` holds.
    pub fn count_where(&self, port: u16, collides: impl Fn(IpAddr) -> bool) -> usize {
        let holders = self.addresses.iter().map(|(address, _)| (*address, self.count(*address, port)));
        holders.filter(|(address, count)| *count > 0 && collides(*address)).map(|(_, count)| count).sum()
    }

    /// The ports held on `address`, sorted.
    pub fn on(&self, address: IpAddr) -> &[u16] {
        self.addresses.iter().find(|(other, _)| *other == address).map_or(&[], |(_, ports)| ports.as_slice())
    }

    /// Adds a holder of a port.
    pub fn insert(&mut self, address: IpAddr, port: u16) {
        let at = match self.addresses.iter().position(|(other, _)| *other == address) {
            Some(at) => at,
            None => {
                self.addresses.push((address, SmallVec::new()));
                self.addresses.sort_by_key(|(address, _)| *address);
                self.addresses.iter().position(|(other, _)| *other == address).unwrap_or_default()
            }
        };
        if let Some((_, ports)) = self.addresses.get_mut(at) {
            let position = ports.partition_point(|held| *held < port);
            ports.insert(position, port);
        }
    }

    /// Removes a holder of a port.
    pub fn remove(&mut self, address: IpAddr, port: u16) {
        if let Some((_, ports)) = self.addresses.iter_mut().find(|(other, _)| *other == address)
            && let Ok(position) = ports.binary_search(&port)
        {
            ports.remove(position);
        }
        self.addresses.retain(|(_, ports)| !ports.is_empty());
    }
}

impl UsageView {
    /// The row of a node.
    pub fn row(&self, node: &NodeId) -> Option<&NodeRow> {
        self.at(*self.row_ids.get(node)?)
    }

    /// The position of a node's row. It stays the same until the node is removed.
    pub fn place_of(&self, node: &NodeId) -> Option<RowId> {
        self.row_ids.get(node).copied()
    }

    /// The row at a position.
    pub fn at(&self, row: RowId) -> Option<&NodeRow> {
        let position = row.0 as usize;
        self.chunks.get(position / CHUNK_ROWS)?.get(position % CHUNK_ROWS)
    }

    /// All rows, vacant ones included. The [`RowId`] of a row is `chunk * CHUNK_ROWS + index in the chunk`.
    pub fn chunks(&self) -> &[Arc<Vec<NodeRow>>] {
        &self.chunks
    }

    /// The rows that are not vacant, with their positions.
    pub fn rows(&self) -> impl Iterator<Item = (RowId, &NodeRow)> {
        self.chunks
            .iter()
            .flat_map(|chunk| chunk.iter())
            .zip(0_u32..)
            .filter(|(row, _)| row.node.is_some())
            .map(|(row, position)| (RowId(position), row))
    }

    /// The rows that have a host volume of this name, ascending.
    pub fn rows_with_volume(&self, name: &str) -> &[RowId] {
        self.volume_rows.get(name).map_or(&[], |rows| rows.as_slice())
    }

    /// Number of pairs of a row and the name of one of its host volumes.
    pub(crate) fn indexed_volumes(&self) -> usize {
        self.volume_rows.values().map(|rows| rows.len()).sum()
    }

    /// Computes the view from nodes, dynamic host volumes and allocations.
    pub fn rebuild<'a>(
        nodes: impl Iterator<Item = &'a Arc<Node>>,
        volumes: impl Iterator<Item = &'a Arc<HostVolume>>,
        allocs: impl Iterator<Item = &'a Arc<Allocation>>,
    ) -> Self {
        let mut view = Self::default();
        for node in nodes {
            view.put_node(node);
        }
        for volume in volumes {
            view.put_volume(volume);
        }
        for alloc in allocs {
            view.replace_alloc(None, Some(alloc));
        }
        view
    }

    /// Adds or updates a node.
    pub(crate) fn put_node(&mut self, node: &Arc<Node>) {
        let id = self.claim_row(node.id);
        let Some(row) = self.row_mut(id) else { return };
        row.ready = node.is_ready();
        row.is_impaired = node.described.conditions.iter().any(|condition| condition.kind.affects_placement());
        row.has_full_disk = node.described.has_full_disk();
        row.capacity = node.capacity();
        row.max_allocs = node.described.max_allocs;
        row.csi_profile = csi_profile(node);
        let former = row.node.replace(Arc::clone(node));
        for name in former.iter().chain([node]).flat_map(|node| node.described.host_volumes.keys()) {
            self.index_volume(id, name);
        }
    }

    /// Removes a node, whose allocations must have ended.
    pub(crate) fn remove_node(&mut self, node: &NodeId) {
        if let Some(id) = self.row_ids.remove(node) {
            if let Some(row) = self.row_mut(id) {
                let former = std::mem::replace(row, NodeRow::vacant(Arc::default()));
                former.volume_names().for_each(|name| self.index_volume(id, name));
            }
            self.vacant.insert(id, ());
        }
    }

    /// Adds or updates a dynamic host volume, unless its node is missing.
    pub(crate) fn put_volume(&mut self, volume: &Arc<HostVolume>) {
        self.set_volume(&volume.node_id, &volume.name, Some(volume));
    }

    pub(crate) fn remove_volume(&mut self, volume: &HostVolume) {
        self.set_volume(&volume.node_id, &volume.name, None);
    }

    fn set_volume(&mut self, node: &NodeId, name: &str, volume: Option<&Arc<HostVolume>>) {
        let Some(id) = self.place_of(node) else { return };
        let Some(row) = self.row_mut(id) else { return };
        row.edit_volumes(|volumes| {
            match volume {
                Some(volume) => volumes.dynamic.insert(name.to_owned(), Arc::clone(volume)),
                None => volumes.dynamic.remove(name),
            };
        });
        self.index_volume(id, name);
    }

    /// Brings `volume_rows` up to date for a row and a name.
    fn index_volume(&mut self, id: RowId, name: &str) {
        let is_known = self.at(id).is_some_and(|row| row.knows_volume(name));
        let found = self.rows_with_volume(name).binary_search(&id);
        if found.is_ok() == is_known {
            return;
        }
        let rows = Arc::make_mut(self.volume_rows.entry(name.to_owned()).or_default());
        match found {
            Ok(_) => rows.retain(|other| *other != id),
            Err(at) => rows.insert(at, id),
        }
        if rows.is_empty() {
            self.volume_rows.remove(name);
        }
    }

    /// Updates the usage for an allocation that was added, changed or removed.
    pub(crate) fn replace_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        if let Some(old) = old.filter(|old| old.keeps_room_until().is_some()) {
            self.keep_room(old, None);
        }
        if let Some((new, until)) = new.and_then(|new| Some((new, new.keeps_room_until()?))) {
            self.keep_room(new, Some(until));
        }
        let old = old.filter(|alloc| alloc.holds_resources());
        let new = new.filter(|alloc| alloc.holds_resources());
        if let (Some(old), Some(new)) = (old, new)
            && old.node_id == new.node_id
            && old.usage == new.usage
            && old.ports == new.ports
            && old.cores == new.cores
            && old.devices == new.devices
            && have_same_volumes(old, new)
        {
            return;
        }
        if let Some(old) = old {
            self.count(old, false);
        }
        if let Some(new) = new {
            self.count(new, true);
        }
    }

    /// Keeps the room of an allocation `until` a time, or no longer.
    fn keep_room(&mut self, alloc: &Allocation, until: Option<Timestamp>) {
        let Some(row) = self.row_of_mut(&alloc.node_id) else { return };
        let rooms = Arc::make_mut(row.kept_rooms.get_or_insert_default());
        let Allocation { id, group, index, usage, .. } = *alloc;
        match until {
            Some(until) => rooms.insert(id, KeptRoom { job: Arc::clone(&alloc.job), group, index, usage, until }),
            None => rooms.remove(&id),
        };
        if rooms.is_empty() {
            row.kept_rooms = None;
        }
    }

    /// Adds or subtracts the resources of an allocation.
    fn count(&mut self, alloc: &Allocation, is_added: bool) {
        let Some(row) = self.row_of_mut(&alloc.node_id) else { return };
        let of_batch = if alloc.job.is_batch() { alloc.usage } else { Usage::default() };
        if is_added {
            row.used = row.used.saturating_add(alloc.usage);
            row.used_by_batch = row.used_by_batch.saturating_add(of_batch);
            row.allocs = row.allocs.saturating_add(1);
        } else {
            row.used = row.used.saturating_sub(alloc.usage);
            row.used_by_batch = row.used_by_batch.saturating_sub(of_batch);
            row.allocs = row.allocs.saturating_sub(1);
        }
        if !alloc.cores.is_empty() {
            if is_added { row.cores.take(&alloc.cores) } else { row.cores.release(&alloc.cores) }
        }
        if !alloc.devices.is_empty() {
            if is_added { row.devices.take(&alloc.devices) } else { row.devices.release(&alloc.devices) }
        }
        for ask in alloc.host_volumes().filter(|ask| !ask.read_only) {
            row.edit_volumes(|volumes| {
                let writers = volumes.writers.entry(ask.source.clone()).or_default();
                writers.count(&ask, is_added);
                if *writers == VolumeWriters::default() {
                    volumes.writers.remove(&ask.source);
                }
            });
        }
        if !alloc.ports.is_empty() {
            let ports = Arc::make_mut(&mut row.ports);
            for port in &alloc.ports {
                if is_added {
                    ports.insert(port.address, port.value);
                } else {
                    ports.remove(port.address, port.value);
                }
            }
        }
    }

    /// The row of a node; a vacant or new one if it has none yet.
    fn claim_row(&mut self, node: NodeId) -> RowId {
        if let Some(id) = self.row_ids.get(&node) {
            return *id;
        }
        let id = match self.vacant.get_min().map(|(id, ())| *id) {
            Some(id) => {
                self.vacant.remove(&id);
                id
            }
            None => self.grow(),
        };
        self.row_ids.insert(node, id);
        id
    }

    fn grow(&mut self) -> RowId {
        let chunks = Arc::make_mut(&mut self.chunks);
        if chunks.last().is_none_or(|chunk| chunk.len() >= CHUNK_ROWS) {
            chunks.push(Arc::new(Vec::with_capacity(CHUNK_ROWS)));
        }
        let full = (chunks.len() - 1) * CHUNK_ROWS;
        let Some(chunk) = chunks.last_mut() else { return RowId(0) };
        let chunk = Arc::make_mut(chunk);
        chunk.push(NodeRow::vacant(Arc::default()));
        RowId(u32::try_from(full + chunk.len() - 1).expect("fewer than 2^32 nodes"))
    }

    fn row_of_mut(&mut self, node: &NodeId) -> Option<&mut NodeRow> {
        let id = *self.row_ids.get(node)?;
        self.row_mut(id)
    }

    fn row_mut(&mut self, id: RowId) -> Option<&mut NodeRow> {
        let position = id.0 as usize;
        let chunk = Arc::make_mut(&mut self.chunks).get_mut(position / CHUNK_ROWS)?;
        Arc::make_mut(chunk).get_mut(position % CHUNK_ROWS)
    }
}

fn have_same_volumes(old: &Allocation, new: &Allocation) -> bool {
    let is_same_group = Arc::ptr_eq(&old.job, &new.job) && old.group == new.group && old.index == new.index;
    is_same_group || old.host_volumes().eq(new.host_volumes())
}
