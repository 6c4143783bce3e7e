//! A loaded project, and what commands ask of it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use orch_hcl::{Severity, Source};
use orch_import::{Message, Problem};

use crate::item::{Fields, Item};

/// The enabled services of a project, and the networks, volumes, secrets and configs that they use.
pub struct Project {
    pub(crate) root: Item,
    /// The enabled services that the command does not concern. They may run, and call the others or wait for them.
    pub(crate) unselected: Fields,
    /// The files that the places of items refer to.
    pub(crate) sources: Vec<Source>,
    /// Those of all services, also of disabled ones.
    pub(crate) profiles: Vec<String>,
    pub(crate) directory: PathBuf,
    /// Empty for the default one.
    pub(crate) namespace: String,
    /// The variables of the shell and of `.env`.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) warnings: Vec<Problem>,
    pub(crate) unset_variables: Vec<String>,
}

/// The origin of the files of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A path of the node.
    Path(PathBuf),
    /// The name that the volume has in the cluster, and in the engine under Compose.
    Volume(String),
}

/// Without the variables, which may be secrets.
impl fmt::Debug for Project {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Project").field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Project {
    pub fn name(&self) -> &str {
        self.root.text_at("name")
    }

    /// The directory that relative paths begin in.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// What is probably not as the author meant it, in the order of the files.
    pub fn warnings(&self) -> Vec<Message> {
        let mut warnings = self.warnings.clone();
        warnings.sort_by_key(|warning| warning.place);
        warnings.into_iter().map(|warning| warning.describe(Severity::Warning, &self.sources)).collect()
    }

    /// The files that the project was read from, as messages name them.
    pub fn file_names(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().map(|source| source.name())
    }

    /// The variables that were taken for empty, because they have neither a value nor a default.
    pub fn unset_variables(&self) -> &[String] {
        &self.unset_variables
    }

    pub fn services(&self) -> Vec<String> {
        self.names("services")
    }

    pub fn volumes(&self) -> Vec<String> {
        self.names("volumes")
    }

    pub fn networks(&self) -> Vec<String> {
        self.names("networks")
    }

    pub fn profiles(&self) -> Vec<String> {
        self.profiles.clone()
    }

    /// The image of each service.
    pub fn images(&self) -> Vec<String> {
        self.root.entries_at("services").map(|(name, _)| self.image(name)).collect()
    }

    /// A service that is only built gets the name that Compose gives its image. Other namespaces have tags of their own,
    /// because they may have a project of the same name on the same engine.
    pub fn image(&self, service: &str) -> String {
        match self.setting(service, "image") {
            "" if self.namespace.is_empty() => format!("{}-{}", self.name(), service.to_lowercase()),
            "" => format!("{}-{}:in-{}", self.name(), service.to_lowercase(), self.namespace),
            image => image.to_owned(),
        }
    }

    /// Whether the service has an `image`, as opposed to only `build`.
    pub fn names_image(&self, service: &str) -> bool {
        !self.setting(service, "image").is_empty()
    }

    /// Whether this service or another builds its image.
    pub fn is_built(&self, service: &str) -> bool {
        let image = self.setting(service, "image");
        let mut builders = self.all_services().filter(|other| other.get("build").is_some());
        image.is_empty() || builders.any(|other| other.text_at("image") == image)
    }

    /// The names under which `build` tags the image of the service, if it has an `image`.
    pub fn pushed_names(&self, service: &str) -> Vec<String> {
        let Some(build) = self.service(service).and_then(|service| service.get("build")) else { return Vec::new() };
        let names = build.list_at("tags").iter().map(Item::text).chain([self.setting(service, "image")]);
        names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// The services, each after those that it depends on.
    pub fn services_in_order(&self) -> Vec<String> {
        fn visit(project: &Project, service: String, ordered: &mut Vec<String>) {
            // Loading has refused cycles.
            if !ordered.contains(&service) {
                project.dependencies(&service).into_iter().for_each(|other| visit(project, other, ordered));
                ordered.push(service);
            }
        }
        let mut ordered = Vec::new();
        self.services().into_iter().for_each(|service| visit(self, service, &mut ordered));
        ordered
    }

    /// The `condition` on which `service` depends on `other`.
    pub fn condition(&self, service: &str, other: &str) -> &str {
        let dependency = self.service(service).and_then(|service| service.get("depends_on")?.get(other));
        dependency.map_or("", |dependency| dependency.text_at("condition"))
    }

    /// Empty if the service has none.
    pub fn pull_policy(&self, service: &str) -> &str {
        self.setting(service, "pull_policy")
    }

    pub fn platform(&self, service: &str) -> Option<&str> {
        Some(self.setting(service, "platform")).filter(|platform| !platform.is_empty())
    }

    /// The names that the volumes have in the cluster.
    pub fn volume_names(&self) -> Vec<String> {
        self.root.entries_at("volumes").map(|(_, volume)| volume.text_at("name").to_owned()).collect()
    }

    /// Those of the volumes that are not external.
    pub fn own_volume_names(&self) -> Vec<String> {
        let own = self.root.entries_at("volumes").filter(|(_, volume)| !volume.is_true("external"));
        own.map(|(_, volume)| volume.text_at("name").to_owned()).collect()
    }

    /// Whether a service mounts a path of its node.
    pub fn has_bind_mounts(&self) -> bool {
        let mut mounts = self.all_services().flat_map(|service| service.list_at("volumes"));
        mounts.any(|mount| mount.text_at("type") == "bind")
    }

    /// The bind mounts and named volumes that the service may write to.
    pub fn writable_mounts(&self, service: &str) -> Vec<MountSource> {
        let mounts = self.service(service).into_iter().flat_map(|service| service.list_at("volumes"));
        let mut sources = Vec::new();
        for mount in mounts.filter(|mount| !mount.is_true("read_only")) {
            let source = mount.text_at("source");
            if mount.text_at("type") == "bind" {
                sources.push(MountSource::Path(source.into()));
            } else if let Some(volume) = self.root.get("volumes").and_then(|volumes| volumes.get(source)) {
                sources.push(MountSource::Volume(volume.text_at("name").to_owned()));
            }
        }
        sources
    }

    /// The selected services and the others.
    pub(crate) fn all_services(&self) -> impl Iterator<Item = &Item> {
        self.root.entries_at("services").map(|(_, service)| service).chain(self.unselected.values())
    }

    fn setting(&self, service: &str, key: &str) -> &str {
        self.service(service).map_or("", |service| service.text_at(key))
    }

    pub fn replicas(&self, service: &str) -> i64 {
        let replicas = self.service(service).and_then(|service| service.get("scale").or(service.at("deploy.replicas")));
        replicas.and_then(Item::int).unwrap_or(1)
    }

    /// The services that `service` depends on directly.
    pub fn dependencies(&self, service: &str) -> Vec<String> {
        let names = self.service(service).into_iter().flat_map(|service| service.entries_at("depends_on"));
        names.filter(|(name, _)| self.service(name).is_some()).map(|(name, _)| name.to_owned()).collect()
    }

    pub(crate) fn service(&self, name: &str) -> Option<&Item> {
        self.root.get("services")?.get(name)
    }

    fn names(&self, kind: &str) -> Vec<String> {
        self.root.entries_at(kind).map(|(name, _)| name.to_owned()).collect()
    }
}
