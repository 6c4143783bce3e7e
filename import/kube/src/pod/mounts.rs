//! The `volumeMounts` of a container.

use std::path::Path;

use orch_import::{literal, verbatim};
use orch_model::job::{Task, Template, VolumeMount};
use serde_json::{Map, json};

use super::env::Environment;
use super::volumes::{PodVolume, ProjectedFile, is_relative};
use super::{DriverOptions as _, Pod};
use crate::field::Field;

/// One entry of `volumeMounts`, with its paths as a job has them.
#[derive(Clone)]
struct Mount<'a> {
    volume: &'a str,
    target: String,
    /// Empty for the whole volume.
    part: String,
    is_read_only: bool,
    propagation: &'static str,
}

impl<'a> Pod<'a, '_> {
    pub(super) fn mounts(&self, mounts: &Field<'a>, environment: &Environment<'_>, task: &mut Task) {
        let written = mounts.list();
        let mounts: Vec<Mount<'_>> = written.iter().map(|written| read(written, environment)).collect();
        for (written, mount) in written.iter().zip(mounts.iter().cloned()) {
            let below = |root: String| {
                if mount.part.is_empty() { root } else { format!("{}/{}", root.trim_end_matches('/'), mount.part) }
            };
            match self.volumes.get(mount.volume) {
                Some(PodVolume::Empty) => bind(&below(format!("../alloc/empty/{}", mount.volume)), true, &mount, task),
                Some(PodVolume::HostPath { path, is_created }) => {
                    bind(&below(literal(path)), *is_created || !mount.part.is_empty(), &mount, task);
                }
                Some(PodVolume::Files { files, has_secrets }) => {
                    let root = format!("{}/volumes/{}", if *has_secrets { "secrets" } else { "local" }, mount.volume);
                    let has_files = self.render(files, &root, &mount.part, task);
                    let source = below(root);
                    self.add_mount_points(&source, &mount, &mounts, task);
                    bind(&source, !has_files, &Mount { is_read_only: true, ..mount }, task);
                }
                Some(PodVolume::Claim { is_read_only }) => {
                    task.volume_mounts
                        .push(of_claim(Mount { is_read_only: mount.is_read_only || *is_read_only, ..mount }));
                }
                Some(PodVolume::Missing) => {}
                None if self.workload.group().volumes.contains_key(mount.volume) => {
                    task.volume_mounts.push(of_claim(mount))
                }
                None => written.fail("the pod has no volume of this name"),
            }
        }
    }

    /// The engine cannot make the mount points of other volumes in a directory that is mounted read-only.
    fn add_mount_points(&self, source: &str, outer: &Mount<'_>, mounts: &[Mount<'_>], task: &mut Task) {
        for inner in mounts.iter().take_while(|_| self.surroundings.report.spend(16)) {
            let Ok(below) = Path::new(&inner.target).strip_prefix(&outer.target) else { continue };
            let Some(below) = below.to_str().filter(|below| is_relative(below)) else { continue };
            let is_file = match self.volumes.get(inner.volume) {
                Some(PodVolume::Files { files, .. }) => files.iter().any(|file| literal(file.path) == inner.part),
                _ => false,
            };
            let point = format!("{source}/{below}");
            let is_within_limit = self.surroundings.report.spend(256 + point.len() + 8 * task.templates.len());
            if is_within_limit && !task.templates.iter().any(|other| Path::new(&other.dest_path).starts_with(&point)) {
                let dest_path = if is_file { point } else { format!("{point}/.keep") };
                task.templates.push(Template { dest_path, ..verbatim(String::new()) });
            }
        }
    }

    /// Gives the task the files at and below `part`. Returns whether there are any.
    fn render(&self, files: &[ProjectedFile<'_>], root: &str, part: &str, task: &mut Task) -> bool {
        let mut has_files = false;
        for file in files {
            if !self.surroundings.report.spend(64) {
                break;
            }
            let path = literal(file.path);
            // A part with variables may be any of them.
            if !part.contains("${") && !Path::new(&path).starts_with(part) {
                continue;
            }
            has_files = true;
            let dest_path = format!("{root}/{path}");
            let is_within_limit = self.surroundings.report.spend(256 + 8 * task.templates.len() + file.value.bytes());
            if !is_within_limit || task.templates.iter().any(|other| other.dest_path == dest_path) {
                continue;
            }
            // Kubernetes gives the files to `fsGroup`, and lets that read them.
            let gid = self.security.fs_group;
            let perms = format!("{:04o}", file.mode | if gid.is_some() { 0o440 } else { 0 });
            task.templates.push(Template { dest_path, perms, gid, ..self.file_template(&file.value, file.is_binary) });
        }
        has_files
    }
}

fn read<'a>(written: &Field<'a>, environment: &Environment<'_>) -> Mount<'a> {
    let target = written.get("mountPath").checked(|path| !path.is_empty(), "a path");
    let part = literal(written.get("subPath").text()) + &environment.setting(&written.get("subPathExpr"));
    if !part.is_empty() && !is_relative(&part) {
        written.fail("its `subPath` must be relative, without `..`");
    }
    let recursion = written.get("recursiveReadOnly");
    if recursion.choice(&["Disabled", "IfPossible", "Enabled"]) == "Enabled" {
        recursion.refuse("mounts below this one may be writable");
    }
    Mount {
        volume: written.get("name").text(),
        target: literal(&format!("/{}", target.trim_start_matches('/'))),
        part: part.split('/').filter(|name| !["", "."].contains(name)).collect::<Vec<_>>().join("/"),
        is_read_only: written.get("readOnly").flag(),
        propagation: written.get("mountPropagation").choice(&["None", "HostToContainer", "Bidirectional"]),
    }
}

fn bind(source: &str, is_created: bool, mount: &Mount<'_>, task: &mut Task) {
    let mut block = json!({"type": "bind", "source": source, "target": mount.target});
    if mount.is_read_only {
        block["readonly"] = json!(true);
    }
    let mut options = Map::from_iter(is_created.then(|| ("create".to_owned(), json!(true))));
    match mount.propagation {
        "HostToContainer" => drop(options.insert("propagation".to_owned(), json!("rslave"))),
        "Bidirectional" => drop(options.insert("propagation".to_owned(), json!("rshared"))),
        _ => {}
    }
    if !options.is_empty() {
        block["bind_options"] = json!([options]);
    }
    task.add("mount", block);
}

fn of_claim(mount: Mount<'_>) -> VolumeMount {
    let propagation_mode = match mount.propagation {
        "HostToContainer" => "host-to-task",
        "Bidirectional" => "bidirectional",
        _ => "",
    };
    VolumeMount {
        volume: mount.volume.to_owned(),
        destination: mount.target,
        read_only: mount.is_read_only,
        propagation_mode: propagation_mode.to_owned(),
        sub_path: mount.part,
        ..VolumeMount::default()
    }
}
