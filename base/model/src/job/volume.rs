//! Volumes that groups request and tasks mount.

use orch_go_json::GoJson;

use super::{Job, TaskGroup};

/// A volume that a group requests.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VolumeRequest {
    /// Name of the volume in the group.
    pub name: String,
    /// `host` or `csi`.
    pub r#type: String,
    /// Name of the host volume, or ID of the CSI volume.
    pub source: String,
    /// Whether the volume is only read.
    pub read_only: bool,
    /// Whether replacements of an allocation use the same volume. Host volumes only.
    pub sticky: bool,
    /// Access mode, such as `single-node-writer`.
    pub access_mode: String,
    /// `file-system` or `block-device`.
    pub attachment_mode: String,
    /// Mount options. CSI volumes only.
    pub mount_options: Option<CsiMountOptions>,
    /// Whether each allocation uses a volume of its own, named `<source>[<index>]`.
    pub per_alloc: bool,
}

impl VolumeRequest {
    /// Access mode and attachment mode of a host volume, with their defaults.
    pub(crate) fn host_modes(&self) -> (&str, &str) {
        let access = if self.read_only { "single-node-reader-only" } else { "single-node-writer" };
        (
            if self.access_mode.is_empty() { access } else { &self.access_mode },
            if self.attachment_mode.is_empty() { "file-system" } else { &self.attachment_mode },
        )
    }

    /// Whether it has no modes, and `stored` has both. Releases up to 0.2.0 stored the defaults that a file omitted.
    pub const fn omits_modes_of(&self, stored: &Self) -> bool {
        self.access_mode.is_empty() && self.attachment_mode.is_empty() && !stored.attachment_mode.is_empty()
    }
}

/// Whether a volume (the first argument) is to be worded like another.
type Rewording = fn(&VolumeRequest, &VolumeRequest) -> bool;

impl TaskGroup {
    /// Whether the `volume` block with this label asks for a host volume to which a task may write.
    pub fn writes_to_host_volume(&self, label: &str) -> bool {
        if self.volumes.get(label).is_none_or(|request| request.r#type != "host" || request.read_only) {
            return false;
        }
        let all_mounts = self.tasks.iter().flat_map(|task| &task.volume_mounts);
        let mut mounts = all_mounts.filter(|mount| mount.volume == label).peekable();
        // Without a mount, a task may use the volume's path on the host.
        mounts.peek().is_none() || mounts.any(|mount| !mount.read_only)
    }

    /// Like [`Job::word_volumes_like`], for one group.
    pub(crate) fn word_volumes_like(&mut self, other: &Self, applies: Rewording) {
        for (name, volume) in self.volumes.iter_mut().filter(|(_, volume)| volume.r#type == "host") {
            let Some(theirs) = other.volumes.get(name) else { continue };
            if volume.host_modes() == theirs.host_modes() && applies(volume, theirs) {
                volume.access_mode.clone_from(&theirs.access_mode);
                volume.attachment_mode.clone_from(&theirs.attachment_mode);
            }
        }
    }
}

impl Job {
    /// Gives host volumes the modes that they have in `other`, where both mean the same because one omits a default.
    pub fn word_volumes_like(&mut self, other: &Self, applies: Rewording) {
        for group in self.task_groups.iter_mut().filter(|group| !group.volumes.is_empty()) {
            if let Some(theirs) = other.group(&group.name) {
                group.word_volumes_like(theirs, applies);
            }
        }
    }
}

/// A volume that is mounted in a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VolumeMount {
    /// Name of the volume in the group.
    pub volume: String,
    /// Path inside the task.
    pub destination: String,
    /// Whether to mount the volume read-only.
    pub read_only: bool,
    /// `private` (default), `host-to-task` or `bidirectional`.
    pub propagation_mode: String,
    /// SELinux label: `z` (shared) or `Z` (private); default: none.
    #[json(rename = "SELinuxLabel")]
    pub selinux_label: String,
    /// Whether an empty volume first gets the files and the owner that the task's image has at the destination.
    #[json(omit_empty)]
    pub copy_image: bool,
    /// A file or directory in the volume to mount in its place. A missing directory is created.
    #[json(omit_empty)]
    pub sub_path: String,
}

/// Mount options of a CSI volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiMountOptions {
    /// File system type.
    #[json(rename = "FSType")]
    pub fs_type: String,
    /// Mount flags.
    pub mount_flags: Vec<String>,
}
