//! Volumes and their mounts.

use std::collections::BTreeMap;

use orch_hcl::BodyWriter;
use orch_model::job::{CsiMountOptions, VolumeMount, VolumeRequest};

use super::{Block, Body, Field, Label, block};

impl Field for BTreeMap<String, VolumeRequest> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        let mut volumes = Self::new();
        for block in body.labelled(key, "name") {
            if volumes.contains_key(block.label()) {
                block.refuse_block(&format!("volume {:?} is defined twice", block.label()));
            } else {
                volumes.insert(block.label().to_owned(), VolumeRequest::read_block(block));
            }
        }
        Some(volumes)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        self.values().for_each(|volume| volume.write(key, out));
    }
}

block!(VolumeRequest {
    name: Label,
    r#type: "type",
    source: "source",
    read_only: "read_only",
    access_mode: "access_mode",
    attachment_mode: "attachment_mode",
    per_alloc: "per_alloc",
    sticky: "sticky",
    mount_options: "mount_options"
});

block!(CsiMountOptions { fs_type: "fs_type", mount_flags: "mount_flags" });

block!(VolumeMount {
    volume: "volume",
    destination: "destination",
    read_only: "read_only",
    propagation_mode: "propagation_mode",
    selinux_label: "selinux_label",
    copy_image: "copy_image",
    sub_path: "sub_path"
});
