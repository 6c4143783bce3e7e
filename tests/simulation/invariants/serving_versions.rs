//! A version whose deployment has failed reaches no further instance, and no instance returns to an older version by itself
//! once a newer one has started on its data.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::deployment::DeploymentStatus;
use orch_model::serving::InstanceId;
use orch_model::{Allocation, JobKey, JobVersionKey, StateIndex};

use super::Change;
use crate::coverage::Coverage;

/// A group of one incarnation of a job.
type GroupKey = (JobKey, StateIndex, String);

#[derive(Debug, Default)]
pub(super) struct ServedVersions {
    /// The instances that have had each version.
    reached: BTreeSet<(GroupKey, InstanceId, u64)>,
    /// The newest version that is known to have started on the data of each instance.
    mounted: BTreeMap<(GroupKey, InstanceId), u64>,
    /// The groups with a successful deployment since their job was last stopped.
    proven: BTreeSet<GroupKey>,
}

fn group_key(version: &JobVersionKey, group: &str) -> GroupKey {
    (version.job.clone(), version.created, group.to_owned())
}

impl ServedVersions {
    pub(super) fn check(&mut self, change: &Change<'_>, coverage: &mut Coverage) {
        for difference in change.after.changed_allocs(change.before) {
            let Some(alloc) = difference.new else { continue };
            if difference.old.is_none() {
                self.check_placement(change, alloc, coverage);
            }
            self.record(alloc);
        }
        for deployment in change.after.changed_deployments(change.before).filter_map(|difference| difference.new) {
            if deployment.status == DeploymentStatus::Successful {
                self.proven.extend(deployment.groups.keys().map(|group| group_key(&deployment.job, group)));
            }
        }
        self.proven.retain(|(key, _, group)| {
            let Some(job) = change.after.job(key) else { return false };
            !job.stop && job.group(group).is_some_and(|group| job.has_serving_version(group))
        });
    }

    fn record(&mut self, alloc: &Allocation) {
        let group = group_key(&alloc.job.version_key(), alloc.group_name());
        self.reached.insert((group.clone(), alloc.instance_id(), alloc.job.version));
        let has_started = alloc.tasks.iter().any(|task| !task.started_at.is_none());
        let has_data = alloc.has_sticky_disk()
            || alloc.host_volumes().any(|ask| !ask.read_only)
            || alloc.csi_volumes().any(|ask| ask.usage.writes);
        if has_started && has_data && !alloc.canary {
            let newest = self.mounted.entry((group, alloc.instance_id())).or_default();
            *newest = alloc.job.version.max(*newest);
        }
    }

    fn check_placement(&self, change: &Change<'_>, alloc: &Allocation, coverage: &mut Coverage) {
        let version = alloc.job.version_key();
        let group = group_key(&version, alloc.group_name());
        let name = alloc.name();
        let newest = self.mounted.get(&(group.clone(), alloc.instance_id())).copied().unwrap_or_default();
        assert!(version.version >= newest, "{name} starts in {version:?} on data of version {newest}");
        // Without a version that has worked, there is nothing better to run.
        if !self.proven.contains(&group) {
            return;
        }
        let Some(latest) = change.before.latest_deployment(&version.job) else { return };
        if latest.status != DeploymentStatus::Failed {
            return;
        }
        if version.version < latest.job.version {
            coverage.add("replacement by the serving version", 1);
        }
        // A group that is complete has not failed. Nor has a version that was deployed before, on other nodes.
        let is_complete = latest.groups.get(alloc.group_name()).is_some_and(|rollout| rollout.is_complete());
        let was_deployed = change.before.job_row(&version.job).is_some_and(|row| {
            row.serving.of_group(alloc.group_name()).is_some_and(|serving| serving.version == version.version)
        });
        if latest.job == version && !is_complete && !was_deployed {
            let has_had_it = self.reached.contains(&(group, alloc.instance_id(), version.version));
            assert!(has_had_it, "{name} gets version {}, whose deployment has failed", version.version);
        }
    }
}
