//! The volumes of a project, as files for `orch volume create` and `register`.

use std::collections::BTreeMap;

use orch_hcl::BodyWriter;
use orch_model::Job;
use orch_model::job::{Constraint, TaskGroup};
use orch_model::volume::HostVolume;

use super::sizes::MAX_CONSTRAINTS;
use super::{HOME_ATTRIBUTE, Translator};
use crate::Project;
use crate::item::Item;

pub(super) const SHARED_ACCESS: &str = "multi-node-multi-writer";

/// Of one group. It bounds the lists, whose sum is the square of a group's volumes.
const MAX_NEIGHBOURS: usize = 16;

/// A volume of the project.
#[derive(Clone, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub kind: VolumeKind,
    /// Its file for `orch volume create` or `register`, in HCL. That of a share may have a password.
    pub text: String,
    /// The volumes that services mount together with it, so that one node needs them all.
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
    /// A directory of an NFS or SMB server.
    Share,
}

pub(super) fn is_share(declared: &Item) -> bool {
    ["nfs", "nfs4", "cifs"].contains(&declared.text_at("driver_opts.type"))
}

pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
        && name.len() <= HostVolume::MAX_NAME
}

impl Project {
    /// The name in the cluster of a volume that has none in the files. The name of a project has no dot.
    pub(super) fn unnamed_volume(&self, label: &str) -> String {
        format!("{}.unnamed.{label}", self.name())
    }

    /// Whether `up` has made the volume `name` for a mount without a name, or for a `VOLUME` of an image.
    pub fn is_unnamed_volume(&self, name: &str) -> bool {
        name.starts_with(&self.unnamed_volume(""))
    }
}

/// What the groups that mount a volume ask of its node.
#[derive(Default)]
struct Siting<'a> {
    constraints: Vec<&'a Constraint>,
    neighbours: Vec<String>,
}

