//! Volumes and other mounts.

use std::collections::BTreeMap;
use std::path::Path;

use orch_hcl::BodyWriter;
use orch_model::job::{VolumeMount, VolumeRequest};
use serde_json::{Map, Value as Json, json};

use super::{Draft, Translator, literal};
use crate::item::Item;
use crate::load::bytes;
use crate::paths::is_of_windows;
use crate::problem::quoted;

const SHARED_ACCESS: &str = "multi-node-multi-writer";

/// A named volume of the project.
#[derive(Clone, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub kind: VolumeKind,
    /// Its file for `orch volume create` or `register`, in HCL. That of a share may have a password.
    pub text: String,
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

fn is_share(declared: &Item) -> bool {
    ["nfs", "nfs4", "cifs"].contains(&declared.text_at("driver_opts.type"))
}

impl Translator<'_> {
    pub(super) fn storage(&mut self, draft: &mut Draft<'_>) {
        self.warn_of_image_volumes(draft);
        let Some(mut mounts) = draft.keys.take("volumes") else { return self.tmpfs(draft) };
        for mount in mounts.elements_mut() {
            let kind = mount.take("type").unwrap_or_default();
            let source = mount.take("source").unwrap_or_default();
            let target = mount.take("target").unwrap_or_default();
            if !target.text().starts_with('/') {
                self.report.fail(
                    "volumes",
                    target.place,
                    "the target must be an absolute path, and a name needs two letters",
                );
            }
            let mut block = Map::from_iter([
                ("type".to_owned(), json!(kind.text())),
                ("target".to_owned(), json!(literal(target.text()))),
            ]);
            let read_only = !mount.take("read_only").unwrap_or_default().is_zero();
            block.extend(read_only.then(|| ("readonly".to_owned(), json!(true))));
            let options = match kind.text() {
                "volume" if !source.is_zero() => {
                    let copy_image = mount.take("volume.nocopy").unwrap_or_default().is_zero();
                    let destination = literal(target.text());
                    let volume = source.text().to_owned();
                    self.mount_volume(
                        draft,
                        VolumeMount { volume, destination, read_only, copy_image, ..Default::default() },
                    );
                    // The short form of a volume may have the options of a bind mount.
                    mount.take("bind");
                    continue;
                }
                "volume" => {
                    self.report.warn("volumes", target.place, "a volume without a name loses its data at each restart");
                    Map::from_iter(
                        mount
                            .take("volume.nocopy")
                            .filter(|flag| !flag.is_zero())
                            .map(|_| ("no_copy".to_owned(), json!(true))),
                    )
                }
                "bind" if self.options.uploads && Path::new(source.text()).starts_with(&self.project.directory) => {
                    match self.upload(draft, Path::new(source.text())) {
                        Ok(path) => drop(block.insert("source".to_owned(), json!(path))),
                        Err(cause) => self.report.fail("volumes", source.place, cause),
                    }
                    // What the service wrote would be lost with its allocation.
                    if block.insert("readonly".to_owned(), json!(true)).is_none() {
                        self.report.warn("volumes", source.place, "uploaded files are read-only");
                    }
                    mount.take("bind");
                    Map::new()
                }
                "bind" => {
                    block.insert("source".to_owned(), json!(literal(source.text())));
                    self.bind_options(draft, mount, &source)
                }
                "tmpfs" => {
                    let option = |key: &str| Some((key.to_owned(), json!(mount.take(&format!("tmpfs.{key}"))?.int()?)));
                    ["size", "mode"].into_iter().filter_map(option).collect()
                }
                _ => {
                    self.report.refuse("volumes.type", kind.place, "the drivers cannot mount this");
                    continue;
                }
            };
            block.extend((!options.is_empty()).then(|| (format!("{}_options", kind.text()), json!([options]))));
            draft.add_block("mount", block.into());
        }
        draft.keys.fields_mut().insert("volumes".to_owned(), mounts);
        self.tmpfs(draft);
    }

    /// Compose keeps such a volume for as long as the service, and a new container here gets a new one.
    fn warn_of_image_volumes(&mut self, draft: &Draft<'_>) {
        let mounts = draft.keys.list_at("volumes").iter().map(|mount| mount.text_at("target"));
        let in_memory = draft.keys.list_at("tmpfs").iter().filter_map(|entry| entry.text().split(':').next());
        let targets: Vec<&Path> = mounts.chain(in_memory).map(Path::new).collect();
        for path in self.options.images.get(draft.name).into_iter().flat_map(|image| &image.volumes) {
            if !targets.iter().any(|target| target.starts_with(path)) {
                let reason =
                    format!("the image keeps data in {}, which each restart loses: mount a named volume", quoted(path));
                self.report.warn("volumes", draft.keys.place, reason);
            }
        }
    }

    fn mount_volume(&self, draft: &mut Draft<'_>, mount: VolumeMount) {
        let Some(declared) = self.project.root.get("volumes").and_then(|volumes| volumes.get(&mount.volume)) else {
            return;
        };
        let source = declared.text_at("name").to_owned();
        let mut request =
            VolumeRequest { name: mount.volume.clone(), r#type: "host".to_owned(), source, ..Default::default() };
        if is_share(declared) {
            request.r#type = "csi".to_owned();
            request.access_mode = SHARED_ACCESS.to_owned();
            request.attachment_mode = "file-system".to_owned();
        }
        draft.group.volumes.insert(mount.volume.clone(), request);
        let read_only = mount.read_only || declared.text_at("driver_opts.o").split(',').any(|flag| flag == "ro");
        draft.task.volume_mounts.push(VolumeMount { read_only, ..mount });
    }

    fn bind_options(&mut self, draft: &mut Draft<'_>, mount: &mut Item, source: &Item) -> Map<String, Json> {
        if is_of_windows(source.text()) || !source.text().starts_with('/') {
            self.report.fail("volumes", source.place, "the source is no path of Linux");
        } else if self.options.is_home_remote && Path::new(source.text()).starts_with(&self.project.directory) {
            let reason = "the node is another machine, which lacks the project's files: send them with -upload";
            self.report.refuse("volumes.source", source.place, reason);
        } else if source.text().ends_with("/docker.sock") {
            self.report.warn(
                "volumes",
                source.place,
                "the engine knows neither the names nor the addresses of services in the mesh",
            );
        } else if self.options.home_node.is_none() && !draft.is_global {
            self.report.warn(
                "volumes",
                source.place,
                "any node may run the service, with its own files at this path: name one with -node",
            );
        }
        self.keep_at_home(draft);
        // The long form creates nothing, unless it has `bind`.
        let is_created =
            mount.get("bind").is_some() && mount.take("bind.create_host_path").is_none_or(|flag| !flag.is_zero());
        let propagation =
            mount.take("bind.propagation").map(|mode| ("propagation".to_owned(), json!(literal(mode.text()))));
        is_created.then(|| ("create".to_owned(), json!(true))).into_iter().chain(propagation).collect()
    }

    /// `PATH[:OPTIONS]`
    fn tmpfs(&mut self, draft: &mut Draft<'_>) {
        for entry in draft.keys.take("tmpfs").unwrap_or_default().list() {
            let (target, written) = entry.text().split_once(':').unwrap_or((entry.text(), ""));
            let mut block = json!({"type": "tmpfs", "target": literal(target)});
            let mut options = Map::new();
            for option in written.split_terminator(',') {
                let (name, value) = option.split_once('=').unwrap_or((option, ""));
                match (name, bytes(value), i64::from_str_radix(value, 8)) {
                    ("size", Some(number), _) | ("mode", _, Ok(number)) => {
                        drop(options.insert(name.to_owned(), json!(number)))
                    }
                    ("ro", ..) => block["readonly"] = json!(true),
                    ("uid" | "gid", ..) => {
                        options.entry("mode").or_insert(json!(0o1777));
                        self.report.warn("tmpfs", entry.place, "root owns it; without a `mode`, any user may write");
                    }
                    // The engine's defaults.
                    ("rw" | "noexec" | "nosuid" | "nodev", ..) => {}
                    _ => self.report.warn("tmpfs", entry.place, "only the options size, mode and ro have an effect"),
                }
            }
            if !options.is_empty() {
                block["tmpfs_options"] = json!([options]);
            }
            draft.add_block("mount", block);
        }
    }

    /// The files of the project's volumes. Takes their keys out of `declarations`.
    pub(super) fn volumes(&mut self, declarations: &mut Item) -> Vec<Volume> {
        declarations.entries_mut("volumes").map(|(_, declared)| self.volume(declared)).collect()
    }

    fn volume(&mut self, declared: &mut Item) -> Volume {
        let is_shared = is_share(declared);
        let [name, external, driver, options] =
            ["name", "external", "driver", "driver_opts"].map(|key| declared.take(key).unwrap_or_default());
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !name.text().bytes().all(is_allowed) || !name.text().starts_with(|first: char| first.is_ascii_alphanumeric())
        {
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
            ),
        });
        Volume { name: name.text().to_owned(), kind, text }
    }
}

fn write_host_volume(file: &mut BodyWriter, name: &str, path: Option<&str>) {
    file.attribute("type", &"host".into());
    file.attribute("name", &name.into());
    if let Some(path) = path {
        file.attribute("host_path", &path.into());
    } else {
        file.attribute("plugin_id", &"mkdir".into());
        file.attribute("migrate", &true.into());
        file.block("parameters", |parameters| parameters.attribute("mode", &"0755".into()));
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
