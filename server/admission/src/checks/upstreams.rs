//! Warnings of upstreams whose connections would not be encrypted.

use std::collections::BTreeSet;

use orch_model::Job;
use orch_model::job::Service;

use crate::inputs::Inputs;

/// A warning for each destination that a job declares outside the mesh.
///
/// Only the job's own namespace is searched, because the submitter may not be allowed to see others.
pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let is_own = |namespace: &str| namespace.is_empty() || namespace == job.namespace.as_str();
    let upstreams =
        services(job).flat_map(Service::upstreams).filter(|upstream| is_own(&upstream.destination_namespace));
    let destinations: BTreeSet<_> = upstreams.map(|upstream| upstream.destination_name.to_ascii_lowercase()).collect();
    // Few jobs have upstreams, so most need no scan of all jobs.
    if destinations.is_empty() {
        return Vec::new();
    }
    let stored = state.jobs().map(|row| &*row.job);
    let others = stored.filter(|other| other.namespace == job.namespace && other.id != job.id && !other.stop);
    let groups = others.chain([job]).flat_map(|job| &job.task_groups).filter(|group| !group.has_mesh_address());
    let plain = groups
        .flat_map(|group| group.all_services())
        .map(|(_, service)| service)
        .filter(|service| !service.has_sidecar());
    let plain: BTreeSet<_> = plain.map(|service| service.name.to_ascii_lowercase()).collect();
    let warning = |name| {
        format!(
            "connections to the upstream {name:?} are not encrypted: give that service `connect {{ sidecar_service {{}} }}`"
        )
    };
    destinations.intersection(&plain).map(warning).collect()
}

fn services(job: &Job) -> impl Iterator<Item = &Service> {
    job.task_groups.iter().flat_map(|group| group.all_services().map(|(_, service)| service))
}
