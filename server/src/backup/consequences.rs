//! The effects of a restore beyond versions of jobs: on launches, disks, other regions and access control.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::JobKey;
use orch_model::job::{JobStatus, TaskGroup};
use orch_model::region::RegionPhase;
use orch_state::State;

use super::preview::is_replaced;

mod replaced;

/// One thing that a restore would touch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Consequence {
    /// `launch`, `disk`, `volume`, `node`, `region`, `intention`, `service`, `variable`, `source` or a kind of record of access control.
    pub kind: &'static str,
    pub name: String,
    pub effect: String,
}

/// The consequences of going from `current` to `restored`, which has resulted from `backup`.
pub(super) fn find(current: &State, backup: &State, restored: &State) -> Vec<Consequence> {
    let mut found = Findings { current, restored, all: BTreeSet::new() };
    if is_replaced(current, restored) {
        found.replaced_facts(backup);
    } else {
        found.rewritten_jobs(backup);
        found.variables();
    }
    found.jobs_from_before_tokens(backup);
    found.volumes(backup);
    found.regions();
    found.access();
    found.intentions();
    found.standalone_services();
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

    /// The batch work and the disks of the jobs that get a new version.
    fn rewritten_jobs(&mut self, backup: &State) {
        let (current, restored) = (self.current, self.restored);
        for job in restored.jobs().map(|row| &row.job).filter(|job| job.job_modify_index == restored.last_index()) {
            let key = job.key();
            let Some(saved) = backup.job_row(&key).filter(|saved| !saved.job.stop && !job.is_template()) else {
                continue;
            };
            if job.is_batch() && !job.stop {
                self.add("launch", &key, "is unfinished in the backup, and runs again");
            } else if job.is_batch() && saved.status != JobStatus::Dead {
                self.add(
                    "launch",
                    &key,
                    "has done work that would be repeated, so it stays stopped: `orch job start` runs it",
                );
            }
            let was_unfinished = saved.active_deployment.is_some() || backup.failed_deployment(&saved.job).is_some();
            let mut serving = saved.job.task_groups.iter().filter_map(|group| saved.serving.of_group(&group.name));
            if was_unfinished && serving.any(|group| group.instances_ahead().next().is_some()) {
                self.add(
                    "disk",
                    &key,
                    "had an unfinished update that had started on its data, which now reaches all instances",
                );
            }
            if current.job(&key).is_none() && job.task_groups.iter().any(TaskGroup::has_sticky_disk) {
                self.add(
                    "disk",
                    &key,
                    "was purged or collected since, so it starts empty: see `orch volume trash list`",
                );
            }
        }
    }

    fn variables(&mut self) {
        for difference in self.restored.changed_variables(self.current) {
            let (variable, effect) = match (difference.old, difference.new) {
                (_, Some(new)) => (new, "gets the items of the backup: tasks whose templates read it may restart"),
                (Some(old), None) => (old, "is deleted"),
                (None, None) => continue,
            };
            self.add("variable", format!("{}/{}", variable.namespace, variable.path), effect);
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

    fn standalone_services(&mut self) {
        for difference in self.restored.changed_standalone_services(self.current) {
            let Some(service) = difference.new.or(difference.old) else { continue };
            let effect = if difference.new.is_some() { "is written again as in the backup" } else { "is deleted" };
            self.add("service", format!("{}/{}", service.namespace, service.name), effect);
        }
    }

    fn sources(&mut self) {
        for difference in self.restored.changed_apps(self.current) {
            // The jobs of the others are listed by themselves.
            if difference.new.or(difference.old).is_some_and(|app| app.is_submitted()) {
                continue;
            }
            match (difference.old, difference.new) {
                (_, Some(new)) if self.holds_groups_back(&new.key) => {
                    let text = "is paused, and the groups that take their data back from others stay down until `orch gitops resume`";
                    self.add("source", &new.key, text)
                }
                (_, Some(new)) => {
                    self.add("source", &new.key, "is paused: `orch gitops resume` lets it follow git again")
                }
                (Some(old), None) => self.add("source", &old.key, "is deleted"),
                (None, None) => {}
            }
        }
    }

    /// Whether the restore has written a job of the source, and left the rest of that to a handover.
    fn holds_groups_back(&self, source: &orch_model::apps::AppKey) -> bool {
        let restored = self.restored;
        restored.managed_jobs(source).any(|managed| {
            let is_rewritten =
                restored.job(&managed.key()).is_some_and(|job| job.job_modify_index == restored.last_index());
            is_rewritten && managed.is_wanted() && managed.applied.as_ref().is_some_and(|applied| applied.index.0 == 0)
        })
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

    fn volumes(&mut self, backup: &State) {
        let current = self.current;
        let restored = self.restored;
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