impl<'a> Siting<'a> {
    fn of_all(jobs: &'a [Job]) -> BTreeMap<&'a str, Self> {
        let mut sitings: BTreeMap<&str, Self> = BTreeMap::new();
        for group in jobs.iter().flat_map(|job| &job.task_groups) {
            for request in group.volumes.values() {
                sitings.entry(&request.source).or_default().add(group);
            }
        }
        sitings
    }

    fn add(&mut self, group: &'a TaskGroup) {
        // The group may leave its home later, when its image is pushed.
        let is_of_user = |rule: &&Constraint| rule.l_target != HOME_ATTRIBUTE && rule.operand != "distinct_property";
        for rule in group.constraints.iter().filter(is_of_user) {
            if self.constraints.len() < MAX_CONSTRAINTS && !self.constraints.contains(&rule) {
                self.constraints.push(rule);
            }
        }
        let sources = group.volumes.values().filter(|request| request.r#type == "host").map(|request| &request.source);
        self.neighbours.extend(sources.take(MAX_NEIGHBOURS).cloned());
    }
}

impl Translator<'_> {
    /// The files of the project's volumes. Takes their keys out of `declarations`.
    pub(super) fn volumes(&mut self, declarations: &mut Item, jobs: &[Job]) -> Vec<Volume> {
        let mut sitings = Siting::of_all(jobs);
        let mut volumes = Vec::new();
        for (_, declared) in declarations.entries_mut("volumes") {
            let siting = sitings.remove(declared.text_at("name")).unwrap_or_default();
            volumes.push(self.declared_volume(declared, siting));
        }
        for name in std::mem::take(&mut self.unnamed_volumes) {
            let Siting { constraints, neighbours } = sitings.remove(name.as_str()).unwrap_or_default();
            let text = orch_hcl::write(|file| write_host_volume(file, &name, None, &constraints));
            volumes.push(Volume { name, kind: VolumeKind::Created, text, neighbours });
        }
        volumes
    }

    fn declared_volume(&mut self, declared: &mut Item, siting: Siting<'_>) -> Volume {
        let is_shared = is_share(declared);
        let [name, external, driver, options] =
            ["name", "external", "driver", "driver_opts"].map(|key| declared.take(key).unwrap_or_default());
        if !is_valid_name(name.text()) {
            self.report.fail(
                "volumes.name",
                name.place,
                "it takes letters, digits, `.`, `_` and `-`, and a letter or digit first",
            );
        }
        if !["", "local"].contains(&driver.text()) {
            self.report.refuse(
                "volumes.driver",
                driver.place,
                "orch has no plugins of the engine: use a CSI volume in a job",
            );
        }
        let is_bound = options.text_at("o").split(',').any(|flag| flag == "bind" || flag == "rbind");
        let kind = if is_shared {
            VolumeKind::Share
        } else if is_bound && options.text_at("device").starts_with('/') {
            VolumeKind::Registered
        } else if external.is_zero() {
            VolumeKind::Created
        } else {
            VolumeKind::External
        };
        if kind == VolumeKind::Created && !options.is_zero() {
            self.report.refuse(
                "volumes.driver_opts",
                options.place,
                "orch mounts nfs, cifs, and `bind` of an absolute path",
            );
        }
        let is_known = |flag: &str| ["bind", "rbind", "ro", "rw"].contains(&flag);
        if kind == VolumeKind::Registered && !options.text_at("o").split(',').all(is_known) {
            self.report.refuse("volumes.driver_opts", options.place, "with `bind`, only the flag `ro` has an effect");
        }
        let text = orch_hcl::write(|file| match kind {
            VolumeKind::Share => write_share(file, name.text(), &options),
            _ => write_host_volume(
                file,
                name.text(),
                Some(options.text_at("device")).filter(|_| kind == VolumeKind::Registered),
                &siting.constraints,
            ),
        });
        Volume { name: name.text().to_owned(), kind, text, neighbours: siting.neighbours }
    }
}

fn write_host_volume(file: &mut BodyWriter, name: &str, path: Option<&str>, constraints: &[&Constraint]) {
    file.attribute("type", &"host".into());
    file.attribute("name", &name.into());
    if let Some(path) = path {
        file.attribute("host_path", &path.into());
    } else {
        file.attribute("plugin_id", &"mkdir".into());
        file.attribute("migrate", &true.into());
        file.block("parameters", |parameters| parameters.attribute("mode", &"0755".into()));
        for rule in constraints {
            file.block("constraint", |block| {
                block.attribute("attribute", &rule.l_target.as_str().into());
                block.attribute("operator", &rule.operand.as_str().into());
                block.attribute("value", &rule.r_target.as_str().into());
            });
        }
    }
    write_capability(file, "single-node-writer");
}

/// `o` has the options of `mount`, and `device` is `:/PATH` for NFS and `//SERVER/SHARE` for SMB.
fn write_share(file: &mut BodyWriter, name: &str, options: &Item) {
    let is_smb = options.text_at("type") == "cifs";
    let device = options.text_at("device");
    let parts = if is_smb { device.trim_start_matches('/').split_once('/') } else { device.split_once(':') };
    let (server, share) = parts.unwrap_or(("", device));
    let mut context = BTreeMap::from([("server".to_owned(), server.into()), ("share".to_owned(), share.into())]);
    let mut secrets = BTreeMap::new();
    let mut flags = Vec::new();
    for flag in options.text_at("o").split_terminator(',') {
        match flag.split_once('=') {
            Some(("addr", address)) => drop(context.insert("server".to_owned(), address.into())),
            Some((key @ ("username" | "password" | "domain"), value)) => {
                drop(secrets.insert(key.to_owned(), value.into()))
            }
            _ => flags.push(flag.into()),
        }
    }
    file.attribute("type", &"csi".into());
    file.attribute("id", &name.into());
    file.attribute("plugin_id", &if is_smb { "builtin-smb" } else { "builtin-nfs" }.into());
    file.map_or_block("context", context);
    if !secrets.is_empty() {
        file.map_or_block("secrets", secrets);
    }
    if !flags.is_empty() {
        file.block("mount_options", |mount| mount.attribute("mount_flags", &flags.into()));
    }
    write_capability(file, SHARED_ACCESS);
}

fn write_capability(file: &mut BodyWriter, access_mode: &str) {
    file.block("capability", |capability| {
        capability.attribute("access_mode", &access_mode.into());
        capability.attribute("attachment_mode", &"file-system".into());
    });
}
