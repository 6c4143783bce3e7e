//! The trash of a node. It keeps the data of deleted volumes and sticky disks until that expires or the disk is short of room.
//!
//! Data enters by a rename, so the volume and allocation directories each have a `.trash`. An entry is a
//! directory there with its record and its data. One that lacks either was interrupted on its way in or out, and is removed.
//!
//! The replicated state has no record of the trash: servers ask the nodes.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_host::mounts;
use orch_host::tree::{self, FileId};
use orch_model::{HostVolumeId, Nanos, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use uuid::Uuid;

use crate::config::Config;
use crate::state::StoredVolume;

const TRASH_DIR: &str = ".trash";
const RECORD: &str = "entry.json";
const DATA: &str = "data";

/// With less free than both of these, entries go before their time.
const MIN_FREE_PERCENT: u64 = 10;
const MIN_FREE_BYTES: u64 = 5 << 30;

/// Why data is in the trash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Origin {
    #[default]
    Deleted,
    /// The volume with this ID has moved to another node.
    Moved(HostVolumeId),
    StickyDisk,
}

/// The record of an entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrashRecord {
    pub(super) volume: StoredVolume,
    pub(super) origin: Origin,
    pub(super) trashed_at: Timestamp,
    /// The disk space that it takes.
    pub(super) bytes: u64,
}

/// An entry. A restore makes it the volume with its ID.
#[derive(Debug, Clone)]
pub(super) struct Trashed {
    pub(super) id: HostVolumeId,
    pub(super) record: TrashRecord,
    dir: PathBuf,
    device: u64,
}

impl Trashed {
    /// Whether it is on a file system, and of a namespace if one is given.
    fn is_of(&self, namespace: Option<&str>, device: u64) -> bool {
        self.device == device && namespace.is_none_or(|name| self.record.volume.namespace == name)
    }

    /// The directory or file with its data.
    pub(super) fn data(&self) -> PathBuf {
        self.dir.join(DATA)
    }
}

/// Space of a file system in bytes, without the part that is reserved for root.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskSpace {
    pub(super) free: u64,
    pub(super) total: u64,
}

impl DiskSpace {
    pub(super) fn measure(path: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(path).ok()?;
        let usable = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_add(disk.f_bavail);
        Some(Self { free: disk.f_bavail.saturating_mul(disk.f_frsize), total: usable.saturating_mul(disk.f_frsize) })
    }

    fn is_almost_full(self) -> bool {
        self.free < self.min_free()
    }

    fn min_free(self) -> u64 {
        (self.total / 100 * MIN_FREE_PERCENT).min(MIN_FREE_BYTES)
    }
}

/// All methods that change it block.
#[derive(Debug)]
pub(super) struct Trash {
    /// For data from the directory of volumes.
    of_volumes: PathBuf,
    /// For data from the directory of allocations.
    of_allocs: PathBuf,
    pub(super) retention: Nanos,
    /// An entry is taken out while it is restored or erased.
    entries: Mutex<BTreeMap<HostVolumeId, Trashed>>,
    /// Directories that are no entries, and that are still to be removed.
    remains: Mutex<Vec<PathBuf>>,
}

