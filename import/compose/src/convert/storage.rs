//! The mounts of a service.

use std::path::Path;

use orch_import::{Place, SHARED_ACCESS, literal, quoted};
use orch_model::job::{VolumeMount, VolumeRequest};
use serde_json::{Map, Value as Json, json};

use super::sizes::MAX_VOLUMES;
use super::volumes::{is_share, is_valid_name};
use super::{Draft, Translator};
use crate::item::Item;
use crate::paths::is_of_windows;

/// An image may declare these as volumes, but programs expect nothing of them after a restart.
const TEMPORARY: [&str; 4] = ["/tmp", "/run", "/var/run", "/var/tmp"];

impl Translator<'_> {
    pub(super) fn storage(&mut self, draft: &mut Draft<'_>) {
        let of_image = self.uncovered_image_volumes(draft);
        let mut mounts = draft.keys.take("volumes").unwrap_or_default();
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
                    let copy_image = mount.take("volume.nocopy").unwrap_or_default().is_zero();
                    let wanted = VolumeMount { read_only, copy_image, ..Default::default() };
                    if self.mount_unnamed(draft, target.text(), wanted, target.place) {
                        continue;
                    }
                    Map::from_iter((!copy_image).then(|| ("no_copy".to_owned(), json!(true))))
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
        for path in of_image {
            self.mount_unnamed(draft, &path, VolumeMount { copy_image: true, ..Default::default() }, draft.keys.place);
        }
    }

    /// The paths in the image's `VOLUME` lines at which the service mounts nothing.
    fn uncovered_image_volumes(&self, draft: &Draft<'_>) -> Vec<String> {
        let mounts = draft.keys.list_at("volumes").iter().map(|mount| mount.text_at("target"));
        let in_memory = draft.keys.list_at("tmpfs").iter().filter_map(|entry| entry.text().split(':').next());
        let covered: Vec<&Path> = mounts.chain(in_memory).chain(TEMPORARY).map(Path::new).collect();
        let declared = self.options.images.get(draft.name).into_iter().flat_map(|image| &image.volumes);
        declared.filter(|path| path.starts_with('/') && !covered.contains(&Path::new(path))).cloned().collect()
    }

    /// Gives `path` a host volume, because the engine's own volumes end with the allocation.
    ///
    /// Returns false if the engine has to make the volume: two instances would share a host volume.
    fn mount_unnamed(&mut self, draft: &mut Draft<'_>, path: &str, mount: VolumeMount, place: Place) -> bool {
        if self.options.one_off.is_some() {
            return false;
        }
        let label = format!("{}{}", draft.name, path.trim_end_matches('/').replace('/', "."));
        let source = self.project.unnamed_volume(&label);
        let may_run_twice = draft.is_global
            || draft.group.count > 1
            || draft.keys.text_at("deploy.update_config.order") == "start-first";
        let is_possible = is_valid_name(&source) && self.unnamed_volumes.len() < MAX_VOLUMES;
        if may_run_twice || !is_possible || !self.unnamed_volumes.insert(source.clone()) {
            self.transient_volumes.push(source);
            self.report.warn("volumes", place, format!("each update loses the data in {}", quoted(path)));
            return false;
        }
        let request = VolumeRequest { name: source.clone(), r#type: "host".to_owned(), source, ..Default::default() };
        draft.task.volume_mounts.push(VolumeMount {
            volume: request.name.clone(),
            destination: literal(path),
            ..mount
        });
        draft.group.volumes.insert(request.name.clone(), request);
        true
    }

    fn mount_volume(&mut self, draft: &mut Draft<'_>, mount: VolumeMount) {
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
        } else if draft.is_global {
            self.report.warn("volumes", draft.keys.place, "a global service runs only on the node that has its volume");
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
                "any node may be chosen for the service, with its own files at this path: name one with -node, or in \
                 `deploy.placement`",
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
}
