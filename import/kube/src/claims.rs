//! Claims, persistent volumes and storage classes → volumes.

use std::collections::{BTreeMap, BTreeSet};

use orch_import::{CsiVolumeFile, SHARED_ACCESS, Volume};
use orch_model::job::VolumeRequest;

use crate::field::{Field, Site};
use crate::object::{Object, ObjectId};
use crate::report::Report;
use crate::selector::{Labels, Requirement, Selector};

/// Provisioners that make a directory on a node, as a host volume is.
const LOCAL_PROVISIONERS: [&str; 6] = [
    "rancher.io/local-path",
    "k8s.io/minikube-hostpath",
    "microk8s.io/hostpath",
    "docker.io/hostpath",
    "openebs.io/local",
    "hostpath.csi.k8s.io",
];
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
const NFS_DRIVER: &str = "nfs.csi.k8s.io";
pub(crate) const BUILTIN_NFS: &str = "builtin-nfs";

/// The volumes that `delete -volumes` removes with an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedVolume {
    /// A claim or a StatefulSet.
    pub owner: ObjectId,
    pub name: String,
    /// Whether each instance has a volume `NAME[INDEX]`.
    pub is_per_instance: bool,
    /// Whether the data outlives the claim.
    pub is_retained: bool,
}

/// Where the data of a claim is.
#[derive(Debug, Clone)]
pub(crate) enum Backing {
    /// A new directory on some node.
    NewDirectory,
    Directory {
        path: String,
        host: Option<String>,
    },
    /// Its ID is that of each volume.
    Csi(Box<CsiVolumeFile>),
}

#[derive(Debug, Clone)]
pub(crate) struct Claim {
    pub(crate) volume: ClaimedVolume,
    pub(crate) backing: Backing,
    /// Whether instances on several nodes may use it.
    pub(crate) is_shared: bool,
}

impl Claim {
    pub(crate) fn request(&self, label: &str) -> VolumeRequest {
        let mut request = VolumeRequest {
            name: label.to_owned(),
            r#type: "host".to_owned(),
            source: self.volume.name.clone(),
            per_alloc: self.volume.is_per_instance,
            ..VolumeRequest::default()
        };
        if let Backing::Csi(file) = &self.backing {
            request.r#type = "csi".to_owned();
            request.access_mode = file.access_mode.to_owned();
            request.attachment_mode = "file-system".to_owned();
            request.read_only = file.access_mode.ends_with("reader-only");
        }
        request
    }

    /// `None` for a new directory, whose file depends on the groups that mount it.
    pub(crate) fn given_volume(&self, name: &str) -> Option<Volume> {
        match &self.backing {
            Backing::NewDirectory => None,
            Backing::Directory { path, .. } => Some(Volume::at_path(name, path)),
            Backing::Csi(file) => Some(CsiVolumeFile { id: name.to_owned(), ..(**file).clone() }.volume()),
        }
    }
}

/// A node has each name once, whatever the namespace, and so has a storage system.
pub(crate) fn volume_name(name: &str, namespace: &str) -> String {
    if namespace == orch_model::Namespace::DEFAULT { name.to_owned() } else { format!("{name}.{namespace}") }
}

struct StorageClass {
    /// `None` if its volumes are made by hand.
    backing: Option<Backing>,
    is_retained: bool,
}

struct PersistentVolume<'a> {
    backing: Backing,
    labels: Labels<'a>,
    class: &'a str,
    bytes: i64,
    modes: Vec<&'static str>,
    /// The claim that it is kept for.
    claim: &'a str,
    /// Whether that claim is in another namespace.
    is_foreign: bool,
}

/// The storage that claims can get.
#[derive(Default)]
pub(crate) struct Storage<'a> {
    classes: BTreeMap<&'a str, StorageClass>,
    default_class: Option<&'a str>,
    volumes: BTreeMap<&'a str, PersistentVolume<'a>>,
    /// The persistent volumes that claims have got, or name.
    bound: BTreeSet<&'a str>,
}

impl Storage<'_> {
    /// The persistent volumes that the claims of this namespace have.
    pub(crate) fn bound_volumes(&self) -> impl Iterator<Item = &str> {
        self.bound.iter().copied().filter(|name| self.volumes.get(name).is_some_and(|volume| !volume.is_foreign))
    }
}