impl Trash {
    pub(super) fn open(config: &Config) -> Self {
        let [of_volumes, of_allocs] = [&config.host_volumes_dir, &config.alloc_dir].map(|dir| dir.join(TRASH_DIR));
        let mut entries = BTreeMap::new();
        let mut remains = Vec::new();
        for found in [&of_volumes, &of_allocs].into_iter().flat_map(fs::read_dir).flatten().flatten() {
            let Some(id) = found.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            match load(id, found.path()) {
                Ok(entry) => drop(entries.insert(id, entry)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => remains.push(found.path()),
                Err(error) => warn!(path = %found.path().display(), %error, "cannot read an entry of the trash"),
            }
        }
        let retention = config.trash_retention.into();
        Self { of_volumes, of_allocs, retention, entries: Mutex::new(entries), remains: Mutex::new(remains) }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.retention > Nanos::ZERO
    }

    pub(super) fn expiry(&self, entry: &Trashed) -> Timestamp {
        entry.record.trashed_at.plus(self.retention)
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        mounts::contains(&self.of_volumes, path) || mounts::contains(&self.of_allocs, path)
    }

    pub(super) fn select(&self, which: impl Fn(&Trashed) -> bool) -> Vec<Trashed> {
        self.entries.lock().values().filter(|entry| which(entry)).cloned().collect()
    }

    /// The space that the entries on the file system of `path` take.
    pub(super) fn bytes_beside(&self, path: &Path) -> u64 {
        self.bytes_of(None, path)
    }

    /// Like [`Self::bytes_beside`], for one namespace or for all.
    fn bytes_of(&self, namespace: Option<&str>, path: &Path) -> u64 {
        let Some(FileId { device, .. }) = FileId::at(path) else { return 0 };
        self.entries
            .lock()
            .values()
            .filter(|entry| entry.is_of(namespace, device))
            .map(|entry| entry.record.bytes)
            .sum()
    }

    pub(super) fn is_taken(&self, id: HostVolumeId) -> bool {
        [&self.of_volumes, &self.of_allocs].iter().any(|home| home.join(id.to_string()).exists())
    }

    /// Renames `data` into the trash. The entry has the ID `wanted`, unless that is taken.
    pub(super) fn put(
        &self,
        wanted: HostVolumeId,
        data: &Path,
        volume: StoredVolume,
        origin: Origin,
    ) -> io::Result<Trashed> {
        let id = if self.is_taken(wanted) { HostVolumeId::from_uuid(Uuid::new_v4()) } else { wanted };
        let home = if origin == Origin::StickyDisk { &self.of_allocs } else { &self.of_volumes };
        let dir = home.join(id.to_string());
        let record =
            TrashRecord { volume, origin, trashed_at: crate::clock::wall_clock(), bytes: tree::allocated_bytes(data) };
        let enter = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            files::replace(&dir.join(RECORD), &serde_json::to_vec(&record)?, Mode::OwnerOnly, Durability::Synced)?;
            sync_directory(home)?;
            let device = fs::metadata(&dir)?.dev();
            fs::rename(data, dir.join(DATA)).map(|()| device)
        };
        let device = enter().inspect_err(|_| self.remove_directory(dir.clone()))?;
        let entry = Trashed { id, record, dir, device };
        self.put_back(entry.clone());
        sync_directory(&entry.dir)?;
        let StoredVolume { name, namespace, .. } = &entry.record.volume;
        info!(trash_id = %id, volume = name, namespace, ?origin, bytes = entry.record.bytes, "data moved into the trash");
        Ok(entry)
    }

    /// Takes an entry out. The caller puts it back, or erases what is left of it.
    pub(super) fn take(&self, id: HostVolumeId) -> Option<Trashed> {
        self.entries.lock().remove(&id)
    }

    pub(super) fn put_back(&self, entry: Trashed) {
        self.entries.lock().insert(entry.id, entry);
    }

    /// Erases an entry that was taken out.
    pub(super) fn erase(&self, entry: &Trashed, reason: &str) {
        let StoredVolume { name, namespace, .. } = &entry.record.volume;
        info!(trash_id = %entry.id, volume = name, namespace, reason, "removing an entry of the trash");
        self.remove_directory(entry.dir.clone());
    }

    /// Erases entries, and returns them.
    pub(super) fn erase_all(&self, which: impl Fn(&Trashed) -> bool, reason: &str) -> Vec<Trashed> {
        let taken: Vec<_> =
            self.entries.lock().extract_if(.., |_, entry| which(entry)).map(|(_, removed)| removed).collect();
        taken.iter().for_each(|entry| self.erase(entry, reason));
        taken
    }

    /// Erases expired entries, and more while a disk is almost full.
    pub(super) fn tidy(&self, now: Timestamp, space: &dyn Fn(&Path) -> Option<DiskSpace>) {
        let remains = std::mem::take(&mut *self.remains.lock());
        let stuck: Vec<_> = remains.into_iter().filter(|dir| tree::remove(dir).is_err()).collect();
        self.remains.lock().extend(stuck);
        self.erase_all(|entry| self.expiry(entry) <= now, "expired");
        for home in [&self.of_volumes, &self.of_allocs] {
            let is_full = || space(home).is_some_and(DiskSpace::is_almost_full);
            self.evict_while(home, None, &is_full, "the disk is almost full");
        }
    }

