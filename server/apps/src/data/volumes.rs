//! The host volumes of an application, and their names in its namespace.

use std::collections::BTreeMap;

use orch_model::apps::{App, ManagedJob, Obstacle, Rendering, WantedVolume, volume_alias};
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Namespace};
use orch_state::State;

use super::DataSurvey;

/// Whether the namespace has the volume, or the configuration of a node has.
pub(crate) fn has_volume(state: &State, namespace: &Namespace, name: &str) -> bool {
    if is_configured(state, name) {
        return true;
    }
    state
        .host_volumes()
        .any(|volume| volume.name == name && volume.namespace == *namespace && volume.state != VolumeState::Pending)
}

fn is_configured(state: &State, name: &str) -> bool {
    let usage = state.usage();
    let mut nodes = usage.rows_with_volume(name).iter().filter_map(|row| usage.at(*row)?.node.as_deref());
    nodes.any(|node| node.described.configured_volume(name).is_some())
}

/// Whether the job asks for the volume, as it was last written.
fn has_mounted(managed: &ManagedJob, name: &str) -> bool {
    let groups = managed.applied.iter().flat_map(|applied| &applied.job.task_groups);
    groups.flat_map(|group| group.volumes.values()).any(|request| request.source == name)
}

/// Whether it is a directory that exists already.
pub(crate) fn is_registered(volume: &WantedVolume) -> bool {
    serde_json::from_str::<orch_api::HostVolume>(&volume.definition).is_ok_and(|volume| !volume.host_path.is_empty())
}

/// Why a job waits for a volume. With a `cause`, the leader has failed to create it, and a command gives up.
pub fn volume_obstacle(app: &App, name: &str, cause: Option<&str>) -> Obstacle {
    let need = format!("It needs the volume {name:?}");
    let Some(cause) = cause else { return Obstacle::Wait(need) };
    let reason = format!("{need}, which cannot be created: {cause}");
    if app.is_submitted() { Obstacle::Refusal(reason) } else { Obstacle::Wait(reason) }
}

impl DataSurvey<'_> {
    /// The rendering with the names that its volumes have in the cluster.
    pub(super) fn with_volume_names(&self, managed: &ManagedJob) -> Rendering {
        let mut rendering = Rendering::clone(&managed.rendering);
        let requests = managed.rendering.job.task_groups.iter().flat_map(|group| group.volumes.values());
        for request in requests.filter(|request| request.r#type == "host" && !request.per_alloc) {
            if let Some(alias) = self.alias(managed, &request.source) {
                rename(&mut rendering, &request.source, &alias);
            }
        }
        rendering
    }

    /// Of all namespaces.
    fn namesakes(&self, name: &str) -> &[&HostVolume] {
        let by_name = self.volumes.get_or_init(|| {
            let mut by_name: BTreeMap<&str, Vec<&HostVolume>> = BTreeMap::new();
            for volume in self.state.host_volumes() {
                by_name.entry(&volume.name).or_default().push(volume);
            }
            by_name
        });
        by_name.get(name).map_or(&[], Vec::as_slice)
    }

    /// A node has each name once. So a volume that another namespace has there first gets the name of its own namespace too.
    fn alias(&self, managed: &ManagedJob, name: &str) -> Option<String> {
        let rendering = &managed.rendering;
        let namespace = &rendering.job.namespace;
        let alias = volume_alias(name, namespace.as_str());
        let created = |name: &str| {
            let own = self.namesakes(name).iter().filter(|volume| volume.namespace == *namespace);
            own.map(|volume| volume.create_index).min()
        };
        // No volume that comes later may take the place of the one with the data.
        match (created(name), created(&alias)) {
            (Some(_), Some(_)) if has_mounted(managed, &alias) => return Some(alias),
            (Some(_), Some(_)) if has_mounted(managed, name) => return None,
            (Some(plain), Some(longer)) => return (longer < plain).then_some(alias),
            (Some(_), None) => return None,
            (None, Some(_)) if has_mounted(managed, name) && is_configured(self.state, name) => return None,
            (None, Some(_)) => return Some(alias),
            (None, None) if is_configured(self.state, name) => return None,
            (None, None) => {}
        }
        let mut namesakes = self.namesakes(name).iter().peekable();
        namesakes.peek()?;
        let wanted = rendering.volumes.iter().find(|volume| volume.name == name)?;
        let is_taken = namesakes.any(|volume| wanted.home.is_empty() || volume.node_id.to_string() == wanted.home);
        // A second name for one directory would give it a second writer.
        (is_taken && !is_registered(wanted)).then_some(alias)
    }
}

fn rename(rendering: &mut Rendering, name: &str, alias: &str) {
    let requests = rendering.job.task_groups.iter_mut().flat_map(|group| group.volumes.values_mut());
    let mut names: Vec<&mut String> =
        requests.filter(|request| request.r#type == "host").map(|request| &mut request.source).collect();
    for volume in &mut rendering.volumes {
        names.push(&mut volume.name);
        names.extend(&mut volume.neighbours);
    }
    for found in names.into_iter().filter(|found| *found == name) {
        alias.clone_into(found);
    }
}
