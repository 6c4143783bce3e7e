//! The volumes of a pod.

use orch_import::{CsiVolumeFile, quoted};

use super::Pod;
use super::value::Value;
use crate::claims::{self, BUILTIN_NFS, Backing, Claim, ClaimedVolume};
use crate::field::Field;
use crate::object::{Kind, ObjectId, is_label};

const DEFAULT_MODE: i64 = 0o644;

#[derive(Clone)]
pub(super) struct ProjectedFile<'a> {
    pub(super) path: &'a str,
    pub(super) value: Value,
    pub(super) is_binary: bool,
    pub(super) mode: i64,
}

#[derive(Clone)]
pub(super) enum PodVolume<'a> {
    Empty,
    /// Of ConfigMaps, Secrets and the downward API.
    Files {
        files: Vec<ProjectedFile<'a>>,
        has_secrets: bool,
    },
    HostPath {
        path: &'a str,
        is_created: bool,
    },
    /// The group has a volume of the same name.
    Claim {
        is_read_only: bool,
    },
    /// It has been refused, or is waited for.
    Missing,
}

/// A path below a volume.
pub(super) fn is_relative(path: &str) -> bool {
    !path.is_empty() && !path.starts_with('/') && !path.contains('\0') && path.split('/').all(|part| part != "..")
}