    /// Whether the data of a volume would be erased at the next round, for lack of room.
    pub(super) fn is_short_of_room(&self, space: &dyn Fn(&Path) -> Option<DiskSpace>) -> bool {
        self.is_enabled() && self.of_volumes.parent().and_then(space).is_some_and(DiskSpace::is_almost_full)
    }

    /// The directory of volumes, or its nearest ancestor: the first volume creates it.
    fn volumes_disk(&self) -> Option<&Path> {
        self.of_volumes.ancestors().find(|dir| dir.exists())
    }

    /// Whether `bytes` more for a namespace would leave the disk almost full, even without its own entries. The next round
    /// would then erase those of other namespaces.
    pub(super) fn would_displace_others(
        &self,
        bytes: u64,
        namespace: &str,
        space: &dyn Fn(&Path) -> Option<DiskSpace>,
    ) -> bool {
        let Some(dir) = self.volumes_disk() else { return false };
        let Some(disk) = space(dir) else { return false };
        let own = self.bytes_of(Some(namespace), dir);
        self.bytes_beside(dir) > own && disk.free + own < bytes.saturating_add(disk.min_free())
    }

    /// Erases entries of a namespace until the disk of the volumes has `bytes` free; none if that cannot be reached.
    pub(super) fn make_room(&self, bytes: u64, namespace: &str, space: &dyn Fn(&Path) -> Option<DiskSpace>) {
        let Some(dir) = self.volumes_disk() else { return };
        let Some(disk) = space(dir) else { return };
        let own = self.bytes_of(Some(namespace), dir);
        if disk.free + own < bytes {
            return;
        }
        // On an almost full disk, the next round might choose the entries of others.
        let wanted = if self.bytes_beside(dir) > own { bytes.saturating_add(disk.min_free()) } else { bytes };
        let is_short = || space(dir).is_some_and(|disk| disk.free < wanted);
        self.evict_while(dir, Some(namespace), &is_short, "a volume needs the room");
    }

    fn evict_while(&self, dir: &Path, namespace: Option<&str>, is_short: &dyn Fn() -> bool, reason: &str) {
        let Some(FileId { device, .. }) = FileId::at(dir) else { return };
        while is_short() {
            let Some(entry) = take_victim(&mut self.entries.lock(), namespace, device) else { return };
            self.erase(&entry, reason);
            // XFS and Btrfs free the space later. Without this wait, the next entry would go needlessly.
            let _only_delays = File::open(dir).map(rustix::fs::syncfs);
        }
    }

    fn remove_directory(&self, dir: PathBuf) {
        // The record goes first, so that a part of the data is never offered for a restore.
        if let Err(error) = tree::remove(&dir.join(RECORD)).and_then(|()| tree::remove(&dir)) {
            warn!(path = %dir.display(), %error, "cannot remove an entry of the trash: retrying");
            self.remains.lock().push(dir);
        }
    }
}

/// Takes the oldest entry of the namespace that has the most on a file system, so that one tenant cannot push out another's.
fn take_victim(entries: &mut BTreeMap<HostVolumeId, Trashed>, namespace: Option<&str>, device: u64) -> Option<Trashed> {
    let on_disk = || entries.values().filter(|entry| entry.is_of(namespace, device));
    let mut by_namespace: BTreeMap<&str, u64> = BTreeMap::new();
    for Trashed { record, .. } in on_disk() {
        *by_namespace.entry(&record.volume.namespace).or_default() += record.bytes;
    }
    let (largest, _) = by_namespace.into_iter().max_by_key(|(_, bytes)| *bytes)?;
    let own = on_disk().filter(|entry| entry.record.volume.namespace == largest);
    let oldest = own.min_by_key(|entry| entry.record.trashed_at)?.id;
    entries.remove(&oldest)
}

