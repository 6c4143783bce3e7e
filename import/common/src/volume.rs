//! Files for `orch volume create` and `register`.

use std::collections::BTreeMap;

use orch_hcl::BodyWriter;
use orch_model::Job;
use orch_model::job::{Constraint, TaskGroup};

use crate::HOME_ATTRIBUTE;

pub const SHARED_ACCESS: &str = "multi-node-multi-writer";

/// Of one group. It bounds the lists, whose sum is the square of a group's volumes.
const MAX_NEIGHBOURS: usize = 16;
/// Of one volume. The scheduler still checks all constraints of a group.
const MAX_CONSTRAINTS: usize = 32;

/// A volume that jobs need.
#[derive(Clone, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub kind: VolumeKind,
    /// Its file for `orch volume create` or `register`, in HCL. That of a share may have a password.
    pub text: String,
    /// The volumes that groups mount together with it, so that one node needs them all.
    pub neighbours: Vec<String>,
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").field("name", &self.name).field("kind", &self.kind).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeKind {
    /// A host volume that belongs to the project.
    Created,
    /// A host volume that must exist, and that outlives the project.
    External,
    /// A host volume at a given path.
    Registered,
    /// A CSI volume that exists, such as a directory of an NFS or SMB server.
    Share,
    /// A CSI volume that its plugin creates.
    Provisioned,
}

impl Volume {
    /// A directory that a node has.
    pub fn at_path(name: &str, path: &str) -> Self {
        let text = host_volume_file(name, |file| file.attribute("host_path", &path.into()));
        Self { name: name.to_owned(), kind: VolumeKind::Registered, text, neighbours: Vec::new() }
    }
}

/// What the groups that mount a volume ask of its node.
#[derive(Debug, Default)]
pub struct Siting<'a> {
    constraints: Vec<&'a Constraint>,
    neighbours: Vec<String>,
}

impl<'a> Siting<'a> {
    /// By the sources of the volumes.
    pub fn of_all(jobs: impl IntoIterator<Item = &'a Job>) -> BTreeMap<&'a str, Self> {
        let mut sitings: BTreeMap<&str, Self> = BTreeMap::new();
        for group in jobs.into_iter().flat_map(|job| &job.task_groups) {
            for request in group.volumes.values() {
                sitings.entry(&request.source).or_default().add(group);
            }
        }
        sitings
    }

    /// A new host volume whose directory has that mode.
    pub fn new_volume(&self, name: &str, mode: &str) -> Volume {
        let text = host_volume_file(name, |file| {
            file.attribute("plugin_id", &"mkdir".into());
            file.attribute("migrate", &true.into());
            file.block("parameters", |parameters| parameters.attribute("mode", &mode.into()));
            for rule in &self.constraints {
                file.block("constraint", |block| {
                    block.attribute("attribute", &rule.l_target.as_str().into());
                    block.attribute("operator", &rule.operand.as_str().into());
                    block.attribute("value", &rule.r_target.as_str().into());
                });
            }
        });
        Volume { name: name.to_owned(), kind: VolumeKind::Created, text, neighbours: self.neighbours.clone() }
    }

    fn add(&mut self, group: &'a TaskGroup) {
        // The group may leave its home later, when its image is pushed.
        let is_of_user = |rule: &&Constraint| rule.l_target != HOME_ATTRIBUTE && !rule.operand.starts_with("distinct_");
        for rule in group.constraints.iter().filter(is_of_user) {
            if self.constraints.len() < MAX_CONSTRAINTS && !self.constraints.contains(&rule) {
                self.constraints.push(rule);
            }
        }
        let sources = group.volumes.values().filter(|request| request.r#type == "host").map(|request| &request.source);
        self.neighbours.extend(sources.take(MAX_NEIGHBOURS).cloned());
    }
}

fn host_volume_file(name: &str, write_origin: impl FnOnce(&mut BodyWriter)) -> String {
    orch_hcl::write(|file| {
        file.attribute("type", &"host".into());
        file.attribute("name", &name.into());
        write_origin(file);
        write_capability(file, "single-node-writer");
    })
}

/// The keys of a CSI volume's file. Empty ones are left out.
#[derive(Clone, Default)]
pub struct CsiVolumeFile {
    pub id: String,
    pub plugin_id: String,
    /// Set for a volume that the plugin is to create.
    pub capacity_bytes: Option<i64>,
    pub external_id: String,
    pub access_mode: &'static str,
    pub context: BTreeMap<String, String>,
    pub parameters: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, String>,
    pub fs_type: String,
    pub mount_flags: Vec<String>,
}

impl std::fmt::Debug for CsiVolumeFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CsiVolumeFile").field("id", &self.id).finish_non_exhaustive()
    }
}

impl CsiVolumeFile {
    /// A directory of a file server.
    pub fn share(id: &str, plugin_id: &str, server: &str, share: &str) -> Self {
        let context = [("server".to_owned(), server.to_owned()), ("share".to_owned(), share.to_owned())].into();
        Self {
            id: id.to_owned(),
            plugin_id: plugin_id.to_owned(),
            access_mode: SHARED_ACCESS,
            context,
            ..Self::default()
        }
    }

    pub fn volume(self) -> Volume {
        let kind = if self.capacity_bytes.is_some() { VolumeKind::Provisioned } else { VolumeKind::Share };
        let text = orch_hcl::write(|file| {
            file.attribute("type", &"csi".into());
            file.attribute("id", &self.id.as_str().into());
            file.attribute("plugin_id", &self.plugin_id.as_str().into());
            if let Some(bytes) = self.capacity_bytes {
                file.attribute("name", &self.id.as_str().into());
                file.attribute("capacity_min", &bytes.to_string().as_str().into());
            }
            if !self.external_id.is_empty() {
                file.attribute("external_id", &self.external_id.as_str().into());
            }
            for (name, map) in
                [("context", &self.context), ("parameters", &self.parameters), ("secrets", &self.secrets)]
            {
                if !map.is_empty() {
                    file.map_or_block(
                        name,
                        map.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect(),
                    );
                }
            }
            if !self.fs_type.is_empty() || !self.mount_flags.is_empty() {
                file.block("mount_options", |mount| self.write_mount_options(mount));
            }
            write_capability(file, self.access_mode);
        });
        Volume { name: self.id, kind, text, neighbours: Vec::new() }
    }

    fn write_mount_options(&self, mount: &mut BodyWriter) {
        if !self.fs_type.is_empty() {
            mount.attribute("fs_type", &self.fs_type.as_str().into());
        }
        if !self.mount_flags.is_empty() {
            let flags: Vec<orch_hcl::Value> = self.mount_flags.iter().map(|flag| flag.as_str().into()).collect();
            mount.attribute("mount_flags", &flags.into());
        }
    }
}

fn write_capability(file: &mut BodyWriter, access_mode: &str) {
    file.block("capability", |capability| {
        capability.attribute("access_mode", &access_mode.into());
        capability.attribute("attachment_mode", &"file-system".into());
    });
}
