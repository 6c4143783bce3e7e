//! The effects of a restore beyond versions of jobs: on launches, disks, other regions and access control.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::job::{JobStatus, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::region::RegionPhase;
use orch_model::{Allocation, JobKey};
use orch_scheduler::LaunchCalendar;
use orch_state::State;

/// One thing that a restore would touch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consequence {
    /// `launch`, `disk`, `volume`, `node`, `region`, `intention`, `source` or a kind of record of access control.
    pub kind: &'static str,
    pub name: String,
    pub effect: String,
}

/// The consequences of going from `current` to `restored`, which has resulted from `backup`.
pub(super) fn find(current: &State, backup: &State, restored: &State) -> Vec<Consequence> {
    let mut found = Findings { current, restored, all: BTreeSet::new() };
    found.launches(backup);
    found.interrupted_launches();
    found.sticky_disks();
    found.revived_allocs();
    found.silent_nodes();
    found.jobs_from_before_tokens(backup);
    found.volumes(backup);
    found.regions();
    found.access();
    found.intentions();
    found.sources();
    found.all.into_iter().collect()
}

struct Findings<'a> {
    current: &'a State,
    restored: &'a State,
    all: BTreeSet<Consequence>,
}

impl Findings<'_> {
    fn add(&mut self, kind: &'static str, name: impl ToString, effect: impl Into<String>) {
        self.all.insert(Consequence { kind, name: name.to_string(), effect: effect.into() });
    }

    fn launches(&mut self, backup: &State) {
        // A restore since the backup may have removed the record of a success.
        let has_gap = self.current.meta().index_base != backup.meta().index_base;
        let current = self.current;
        let restored = self.restored;
        for (job, _) in LaunchCalendar::default().due(restored, restored.now()) {
            self.add("launch", job, "is launched at once, because a launch is due");
        }
        for row in restored.jobs().filter(|row| row.job.is_batch() && !row.job.is_template() && !row.job.stop) {
            let key = row.job.key();
            let has_ended = current.job_row(&key).is_none_or(|own| own.status == JobStatus::Dead);
            let is_interrupted =
                current.allocs_of_job(&key).any(|alloc| !alloc.is_terminal() && restored.alloc(&alloc.id).is_none());
            if row.status != JobStatus::Dead && (has_ended || has_gap) {
                self.add("launch", key, "is unfinished in the backup, and may run again");
            } else if row.status != JobStatus::Dead && is_interrupted {
                self.add("launch", key, "has started since the backup: it is stopped, and starts again");
            }
        }
    }

    fn intentions(&mut self) {
        for difference in self.restored.changed_intentions(self.current) {
            match (difference.old, difference.new) {
                (Some(old), Some(new)) if old.action == new.action => {}
                (_, Some(new)) => self.add("intention", new, "applies again"),
                (Some(old), None) => self.add("intention", old, "is deleted"),
                (None, None) => {}
            }
        }
    }

    fn sources(&mut self) {
        for difference in self.restored.changed_sources(self.current) {
            match (difference.old, difference.new) {
                (_, Some(new)) => {
                    self.add("source", &new.key, "is paused: `orch gitops resume` lets it follow git again")
                }
                (Some(old), None) => self.add("source", &old.key, "is deleted"),
                (None, None) => {}
            }
        }
    }

    fn interrupted_launches(&mut self) {
        let current = self.current;
        let restored = self.restored;
        let running = current.jobs().filter(|row| !row.job.parent_id.is_empty() && row.status != JobStatus::Dead);
        for key in running.map(|row| row.job.key()).filter(|key| restored.job(key).is_none()) {
            self.add("launch", key, "was launched since the backup and is unfinished: it is stopped, and not repeated");
        }
    }

    /// Allocations that ran in the backup, and were collected since.
    fn revived_allocs(&mut self) {
        let current = self.current;
        let restored = self.restored;
        // A new cluster knows no node, and the tasks there go on.
        let is_collected =
            |alloc: &Allocation| current.alloc(&alloc.id).is_none() && current.node(&alloc.node_id).is_some();
        for alloc in restored.allocs().filter(|alloc| !alloc.is_terminal() && is_collected(alloc)) {
            let name = format!("{}/{}", alloc.job.namespace, alloc.name());
            let has_its_disk = |other: &Arc<Allocation>| {
                other.is_same_instance(alloc) && other.job.create_index == alloc.job.create_index
            };
            let runs_on = |other: &Arc<Allocation>| {
                has_its_disk(other) && !other.is_terminal() && restored.alloc(&other.id).is_some()
            };
            if alloc.has_sticky_disk()
                && !current.allocs_of_job(&alloc.job_key()).any(runs_on)
                && !current.allocs_of_node(&alloc.node_id).any(has_its_disk)
            {
                self.add("disk", &name, "was collected since, so it may start empty: see `orch volume trash list`");
            }
            if !alloc.job.is_batch() && alloc.task_group().is_some_and(TaskGroup::ends_on_success) {
                self.add("launch", name, "is unfinished in the backup, and may run again");
            }
        }
    }

    fn silent_nodes(&mut self) {
        let current = self.current;
        let restored = self.restored;
        for node in current.nodes().filter(|node| node.status == NodeStatus::Disconnected) {
            for alloc in current
                .allocs_of_node(&node.id)
                .filter(|alloc| !alloc.is_terminal() && restored.alloc(&alloc.id).is_none())
            {
                let effect = format!(
                    "cannot be told to stop {}/{}, which may run twice until it returns",
                    alloc.job.namespace,
                    alloc.name()
                );
                self.add("node", &node.described.name, effect);
            }
        }
    }

    /// `operator secure` has attached policies only to the jobs of its time.
    fn jobs_from_before_tokens(&mut self, backup: &State) {
        let current = self.current;
        let restored = self.restored;
        if !current.meta().is_closed || backup.meta().is_closed {
            return;
        }
        for job in restored.jobs().map(|row| &row.job).filter(|job| !job.stop) {
            let returns = current.job(&job.key()).is_none_or(|own| own.job_modify_index != job.job_modify_index);
            let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
            if returns && tasks.any(|task| !task.templates.is_empty() || !task.secrets.is_empty()) {
                self.add(
                    "policy",
                    job.key(),
                    "this job is from before `operator secure`, and may lack a policy for its variables",
                );
            }
        }
    }

    fn sticky_disks(&mut self) {
        let current = self.current;
        let restored = self.restored;
        let is_left = |alloc: &Allocation| match restored.alloc(&alloc.id) {
            Some(saved) => saved.is_terminal() && !alloc.is_terminal(),
            // The last allocation of a stopped or failed instance has data, too.
            None => !alloc.is_terminal() || current.end_of_succession(alloc).is_some(),
        };
        // An earlier restore has run it again, but the backup takes its disk for outdated.
        let is_revived = |alloc: &Allocation| {
            let is_passed_on = restored.alloc(&alloc.id).is_some_and(|saved| saved.next.is_some());
            alloc.has_sticky_disk() && alloc.is_terminal() && alloc.next.is_none() && is_passed_on
        };
        for alloc in current.allocs().filter(|alloc| is_revived(alloc)) {
            let effect = "has run since an earlier restore, so it may start empty: see `orch volume trash list`";
            self.add("disk", format!("{}/{}", alloc.job.namespace, alloc.name()), effect.to_owned());
        }
        for alloc in current.allocs().filter(|alloc| alloc.has_sticky_disk() && is_left(alloc)) {
            let Some(described) = current.node(&alloc.node_id).map(|node| &node.described) else { continue };
            let node = &described.name;
            let effect = format!(
                "its allocation stops. The data goes to the trash of node {node:?}, unless the instance starts there again"
            );
            self.add("disk", format!("{}/{}", alloc.job.namespace, alloc.name()), effect);
        }
    }

    fn volumes(&mut self, backup: &State) {
        let current = self.current;
        let restored = self.restored;
        for volume in current.host_volumes().filter(|volume| restored.host_volume(&volume.id).is_none()) {
            let name = format!("{}/{}", volume.namespace, volume.name);
            self.add("volume", name, "is not in the backup, and is listed again when its node reports it");
        }
        for volume in current.csi_volumes().filter(|volume| restored.csi_volume(&volume.key).is_none()) {
            self.add("volume", &volume.key, "is not in the backup: its disk stays, and has to be registered again");
        }
        for volume in restored.csi_volumes().filter(|volume| current.csi_volume(&volume.key).is_none()) {
            self.add("volume", &volume.key, "is registered again; its disk does not return if it was deleted");
        }
        for volume in backup.csi_volumes().filter(|volume| restored.csi_volume(&volume.key).is_none()) {
            self.add("volume", &volume.key, "does not return: its disk was deleted since, or has another ID or owner");
        }
        for volume in backup.host_volumes().filter(|volume| restored.host_volume(&volume.id).is_none()) {
            let has_namesake =
                restored.host_volumes().any(|other| other.name == volume.name && other.namespace == volume.namespace);
            let jobs = if has_namesake { "get another volume of that name" } else { "wait for it" };
            let effect = format!("was deleted since, and its jobs {jobs}: see `orch volume trash list`");
            self.add("volume", format!("{}/{}", volume.namespace, volume.name), effect);
        }
        for volume in current.host_volumes().filter(|volume| volume.mobility.moving.is_some()) {
            self.add("volume", format!("{}/{}", volume.namespace, volume.name), "is moving, and the move is cancelled");
        }
    }

    fn regions(&mut self) {
        let current = self.current;
        let restored = self.restored;
        let was_superseded = |job: &JobKey| {
            current.region_rollout(job).is_some_and(|rollout| *rollout.own_phase() == RegionPhase::Superseded)
        };
        for rollout in restored.region_rollouts().filter(|rollout| !was_superseded(&rollout.order.job)) {
            let others = rollout.order.regions.iter().filter(|region| **region != rollout.region);
            for region in others.filter(|_| *rollout.own_phase() == RegionPhase::Superseded) {
                self.add("region", region, format!("keeps its version of job {}", rollout.order.job));
            }
        }
        for region in restored.regions() {
            let name = &region.description.name;
            if current.region(name).is_none() {
                self.add("region", name, "is joined again, and sends the multiregion jobs that the backup lacks");
            }
            let effect = if region.replicated.is_some() {
                "is authoritative, so its policies, roles, namespaces, quotas and pools replace those of the backup"
            } else {
                "gets the backup's policies, roles, namespaces, quotas and pools if it replicates this region"
            };
            self.add("region", name, effect);
        }
    }

    fn access(&mut self) {
        let current = self.current;
        let restored = self.restored;
        for change in restored.changed_acl_policies(current) {
            let is_same = change
                .old
                .zip(change.new)
                .is_some_and(|(old, new)| old.rules == new.rules && old.workloads == new.workloads);
            if let Some(policy) = change.new.or(change.old).filter(|_| !is_same) {
                self.add("policy", &policy.name, effect_on_record(change.old, change.new));
            }
        }
        for change in restored.changed_acl_roles(current) {
            let is_same = change.old.zip(change.new).is_some_and(|(old, new)| old.policies == new.policies);
            if let Some(role) = change.new.or(change.old).filter(|_| !is_same) {
                self.add("role", &role.name, effect_on_record(change.old, change.new));
            }
        }
        for method in current.auth_methods().chain(restored.auth_methods()) {
            let old = current.auth_method(&method.name);
            let new = restored.auth_method(&method.name);
            if old.map(|old| old.modify_index) != new.map(|new| new.modify_index) {
                self.add("auth method", &method.name, effect_on_record(old, new));
            }
        }
        let lost = current.acl_tokens().filter(|token| restored.acl_token(&token.accessor).is_none()).count();
        if lost > 0 {
            self.add("token", format!("{lost} of this cluster"), "no longer valid: use a token of the backup");
        }
    }
}

const fn effect_on_record<T>(old: Option<&Arc<T>>, new: Option<&Arc<T>>) -> &'static str {
    match (old, new) {
        (None, _) => "returns",
        (Some(_), Some(_)) => "becomes that of the backup",
        (Some(_), None) => "is removed",
    }
}

#[cfg(test)]
mod tests;