fn load(id: HostVolumeId, dir: PathBuf) -> io::Result<Trashed> {
    fs::symlink_metadata(dir.join(DATA))?;
    let record = serde_json::from_slice(&fs::read(dir.join(RECORD))?).map_err(io::Error::other)?;
    Ok(Trashed { id, record, device: fs::metadata(&dir)?.dev(), dir })
}

pub(super) fn sync_directory(dir: &Path) -> io::Result<()> {
    if files::is_scratch(dir) { Ok(()) } else { File::open(dir)?.sync_all() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Oldest first: 2 MiB of `small`, then three times 1 MiB of `large`. Each is named by its position.
    fn filled() -> (tempfile::TempDir, Config, Trash) {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path().join("state"), dir.path().join("alloc"));
        let trash = Trash::open(&config);
        for (number, (namespace, mib)) in (1..).zip([("small", 2), ("large", 1), ("large", 1), ("large", 1)]) {
            let data = dir.path().join("data");
            fs::write(&data, vec![1; mib << 20]).unwrap();
            let volume =
                StoredVolume { name: number.to_string(), namespace: namespace.into(), ..StoredVolume::default() };
            trash.put(HostVolumeId::from_uuid(Uuid::from_u128(number)), &data, volume, Origin::Deleted).unwrap();
        }
        (dir, config, trash)
    }

    /// The names of the entries on the disk.
    fn names(config: &Config) -> String {
        Trash::open(config).select(|_| true).into_iter().map(|entry| entry.record.volume.name).collect()
    }

    /// A disk of 100 MiB, which has `free` MiB without the trash.
    fn disk(trash: &Trash, free: u64) -> impl Fn(&Path) -> Option<DiskSpace> {
        move |path| Some(DiskSpace { free: free * MIB - trash.bytes_beside(path), total: 100 * MIB })
    }

    #[test]
    fn entries_stay_for_the_configured_time() {
        let (_dir, mut config, _) = filled();
        config.trash_retention = std::time::Duration::from_secs(7200);
        let trash = Trash::open(&config);
        for (minutes, expected) in [(119, "1234"), (121, "")] {
            trash.tidy(crate::clock::wall_clock().plus(Nanos::from_secs(minutes * 60)), &disk(&trash, 100));
            assert_eq!(names(&config), expected);
        }
    }

    #[test]
    fn a_full_disk_takes_the_oldest_entry_of_the_namespace_with_the_most() {
        let (_dir, config, trash) = filled();
        for (free, expected) in [(15, "1234"), (14, "134"), (5, "")] {
            trash.tidy(crate::clock::wall_clock(), &disk(&trash, free));
            assert_eq!(names(&config), expected, "{free} MiB");
        }
    }

    #[test]
    fn a_new_volume_takes_the_room_that_it_needs_from_its_own_namespace_alone() {
        let (_dir, config, trash) = filled();
        // 45 MiB are free, of which 10 must stay so.
        for (needed, displaces) in [(37, false), (38, true)] {
            assert_eq!(
                trash.would_displace_others(needed * MIB, "small", &disk(&trash, 50)),
                displaces,
                "{needed} MiB"
            );
        }
        for (needed, expected) in [(35, "1234"), (48, "1234"), (36, "234")] {
            trash.make_room(needed * MIB, "small", &disk(&trash, 50));
            assert_eq!(names(&config), expected, "{needed} MiB");
        }
        assert!(!trash.would_displace_others(50 * MIB, "large", &disk(&trash, 50)));
        trash.make_room(48 * MIB, "large", &disk(&trash, 50));
        assert_eq!(names(&config), "34");
    }

    #[test]
    fn an_entry_whose_removal_was_interrupted_is_not_offered_and_is_removed() {
        let (_dir, config, trash) = filled();
        let first = trash.select(|_| true).remove(0);
        fs::remove_file(first.dir.join(RECORD)).unwrap();
        let trash = Trash::open(&config);
        trash.tidy(Timestamp::NONE, &disk(&trash, 100));
        assert_eq!((names(&config).as_str(), first.dir.exists()), ("234", false));
    }
}
