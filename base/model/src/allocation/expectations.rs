//! What is expected of an instance beyond its job's settings: that it stays up after an update, and that it keeps serving.

use super::Allocation;
use crate::job::{HealthCheck, Job, TaskGroup};
use crate::marks;
use crate::time::Nanos;

/// How long an update watches a new instance that no check vouches for.
pub const UNCHECKED_WATCH: Nanos = Nanos::from_secs(5);

/// A task that ends sooner may have been meant to run once, such as a migration.
const LONGEST_ONE_OFF: Nanos = Nanos::from_secs(600);

/// The servers stamp the health of an allocation, and its node stamps its end.
const CLOCK_MARGIN: Nanos = Nanos::from_secs(2);

impl TaskGroup {
    /// Whether a deployment waits for a check of the group.
    pub fn has_deciding_check(&self) -> bool {
        let uses_checks = self.update.as_ref().is_none_or(|update| update.health() != Some(HealthCheck::TaskStates));
        let mut checks = self.all_services().flat_map(|(_, service)| &service.checks);
        uses_checks && checks.any(|check| check.on_update != "ignore")
    }

    fn written_healthy_time(&self) -> Nanos {
        self.update.as_ref().and_then(|update| update.min_healthy_time).unwrap_or_default()
    }
}

impl Job {
    /// How long the tasks of an instance that replaces another must have run.
    ///
    /// Compose files and manifests give 0 unless they name a time, which would let a program that crashes at once replace
    /// all instances. Their stored jobs keep that 0, so that an upgrade of orch gives them no new version.
    pub fn min_healthy_time_in_update(&self, group: &TaskGroup) -> Nanos {
        let written = group.written_healthy_time();
        let is_translated = [marks::PROJECT, marks::KUBE_OBJECT].iter().any(|mark| self.meta.contains_key(*mark));
        if written == Nanos::ZERO && is_translated && !group.has_deciding_check() { UNCHECKED_WATCH } else { written }
    }
}

impl Allocation {
    /// How long its tasks must have run before its deployment goes on.
    pub fn min_healthy_time(&self) -> Nanos {
        let Some(group) = self.task_group() else { return Nanos::ZERO };
        // An allocation that was updated in place has run all along.
        let is_replacement = (self.canary || self.previous.is_some()) && self.placed_by.is_none();
        if is_replacement && self.job.version > 0 {
            return self.job.min_healthy_time_in_update(group);
        }
        group.written_healthy_time()
    }

    /// Whether it has served, and then ended with success, as a database does that its engine stops.
    ///
    /// Its restart policy leaves it down, but unlike a one-off task it has not done its work.
    pub fn has_quit_serving(&self) -> bool {
        let Some(group) = self.task_group() else { return false };
        if self.job.is_batch() || !self.has_finished() || self.job.awaits_end_of(&group.name) {
            return false;
        }
        let mut main = group.tasks.iter().zip(&*self.tasks).filter(|(task, _)| task.is_main());
        main.any(|(_, state)| {
            let passed = self.health.filter(|health| health.healthy && group.has_deciding_check());
            let has_passed = passed.is_some_and(|health| health.at.plus(CLOCK_MARGIN) < state.finished_at);
            has_passed || (!state.started_at.is_none() && state.finished_at.since(state.started_at) >= LONGEST_ONE_OFF)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::allocation::{AllocHealth, ClientStatus, TaskState};
    use crate::job::{RestartPolicy, Service, ServiceCheck, UpdateStrategy};
    use crate::{StateIndex, Timestamp, testing};

    fn project(min_healthy: Nanos, has_check: bool) -> Job {
        let mut job = Job { version: 1, ..testing::job("shop", 1) };
        job.meta.insert(marks::PROJECT.into(), "shop".into());
        let group = &mut job.task_groups[0];
        group.update = Some(UpdateStrategy { min_healthy_time: Some(min_healthy), ..UpdateStrategy::default() });
        group.tasks[0].restart_policy = Some(RestartPolicy { on: "failure".into(), ..RestartPolicy::default() });
        if has_check {
            group.services.push(Service { checks: vec![ServiceCheck::default()], ..Service::default() });
        }
        job
    }

    fn replacement(job: Job) -> Allocation {
        let first = testing::alloc(1, &Arc::new(job));
        Allocation { previous: Some(first.id), ..first }
    }

    #[test]
    fn only_an_unchecked_replacement_of_a_translated_job_without_a_time_is_watched() {
        let unchecked = || project(Nanos::ZERO, false);
        assert_eq!(replacement(unchecked()).min_healthy_time(), UNCHECKED_WATCH);
        assert_eq!(replacement(project(Nanos(1), false)).min_healthy_time(), Nanos(1));
        for unwatched in [
            replacement(project(Nanos::ZERO, true)),
            replacement(Job { meta: [].into(), ..unchecked() }),
            replacement(Job { version: 0, ..unchecked() }),
            Allocation { previous: None, ..replacement(unchecked()) },
            Allocation { placed_by: Some(Default::default()), ..replacement(unchecked()) },
        ] {
            assert_eq!(unwatched.min_healthy_time(), Nanos::ZERO, "{unwatched:?}");
        }
    }

    #[test]
    fn a_task_has_served_if_its_check_had_passed_or_it_ran_long() {
        let at = |seconds: i64| Timestamp(Nanos::from_secs(1000 + seconds).0);
        for (has_check, healthy_at, ended_at, expected) in
            [(true, 5, 20, true), (true, 20, 20, false), (false, 0, 599, false), (false, 0, 600, true)]
        {
            let alloc = Allocation {
                client_status: ClientStatus::Complete,
                health: Some(AllocHealth { healthy: true, at: at(healthy_at), index: StateIndex(1) }),
                tasks: Arc::from([TaskState { started_at: at(0), finished_at: at(ended_at), ..TaskState::default() }]),
                ..replacement(project(Nanos::ZERO, has_check))
            };
            assert_eq!(alloc.has_quit_serving(), expected, "{has_check}, {healthy_at}, {ended_at}");
        }
    }
}
