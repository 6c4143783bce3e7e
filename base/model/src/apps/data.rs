//! The data that the tasks of a job keep outside their allocations.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{App, AppKey, DataStore, Folder};
use crate::driver::engine_mounts;
use crate::job::{Task, TaskGroup, VolumeRequest};
use crate::{Allocation, Job, JobKey, Namespace};

/// The attribute of the constraint that keeps a group on the node with its files.
pub const HOME_ATTRIBUTE: &str = "${node.unique.name}";

/// The name of a volume in `namespace`, if another namespace has `name`. A node has each name only once.
///
/// Compose allows no brackets in a name, and no other namespace may use this ending.
pub fn volume_alias(name: &str, namespace: &str) -> String {
    format!("{name}[in-{namespace}]")
}

/// The name that files give a volume, which may have an [alias](volume_alias).
pub fn volume_name_in_files<'a>(name: &'a str, namespace: &str) -> &'a str {
    name.strip_suffix(&volume_alias("", namespace)).unwrap_or(name)
}

/// A task of a job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataWriter {
    pub job: JobKey,
    pub group: String,
    pub task: String,
    /// Its image without tag and digest, by which it is recognised under another name. Empty if it has none.
    pub image: String,
}

impl DataWriter {
    pub fn new(job: &Job, group: &TaskGroup, task: &Task) -> Self {
        let image = task.config.get("image").and_then(|image| image.as_str()).unwrap_or_default();
        // The registry differs too, such as between Docker and Podman.
        let last = image.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        let image = last.split(':').next().filter(|name| *name != "sha256").unwrap_or_default();
        Self { job: job.key(), group: group.name.clone(), task: task.name.clone(), image: image.to_owned() }
    }

    pub fn is_same_task(&self, other: &Self) -> bool {
        (&self.job, &self.group, &self.task) == (&other.job, &other.group, &other.task)
    }

    pub fn has_image_of(&self, other: &Self) -> bool {
        !self.image.is_empty() && self.image == other.image
    }

    /// Whether it may be `other` under a new name.
    pub fn resembles(&self, other: &Self) -> bool {
        self.task == other.task || self.has_image_of(other)
    }
}

/// One mount of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataUse {
    pub writer: DataWriter,
    pub store: DataStore,
    /// Empty for a volume that the task uses by its path on the node.
    pub destination: String,
}

impl DataUse {
    /// Whether it may be the mount `other` of a task that has got a new name.
    pub fn is_twin_of(&self, other: &Self) -> bool {
        self.store == other.store && self.destination == other.destination && self.writer.resembles(&other.writer)
    }
}

/// Data whose task has left its application. A later revision may bring that task back, under any name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftData {
    pub app: AppKey,
    pub origin: Option<Folder>,
    pub used: DataUse,
    /// The name of the node on which the task has last run; empty if that is not known.
    pub node: String,
}

impl LeftData {
    /// Whether `app` may have had it under any name: as its own, from its folder, or in the job `heir`.
    pub fn is_for(&self, app: &App, heir: &Job) -> bool {
        let is_of_folder = self.origin.as_ref().zip(app.origin()).is_some_and(|(theirs, own)| theirs.id == own.id);
        self.app == app.key || self.used.writer.job == heir.key() || is_of_folder
    }
}

impl Job {
    /// The name of the one node that a constraint allows the group.
    pub fn home_of<'a>(&'a self, group: &'a TaskGroup) -> Option<&'a str> {
        let mut rules = group.constraints.iter().chain(&self.constraints);
        let pin = rules.find(|rule| rule.l_target == HOME_ATTRIBUTE && rule.operand == "=")?;
        Some(pin.r_target.as_str()).filter(|name| !name.contains("${"))
    }

    pub fn data_writers(&self) -> impl Iterator<Item = DataWriter> {
        let groups = self.task_groups.iter();
        groups.flat_map(move |group| group.tasks.iter().map(move |task| DataWriter::new(self, group, task)))
    }

