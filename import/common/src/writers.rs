//! The `access_mode` of host volumes that the files give several writers. Servers refuse such a job without one.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::Job;
use orch_model::job::{TaskGroup, VolumeRequest};
use orch_model::volume::AccessMode;

/// The host volumes that more than one group of `jobs` writes to.
pub fn volumes_of_several_groups<'j>(jobs: impl IntoIterator<Item = &'j Job>) -> BTreeSet<String> {
    let mut writers: BTreeMap<&str, usize> = BTreeMap::new();
    for group in jobs.into_iter().flat_map(|job| &job.task_groups) {
        let written = group.volumes.iter().filter(|(label, _)| group.writes_to_host_volume(label));
        for source in written.map(|(_, request)| request.source.as_str()).collect::<BTreeSet<_>>() {
            *writers.entry(source).or_default() += 1;
        }
    }
    writers.into_iter().filter(|(_, groups)| *groups > 1).map(|(source, _)| source.to_owned()).collect()
}

/// States the default mode on the host volumes that are `shared`, or that several allocations of a group write to.
///
/// The mode changes nothing else, so a job that gets it keeps its allocations.
pub fn state_several_writers(job: &mut Job, shared: &BTreeSet<String>) {
    let may_overlap = job.periodic.as_ref().is_some_and(|periodic| !periodic.prohibit_overlap);
    for group in &mut job.task_groups {
        let needs_mode = |(label, request): &(&String, &VolumeRequest)| {
            let has_several = may_overlap || shared.contains(&request.source) || instances_share(group, request);
            has_several && request.access_mode.is_empty() && group.writes_to_host_volume(label)
        };
        let labels: BTreeSet<_> = group.volumes.iter().filter(needs_mode).map(|(label, _)| label.clone()).collect();
        for (_, request) in group.volumes.iter_mut().filter(|(label, _)| labels.contains(*label)) {
            AccessMode::SingleNodeWriter.as_str().clone_into(&mut request.access_mode);
        }
    }
}

fn instances_share(group: &TaskGroup, request: &VolumeRequest) -> bool {
    let most = group.scaling.as_ref().and_then(|scaling| scaling.max).unwrap_or(group.count);
    let has_canaries = group.update.as_ref().is_some_and(|update| update.canary() > 0);
    has_canaries || (most > 1 && !request.per_alloc)
}