fn access_modes(modes: &Field<'_>) -> Vec<&'static str> {
    let choices = ["ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany", "ReadOnlyMany"];
    modes.list().iter().map(|mode| mode.choice(&choices)).collect()
}

fn owned(map: Labels<'_>) -> BTreeMap<String, String> {
    map.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn plugin(driver: &str) -> String {
    if driver == NFS_DRIVER { BUILTIN_NFS } else { driver }.to_owned()
}

fn refuse_block_mode(spec: &Field<'_>) {
    let mode = spec.get("volumeMode");
    if mode.choice(&["Filesystem", "Block"]) == "Block" {
        mode.refuse("containers get file systems, not devices");
    }
}

impl<'a> Storage<'a> {
    pub(crate) fn add_class(&mut self, object: &'a Object, report: &'a Report) {
        let root = Field::of(object, report);
        root.skip_metadata();
        let provisioner = root.get("provisioner");
        let written = root.get("parameters");
        let mut parameters = owned(written.text_map());
        let fs_type = parameters.remove("csi.storage.k8s.io/fstype").unwrap_or_default();
        if parameters.extract_if(.., |key, _| key.starts_with("csi.storage.k8s.io/")).count() > 0 {
            written.refuse("a plugin gets no Secrets from a class: create the volume with `orch volume create`");
        }
        let mount_flags = root.get("mountOptions").texts().into_iter().map(str::to_owned).collect();
        let backing = match provisioner.checked(|name| !name.is_empty(), "the name of a provisioner") {
            NO_PROVISIONER => None,
            name if LOCAL_PROVISIONERS.contains(&name) => Some(Backing::NewDirectory),
            name if name.contains('/') => {
                provisioner.refuse("orch has only CSI plugins; without the class, its claims get host volumes");
                Some(Backing::NewDirectory)
            }
            name => {
                let file =
                    CsiVolumeFile { plugin_id: plugin(name), parameters, fs_type, mount_flags, ..Default::default() };
                Some(Backing::Csi(Box::new(file)))
            }
        };
        let is_retained = root.get("reclaimPolicy").choice(&["Delete", "Retain"]) == "Retain";
        self.classes.insert(&object.id.name, StorageClass { backing, is_retained });
        if object.annotation("storageclass.kubernetes.io/is-default-class") == Some("true") {
            self.default_class = Some(&object.id.name);
        }
    }

    pub(crate) fn add_volume(&mut self, object: &'a Object, namespace: &str, report: &'a Report) {
        let root = Field::of(object, report);
        let metadata = root.part("metadata", "Metadata");
        ["name", "annotations"].into_iter().for_each(|name| metadata.get(name).skip());
        let spec = root.part("spec", "PersistentVolume");
        refuse_block_mode(&spec);
        let reference = spec.get("claimRef");
        reference.skip();
        let Some(backing) = volume_backing(&spec) else { return };
        let volume = PersistentVolume {
            backing,
            labels: metadata.get("labels").text_map(),
            class: spec.get("storageClassName").text(),
            bytes: spec.get("capacity").get("storage").bytes().unwrap_or(i64::MAX),
            modes: access_modes(&spec.get("accessModes")),
            claim: reference.get("name").text(),
            is_foreign: !["", namespace].contains(&reference.get("namespace").text()),
        };
        self.volumes.insert(&object.id.name, volume);
    }

    /// Keeps other claims from getting the persistent volume that `claim` names.
    pub(crate) fn reserve_for(&mut self, claim: &'a Object) {
        self.bound.extend(crate::object::text_at(&claim.node, &["spec", "volumeName"]));
    }

    /// The claim that `spec` describes, or the kind and name of the object that it waits for.
    pub(crate) fn claim(&mut self, spec: Field<'a>, mut volume: ClaimedVolume) -> Result<Claim, String> {
        let spec = spec.named("PersistentVolumeClaim");
        refuse_block_mode(&spec);
        let written_modes = spec.get("accessModes");
        let modes = access_modes(&written_modes);
        let access_mode = match () {
            () if modes.contains(&"ReadWriteMany") => SHARED_ACCESS,
            () if modes == ["ReadOnlyMany"] => "multi-node-reader-only",
            () => "single-node-writer",
        };
        let resources = spec.get("resources");
        resources.get("limits").skip();
        let size = resources.get("requests").get("storage");
        let bytes = size.bytes().unwrap_or(0);
        let written_class = spec.get("storageClassName");
        let old_class = spec.object.annotation("volume.beta.kubernetes.io/storage-class");
        let class = written_class.opt_text().or(old_class).or(self.default_class);
        let selector = Selector::read(spec.get("selector"));
        let named = spec.get("volumeName").text();

        let given = if volume.is_per_instance {
            None
        } else {
            self.bind(&volume.owner.name, named, &spec, |candidate| {
                candidate.class == class.unwrap_or_default()
                    && candidate.bytes >= bytes
                    && modes.iter().all(|mode| candidate.modes.contains(mode))
                    && selector.matches(&candidate.labels)
            })
        };
        let known_class = class.and_then(|class| self.classes.get(class));
        // Its data may exist, so a new volume would be the wrong one.
        let needs_given = !named.is_empty()
            || !selector.0.is_empty()
            || class == Some("")
            || known_class.is_some_and(|class| class.backing.is_none())
            || known_class.is_none() && self.volumes.values().any(|volume| Some(volume.class) == class);
        volume.is_retained = given.is_some() || known_class.is_some_and(|class| class.is_retained);
        let mut backing = match (given, known_class.and_then(|class| class.backing.clone())) {
            (Some(backing), _) => backing,
            (None, _) if needs_given && volume.is_per_instance => {
                spec.refuse("the instances of a StatefulSet get new volumes, not PersistentVolumes that exist");
                Backing::NewDirectory
            }
            (None, _) if needs_given => return Err(format!("a PersistentVolume for {}", volume.owner)),
            (None, Some(Backing::Csi(file))) => {
                Backing::Csi(Box::new(CsiVolumeFile { capacity_bytes: Some(bytes), ..*file }))
            }
            (None, backing) => {
                if backing.is_none() && class.is_some() {
                    written_class.warn("no such class is applied, so the volume is a directory on one node");
                }
                size.warn_if_set("the volume is a directory on one node, whose size has no limit");
                Backing::NewDirectory
            }
        };
        let is_shared = access_mode.starts_with("multi-node");
        match &mut backing {
            // A file server needs no protection from a second node, and `ReadWriteOnce` admits several pods.
            Backing::Csi(file) if file.plugin_id == BUILTIN_NFS && !is_shared => file.access_mode = SHARED_ACCESS,
            Backing::Csi(file) => file.access_mode = access_mode,
            _ if is_shared => written_modes.warn("all instances with this volume run on its node"),
            Backing::NewDirectory | Backing::Directory { .. } => {}
        }
        Ok(Claim { volume, backing, is_shared })
    }

    /// The persistent volume with the name `named`; else the one that is kept for the claim; else the smallest that fits.
    fn bind(
        &mut self,
        claim: &str,
        named: &str,
        site: &Site<'_>,
        fits: impl Fn(&PersistentVolume<'a>) -> bool,
    ) -> Option<Backing> {
        if !named.is_empty() {
            let is_free = |volume: &&PersistentVolume<'a>| !volume.is_foreign && ["", claim].contains(&volume.claim);
            return Some(self.volumes.get(named).filter(is_free)?.backing.clone());
        }
        if !site.report.spend(8 * self.volumes.len()) {
            return None;
        }
        let free = self.volumes.iter().filter(|(name, volume)| !volume.is_foreign && !self.bound.contains(*name));
        let fitting = free.filter(|(_, volume)| volume.claim == claim || volume.claim.is_empty() && fits(volume));
        let (name, volume) = fitting.min_by_key(|(_, volume)| (volume.claim.is_empty(), volume.bytes))?;
        self.bound.insert(name);
        Some(volume.backing.clone())
    }
}

/// `None` for a type that the table refuses.
fn volume_backing(spec: &Field<'_>) -> Option<Backing> {
    let mount_flags: Vec<String> = spec.get("mountOptions").texts().into_iter().map(str::to_owned).collect();
    let host = host_of(&spec.get("nodeAffinity"));
    let [host_path, local, nfs, csi] = ["hostPath", "local", "nfs", "csi"].map(|name| spec.get(name));
    for directory in [&host_path, &local].into_iter().filter(|directory| directory.exists()) {
        ["type", "fsType"].into_iter().for_each(|name| directory.get(name).skip());
        let path = directory.get("path").checked(|path| path.starts_with('/'), "an absolute path");
        if !path.is_empty() {
            return Some(Backing::Directory { path: path.to_owned(), host });
        }
    }
    let mut file = if nfs.exists() {
        CsiVolumeFile::share("", BUILTIN_NFS, nfs.get("server").text(), nfs.get("path").text())
    } else if csi.exists() {
        let plugin_id = plugin(csi.get("driver").text());
        let handle = csi.get("volumeHandle").text();
        CsiVolumeFile {
            // The built-in plugin finds a share by its attributes.
            external_id: if plugin_id == BUILTIN_NFS { "" } else { handle }.to_owned(),
            plugin_id,
            context: owned(csi.get("volumeAttributes").text_map()),
            fs_type: csi.get("fsType").text().to_owned(),
            ..CsiVolumeFile::default()
        }
    } else {
        return None;
    };
    file.mount_flags = mount_flags;
    if nfs.get("readOnly").flag() || csi.get("readOnly").flag() {
        file.mount_flags.push("ro".to_owned());
    }
    Some(Backing::Csi(Box::new(file)))
}

/// The host name in the affinity of a persistent volume.
fn host_of(affinity: &Field<'_>) -> Option<String> {
    let terms = affinity.get("required").get("nodeSelectorTerms").list();
    let expressions: Vec<_> = terms.iter().flat_map(|term| term.get("matchExpressions").list()).collect();
    let operators = ["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"];
    let read: Vec<_> = expressions.iter().map(|expression| Requirement::read(expression, &operators)).collect();
    match &read[..] {
        [] => None,
        [Requirement { key: "kubernetes.io/hostname", operator: "In", values }] if values.len() == 1 => {
            Some(values[0].to_owned())
        }
        _ => {
            affinity.refuse("orch needs one node, by its `kubernetes.io/hostname`");
            None
        }
    }
}
