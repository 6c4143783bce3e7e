//! Volumes that groups request and tasks mount.

use orch_go_json::GoJson;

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
