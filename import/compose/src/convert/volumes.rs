//! The volumes of a project, as files for `orch volume create` and `register`.

use orch_import::{CsiVolumeFile, Siting, Volume, VolumeKind};
use orch_model::Job;
use orch_model::volume::HostVolume;

use super::Translator;
use crate::Project;
use crate::item::Item;

/// That of the engine's volumes. The image's directory gives the owner.
const MODE: &str = "0755";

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
        // A node has each name once, whatever the namespace.
        let namespace = if self.namespace.is_empty() { String::new() } else { format!("-in-{}", self.namespace) };
        format!("{}.unnamed{namespace}.{label}", self.name())
    }

    /// Whether `up` has made the volume `name` for a mount without a name, or for a `VOLUME` of an image.
    pub fn is_unnamed_volume(&self, name: &str) -> bool {
        name.starts_with(&self.unnamed_volume(""))
    }

    /// The selected service that has the unnamed volume `name`.
    pub fn service_of_volume(&self, name: &str) -> Option<&str> {
        let label = name.strip_prefix(&self.unnamed_volume(""))?;
        let names = self.root.entries_at("services").map(|(service, _)| service);
        let all = names.chain(self.unselected.keys().map(String::as_str));
        // `web` is not the owner of a volume of `web.test`.
        let owners = all.filter(|service| label.strip_prefix(service).is_some_and(|path| path.starts_with('.')));
        owners.max_by_key(|service| service.len()).filter(|service| self.service(service).is_some())
    }
}

impl Translator<'_> {
    /// The files of the project's volumes. Takes their keys out of `declarations`.
    pub(super) fn volumes(&mut self, declarations: &mut Item, jobs: &[Job]) -> Vec<Volume> {
        let mut sitings = Siting::of_all(jobs);
        let mut volumes = Vec::new();
        for (_, declared) in declarations.entries_mut("volumes") {
            let siting = sitings.remove(declared.text_at("name")).unwrap_or_default();
            volumes.push(self.declared_volume(declared, &siting));
        }
        for name in std::mem::take(&mut self.unnamed_volumes) {
            volumes.push(sitings.remove(name.as_str()).unwrap_or_default().new_volume(&name, MODE));
        }
        volumes
    }

    /// Gives an `access_mode` to the volumes that the files let several containers write to.
    pub(super) fn state_shared_volumes(&self, jobs: &mut [Job], volumes: &[Volume]) {
        let mut shared = orch_import::volumes_of_several_groups(&*jobs);
        // Other projects may use an external volume, and the container of `run` works beside those of its service.
        let has_other_writers =
            |volume: &&Volume| volume.kind == VolumeKind::External || self.options.one_off.is_some();
        shared.extend(volumes.iter().filter(has_other_writers).map(|volume| volume.name.clone()));
        for job in jobs {
            orch_import::state_several_writers(job, &shared);
        }
    }

    fn declared_volume(&mut self, declared: &mut Item, siting: &Siting<'_>) -> Volume {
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
        match kind {
            VolumeKind::Share | VolumeKind::Provisioned => share(name.text(), &options).volume(),
            VolumeKind::Registered => Volume::at_path(name.text(), options.text_at("device")),
            VolumeKind::Created | VolumeKind::External => Volume { kind, ..siting.new_volume(name.text(), MODE) },
        }
    }
}

/// `o` has the options of `mount`, and `device` is `:/PATH` for NFS and `//SERVER/SHARE` for SMB.
fn share(name: &str, options: &Item) -> CsiVolumeFile {
    let is_smb = options.text_at("type") == "cifs";
    let device = options.text_at("device");
    let parts = if is_smb { device.trim_start_matches('/').split_once('/') } else { device.split_once(':') };
    let (server, share) = parts.unwrap_or(("", device));
    let mut file = CsiVolumeFile::share(name, if is_smb { "builtin-smb" } else { "builtin-nfs" }, server, share);
    for flag in options.text_at("o").split_terminator(',') {
        match flag.split_once('=') {
            Some(("addr", address)) => drop(file.context.insert("server".to_owned(), address.to_owned())),
            Some((key @ ("username" | "password" | "domain"), value)) => {
                drop(file.secrets.insert(key.to_owned(), value.to_owned()))
            }
            _ => file.mount_flags.push(flag.to_owned()),
        }
    }
    file
}
