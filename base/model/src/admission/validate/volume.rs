//! Rules about volumes.

use super::Checks;
use crate::csi::{CsiAccess, VolumeUse};
use crate::job::{JobType, TaskGroup, VolumeRequest};

const HOST_ACCESS: [&str; 4] =
    ["single-node-reader-only", "single-node-writer", "single-node-single-writer", "single-node-multi-writer"];
const ATTACHMENT: [&str; 2] = ["file-system", "block-device"];

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup) {
    for (name, volume) in &group.volumes {
        checks.block("volume", name, |checks| check_volume(checks, group, volume));
    }
}

fn check_volume(checks: &mut Checks<'_>, group: &TaskGroup, volume: &VolumeRequest) {
    checks.refuse_if(volume.source.is_empty(), "source", "a volume needs a source");
    match volume.r#type.as_str() {
        "host" => {
            let (access, attachment) = volume.host_modes();
            checks.choice("access_mode", access, &HOST_ACCESS);
            checks.choice("attachment_mode", attachment, &ATTACHMENT);
            checks.refuse_if(volume.mount_options.is_some(), "mount_options", "is only possible for csi volumes");
        }
        "csi" => {
            checks.refuse_if(volume.sticky, "sticky", "is only possible for host volumes");
            checks.choice("access_mode", &volume.access_mode, &CsiAccess::ALL.map(CsiAccess::as_str));
            checks.choice("attachment_mode", &volume.attachment_mode, &ATTACHMENT);
            let raw = volume.attachment_mode == "block-device";
            checks.refuse_if(
                raw && volume.mount_options.is_some(),
                "mount_options",
                "is not possible with attachment_mode block-device",
            );
        }
        other => checks.refuse("type", format!("{other:?} is not one of host, csi")),
    }
    let reads_only = volume.access_mode.ends_with("reader-only");
    checks.refuse_if(reads_only && !volume.read_only, "read_only", "must be true with this access_mode");
    checks.refuse_if(
        volume.csi_use().is_some_and(VolumeUse::is_exclusive) && group.count > 1 && !volume.per_alloc,
        "access_mode",
        "allows only one allocation: lower the group's count or set per_alloc",
    );
    let on_every_node = matches!(checks.kind, Some(JobType::System | JobType::Sysbatch));
    // A claim belongs to an instance number, and all instances of such a job have the same.
    checks.refuse_if(on_every_node && volume.sticky, "sticky", "is not possible in system and sysbatch jobs");
    if volume.per_alloc {
        checks.refuse_if(on_every_node, "per_alloc", "is not possible in system and sysbatch jobs");
        let canaries = group.update.as_ref().is_some_and(|update| update.canary() > 0);
        checks.refuse_if(canaries, "per_alloc", "is not possible with canaries");
        checks.refuse_if(volume.sticky, "sticky", "cannot be combined with per_alloc");
    }
}
