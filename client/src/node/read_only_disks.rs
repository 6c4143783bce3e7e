//! Finds the disks that have become read-only, as a file system does after an error.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};
use orch_host::mounts::{self, Mount};
use orch_model::node::{ConditionKind, NodeCondition, NodeDescription};

/// Measurements between two readings of all mounts, which takes long on a node with many tasks.
const READ_MOUNTS_EVERY: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct ReadOnlyDisks {
    /// A configured volume may lie on a disk that was never meant to be written to.
    was_writable: BTreeSet<PathBuf>,
    /// The mount points of file systems that have stopped writing, and still call themselves `rw`.
    stopped: Vec<PathBuf>,
    measurements: u64,
}

impl ReadOnlyDisks {
    /// A condition for the first such directory among the agent's `own` and the volumes. Blocks.
    pub(super) fn measure(&mut self, own: &[PathBuf], node: &NodeDescription) -> Option<NodeCondition> {
        if self.measurements.is_multiple_of(READ_MOUNTS_EVERY) {
            let all = mounts::list().unwrap_or_default();
            self.stopped = all.into_iter().filter(has_stopped_writing).map(|mount| mount.target).collect();
        }
        self.measurements += 1;
        let volumes = node.host_volumes.values().filter(|volume| !volume.read_only);
        let volumes = volumes.map(|volume| (Path::new(&volume.path), volume.id.is_none()));
        let before = std::mem::take(&mut self.was_writable);
        let mut first = None;
        for (dir, is_configured) in own.iter().map(|dir| (dir.as_path(), false)).chain(volumes) {
            let is_read_only = self.is_read_only(dir);
            if is_configured && is_read_only && !before.contains(dir) {
                continue;
            }
            if is_configured {
                self.was_writable.insert(dir.to_owned());
            }
            if is_read_only {
                first.get_or_insert(dir);
            }
        }
        let text = format!("The disk of {} is read-only", first?.display());
        Some(NodeCondition { kind: ConditionKind::DiskReadOnly, text })
    }

    fn is_read_only(&self, dir: &Path) -> bool {
        let Ok(disk) = statvfs(dir) else { return false };
        let is_same_disk =
            |target: &PathBuf| statvfs(target).is_ok_and(|it| it.filesystem_id() == disk.filesystem_id());
        disk.flags().contains(FsFlags::ST_RDONLY) || self.stopped.iter().any(is_same_disk)
    }
}

/// As ext4 says since Linux 6.15.
fn has_stopped_writing(mount: &Mount) -> bool {
    mount.super_options.split(',').any(|option| matches!(option, "emergency_ro" | "shutdown"))
}
