//! The part that one group has in a service. Several groups, also of different jobs, can offer a service of one name.

use std::cmp::Reverse;

use orch_model::load::OnDemand;
use orch_model::service::{ServiceRegistration, usable};
use orch_proxy::dispatch::HOLD_TIMEOUT;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct ServiceGroup {
    /// The instances that may get requests.
    pub(super) used: Vec<ServiceRegistration>,
    /// The tags of the instances that define routes, newest first. They stay while no instance works.
    defining: Vec<Vec<String>>,
    /// The tags in its job, while it sleeps or wakes up.
    sleeping: Vec<Vec<String>>,
    /// Creation and version of the job of its newest defining instance, and the creation of that instance.
    newest: (u64, u64, u64),
    pub(super) job_create_index: u64,
    /// When its routes end, while it has no instances.
    pub(super) expires: Option<Instant>,
}

impl ServiceGroup {
    pub(super) fn set_instances(&mut self, instances: &[ServiceRegistration], now: Instant) {
        self.used = usable(instances).cloned().collect();
        let candidates = if self.used.is_empty() && !self.is_defined() { instances } else { &self.used };
        // Canaries must be promoted first.
        let has_promoted = candidates.iter().any(|instance| !instance.canary);
        let mut defining: Vec<_> = candidates.iter().filter(|instance| !instance.canary || !has_promoted).collect();
        let age =
            |instance: &ServiceRegistration| (instance.job_create_index, instance.job_version, instance.create_index);
        defining.sort_by_key(|instance| Reverse(age(instance)));
        defining.dedup_by(|one, other| one.tags == other.tags);
        if let Some(newest) = defining.first() {
            self.newest = age(newest);
            self.job_create_index = newest.job_create_index;
            self.defining = defining.iter().map(|instance| instance.tags.clone()).collect();
        }
        let is_gone = instances.is_empty() && !self.defining.is_empty();
        self.expires = is_gone.then(|| self.expires.unwrap_or(now + HOLD_TIMEOUT));
    }

    /// `services` are those of its job, if requests start it.
    pub(super) fn set_on_demand(&mut self, services: &[&OnDemand]) {
        if !services.is_empty() && self.expires.take().is_some() {
            // The tags of its last instance may be those of an earlier version.
            self.defining.clear();
        }
        self.job_create_index = services.first().map_or(self.job_create_index, |service| service.job_create_index);
        // Only an instance has a port.
        let tags = |instance: &&OnDemand| {
            instance.tags.iter().filter(|tag| !tag.contains(".server.port=${")).cloned().collect()
        };
        self.sleeping = services.iter().map(tags).collect();
    }

    /// The sets of tags that define its routes. Of two versions of a route, the first counts.
    pub(super) fn definitions(&self) -> &[Vec<String>] {
        if self.defining.is_empty() { &self.sleeping } else { &self.defining }
    }

    pub(super) fn is_defined(&self) -> bool {
        !self.definitions().is_empty()
    }

    /// Of the groups that declare one route, the highest defines it: the newest with a working instance.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let is_working = self.used.iter().any(|instance| instance.status.is_ready() && !instance.canary);
        (is_working, !self.used.is_empty(), self.newest)
    }
}