impl<'a> Pod<'a, '_> {
    pub(super) fn read_volumes(&mut self, volumes: &Field<'a>) {
        for volume in volumes.list() {
            let volume = volume.named("Volume");
            let name = volume.get("name").checked(is_label, "a name of lower-case letters, digits and `-`");
            // The claim template of a StatefulSet wins over a volume of its name.
            if self.workload.group().volumes.get(name).is_some_and(|request| request.per_alloc) {
                volume.skip();
                continue;
            }
            let read = self.volume(name, &volume);
            if self.volumes.insert(name, read).is_some() {
                volume.fail("two volumes have this name");
            }
        }
    }

    fn volume(&mut self, name: &str, volume: &Field<'a>) -> PodVolume<'a> {
        let types =
            ["emptyDir", "configMap", "secret", "projected", "downwardAPI", "hostPath", "persistentVolumeClaim", "nfs"];
        let Some((kind, source)) =
            types.into_iter().map(|kind| (kind, volume.get(kind))).find(|(_, source)| source.exists())
        else {
            // The default type. Any other has a row in the table, or none.
            return PodVolume::Empty;
        };
        match kind {
            "emptyDir" => {
                source.get("medium").warn_if_set("the directory is on the node's disk");
                source.get("sizeLimit").warn_if_set("the directory has no limit");
                PodVolume::Empty
            }
            "hostPath" => {
                let path = source.get("path").checked(|path| path.starts_with('/'), "an absolute path");
                let written = source.get("type");
                let kinds = [
                    "",
                    "DirectoryOrCreate",
                    "Directory",
                    "FileOrCreate",
                    "File",
                    "Socket",
                    "CharDevice",
                    "BlockDevice",
                ];
                let kind = written.choice(&kinds);
                if kind == "FileOrCreate" {
                    written.warn("the file must exist");
                }
                PodVolume::HostPath { path, is_created: ["", "DirectoryOrCreate"].contains(&kind) }
            }
            "persistentVolumeClaim" | "nfs" => {
                let is_read_only = source.get("readOnly").flag();
                let claim = if kind == "nfs" {
                    Some(self.share(name, &source))
                } else {
                    self.claim(source.get("claimName").text())
                };
                let Some(claim) = claim else { return PodVolume::Missing };
                self.workload.group_mut().volumes.insert(name.to_owned(), claim.request(name));
                self.workload.claims.push(claim);
                PodVolume::Claim { is_read_only }
            }
            _ => self.files(kind, &source),
        }
    }

    fn claim(&mut self, name: &str) -> Option<Claim> {
        let id = ObjectId::new(Kind::PersistentVolumeClaim, name);
        match self.surroundings.claims.get(name) {
            Some(Ok(claim)) => {
                self.workload.related.insert(id);
                // Its attributes are those of one object.
                let bytes = if matches!(claim.backing, Backing::Csi(_)) { 4096 } else { 256 };
                return self.surroundings.report.spend(bytes).then(|| claim.clone());
            }
            Some(Err(missing)) => self.workload.waits_for.insert(missing.clone()),
            None => self.workload.waits_for.insert(id.to_string()),
        };
        None
    }

    fn share(&mut self, name: &str, nfs: &Field<'a>) -> Claim {
        let owner = nfs.object.id.clone();
        let file = CsiVolumeFile::share("", BUILTIN_NFS, nfs.get("server").text(), nfs.get("path").text());
        let name = claims::volume_name(&format!("{}_{name}", owner.name), self.surroundings.namespace);
        let volume = ClaimedVolume { owner, name, is_per_instance: false, is_retained: true };
        let claim = Claim { volume, backing: Backing::Csi(Box::new(file)), is_shared: true };
        self.workload.own_claims.push(claim.clone());
        claim
    }

    fn files(&mut self, kind: &'static str, source: &Field<'a>) -> PodVolume<'a> {
        let mode = mode(&source.get("defaultMode")).unwrap_or(DEFAULT_MODE);
        let mut files = Vec::new();
        let mut has_secrets = kind == "secret";
        if kind == "projected" {
            for part in source.get("sources").list() {
                part.get("serviceAccountToken").warn_if_set("no token is mounted, because there is no Kubernetes API");
                for kind in ["configMap", "secret", "downwardAPI"] {
                    let source = part.get(kind);
                    has_secrets |= kind == "secret" && source.exists();
                    files.extend(self.projection(kind, "name", &source, mode));
                }
            }
        } else {
            files = self.projection(kind, if kind == "secret" { "secretName" } else { "name" }, source, mode);
        }
        // The last of a path wins.
        files.reverse();
        files.sort_by_key(|file| file.path);
        files.dedup_by_key(|file| file.path);
        PodVolume::Files { files, has_secrets }
    }

    fn projection(
        &mut self,
        kind: &str,
        name_key: &'static str,
        source: &Field<'a>,
        default_mode: i64,
    ) -> Vec<ProjectedFile<'a>> {
        let items = source.get("items").list();
        let file = |item: &Field<'a>, value: Value, is_binary: bool| {
            let path = item.get("path").checked(is_relative, "a relative path without `..`");
            ProjectedFile { path, value, is_binary, mode: mode(&item.get("mode")).unwrap_or(default_mode) }
        };
        if kind == "downwardAPI" || !source.exists() {
            let of_field = |item: &Field<'a>| {
                let reference = item.get("fieldRef");
                item.get("resourceFieldRef").refuse_if_set("only `env` can have it");
                let value = if reference.exists() { self.field_value(&reference) } else { None };
                file(item, value.unwrap_or_default(), false)
            };
            return items.iter().map(of_field).collect();
        }
        let id =
            ObjectId::new(if kind == "secret" { Kind::Secret } else { Kind::ConfigMap }, source.get(name_key).text());
        let is_optional = source.get("optional").flag();
        let data = self.config(&id, is_optional);
        if items.is_empty() {
            let whole = |(path, datum): (&&'a str, &crate::config::Datum)| ProjectedFile {
                path,
                value: self.value_of(&id, path, datum),
                is_binary: datum.is_binary,
                mode: default_mode,
            };
            return data.into_iter().flatten().map(whole).collect();
        }
        let mut files = Vec::new();
        for item in &items {
            let key = item.get("key").text();
            let datum = data.and_then(|data| data.get(key));
            let value = datum.map(|datum| self.value_of(&id, key, datum)).unwrap_or_default();
            let file = file(item, value, datum.is_some_and(|datum| datum.is_binary));
            if datum.is_some() {
                files.push(file);
            } else if data.is_some() && !is_optional {
                self.workload.waits_for.insert(format!("the key {} in {id}", quoted(key)));
            }
        }
        files
    }
}

fn mode(field: &Field<'_>) -> Option<i64> {
    let mode = field.count()?;
    if mode > 0o777 {
        field.fail("it takes at most 0777, which is 511 without the leading 0");
    }
    Some(mode)
}