    /// All that its tasks can write to, and that outlasts their allocations.
    pub fn data_uses(&self) -> impl Iterator<Item = DataUse> {
        self.task_groups.iter().flat_map(|group| self.data_uses_of(group))
    }

    pub fn data_uses_of(&self, group: &TaskGroup) -> impl Iterator<Item = DataUse> {
        let all_mounts = group.tasks.iter().flat_map(|task| &task.volume_mounts);
        let mounted: BTreeSet<&String> = all_mounts.map(|mount| &mount.volume).collect();
        group.tasks.iter().flat_map(move |task| {
            self.writable_mounts(group, task, &mounted).into_iter().map(move |(store, destination)| DataUse {
                writer: DataWriter::new(self, group, task),
                store,
                destination: destination.trim_end_matches('/').to_owned(),
            })
        })
    }

    /// `mounted` are the labels of the volumes that any task of the group mounts.
    fn writable_mounts(&self, group: &TaskGroup, task: &Task, mounted: &BTreeSet<&String>) -> Vec<(DataStore, String)> {
        let mut mounts = Vec::new();
        for (label, request) in &group.volumes {
            if !request.read_only && !mounted.contains(label) {
                mounts.push((store_of(&self.namespace, request), String::new()));
            }
        }
        for mount in task.volume_mounts.iter().filter(|mount| !mount.read_only) {
            if let Some(request) = group.volumes.get(&mount.volume).filter(|request| !request.read_only) {
                mounts.push((store_of(&self.namespace, request), mount.destination.clone()));
            }
        }
        if task.is_container() {
            let of_engine = engine_mounts(&task.config).into_iter().filter(|mount| !mount.is_read_only);
            mounts.extend(of_engine.filter_map(|mount| Some((mount.store?, mount.target))));
        }
        mounts.retain(|(store, _)| store.holds_data());
        mounts
    }
}

/// With `per_alloc`, the volume of the first instance stands for all.
fn store_of(namespace: &Namespace, request: &VolumeRequest) -> DataStore {
    let name = request.source_for(0);
    if request.r#type == "csi" {
        return DataStore::CsiVolume(namespace.clone(), name);
    }
    DataStore::HostVolume(namespace.clone(), name)
}

impl Allocation {
    /// Those of its group.
    pub fn data_uses(&self) -> impl Iterator<Item = DataUse> {
        self.task_group().into_iter().flat_map(|group| self.job.data_uses_of(group))
    }
}

impl Task {
    /// The places at which it mounts anything read-only.
    pub fn read_only_places(&self, group: &TaskGroup) -> BTreeSet<String> {
        let mut places = Vec::new();
        for mount in &self.volume_mounts {
            if mount.read_only || group.volumes.get(&mount.volume).is_some_and(|request| request.read_only) {
                places.push(mount.destination.clone());
            }
        }
        places.extend(engine_mounts(&self.config).into_iter().filter(|it| it.is_read_only).map(|it| it.target));
        places.iter().map(|place| place.trim_end_matches('/').to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing;

    #[test]
    fn only_writable_mounts_that_outlast_the_allocation_are_data() {
        let mut job = testing::job("shop", 1);
        let task = &mut job.task_groups[0].tasks[0];
        task.driver = "docker".into();
        let volumes = ["/srv/db/:/data/", "/srv/conf:/conf:ro", "local/x:/x", "/var/run/docker.sock:/s", "/:/host"];
        let config = json!({
            "image": "registry:5000/team/postgres:17@sha256:00",
            "volumes": volumes,
            "mount": [{"source": "cache", "target": "/cache"}, {"type": "tmpfs", "target": "/tmp"}],
        });
        task.config = serde_json::from_value(config).unwrap();
        let uses: Vec<_> = job.data_uses().collect();
        let found: Vec<_> = uses.iter().map(|used| format!("{} {}", used.store, used.destination)).collect();
        assert_eq!(found, ["the path \"/srv/db\" /data", "the engine's volume \"cache\" /cache"]);
        assert_eq!(uses[0].writer.image, "postgres");
    }
}
