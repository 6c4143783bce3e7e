//! The host names in the routes of standalone services and of stored jobs, whether they run or not, and the namespaces that hold them.
//!
//! Only the holders are part of snapshots. `apply` decides nothing by the rest, so releases may read tags differently.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use orch_ingress_tags::{ask_for_ingress, claims};
use orch_model::load::{ServiceName, fixed_variables};
use orch_model::mesh::StandaloneService;
use orch_model::service::{HeldHost, RoutedHost};
use orch_model::{Job, JobKey, Namespace};

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HostIndex {
    pub(crate) held: OrdMap<RoutedHost, HeldHost>,
    /// The hosts that have jobs but no holder, or a holder but no job of it.
    pub(crate) unsettled: OrdSet<RoutedHost>,
    by_job: OrdMap<JobKey, Arc<BTreeSet<RoutedHost>>>,
    by_host: OrdSet<(RoutedHost, JobKey)>,
    by_service: OrdMap<ServiceName, BTreeSet<RoutedHost>>,
    services_by_host: OrdSet<(RoutedHost, ServiceName)>,
}

/// The hosts in the tags and canary tags of a job, except those whose variables differ between allocations.
pub(crate) fn hosts_of(job: &Job) -> BTreeSet<RoutedHost> {
    let mut hosts = BTreeSet::new();
    for group in &job.task_groups {
        for (task, service) in group.all_services() {
            let fill = fixed_variables(job, group, task);
            for tags in [&service.tags, &service.canary_tags].into_iter().filter(|tags| ask_for_ingress(*tags)) {
                let name = fill(&service.name).to_ascii_lowercase();
                hosts.extend(hosts_in(&name, &tags.iter().map(|tag| fill(tag)).collect::<Vec<_>>()));
            }
        }
    }
    hosts
}

/// The hosts in the tags of the service `name`, which is in lower case.
pub(crate) fn hosts_in(name: &str, tags: &[String]) -> BTreeSet<RoutedHost> {
    let mut hosts = BTreeSet::new();
    if !ask_for_ingress(tags) {
        return hosts;
    }
    for claim in claims(name, tags) {
        let has_default_rule = claim.description.is_empty();
        if has_default_rule && !name.contains("${") {
            hosts.insert(RoutedHost::OfService(name.to_owned()));
        }
        hosts.extend(claim.hosts.into_iter().map(RoutedHost::Literal));
    }
    hosts
}

impl HostIndex {
    /// The jobs that name `host`, ordered by namespace, beginning with the namespace `first`.
    pub(crate) fn jobs_from<'a>(
        &'a self,
        host: &'a RoutedHost,
        first: &Namespace,
    ) -> impl Iterator<Item = &'a JobKey> + use<'a> {
        let entries = self.by_host.range((host.clone(), JobKey::new(first, &"".into()))..);
        entries.take_while(move |(named, _)| named == host).map(|(_, job)| job)
    }

    /// The standalone services that name `host`.
    pub(crate) fn services_with<'a>(&'a self, host: &'a RoutedHost) -> impl Iterator<Item = &'a ServiceName> {
        let entries = self.services_by_host.range((host.clone(), ServiceName::default())..);
        entries.take_while(move |(named, _)| named == host).map(|(_, service)| service)
    }

    /// Replaces the hosts of a standalone service; `None` if it was removed.
    pub(crate) fn put_service(&mut self, name: &ServiceName, service: Option<&StandaloneService>) {
        for host in self.by_service.remove(name).unwrap_or_default() {
            self.services_by_host.remove(&(host.clone(), name.clone()));
            self.review(&host);
        }
        let Some(service) = service else { return };
        let hosts = hosts_in(&service.name, &service.tags);
        for host in &hosts {
            self.services_by_host.insert((host.clone(), name.clone()));
            self.review(host);
        }
        self.by_service.insert(name.clone(), hosts);
    }

    /// Replaces the hosts of a job; `None` if it was removed.
    pub(crate) fn put_job(&mut self, key: &JobKey, job: Option<&Job>) {
        let new = Arc::new(job.map(hosts_of).unwrap_or_default());
        let old =
            if new.is_empty() { self.by_job.remove(key) } else { self.by_job.insert(key.clone(), Arc::clone(&new)) };
        for host in old.unwrap_or_default().symmetric_difference(&new) {
            let entry = (host.clone(), key.clone());
            if new.contains(host) {
                self.by_host.insert(entry);
            } else {
                self.by_host.remove(&entry);
            }
            self.review(host);
        }
    }

    pub(crate) fn set_holder(&mut self, host: &RoutedHost, held: Option<HeldHost>) {
        match held {
            Some(held) => self.held.insert(host.clone(), held),
            None => self.held.remove(host),
        };
        self.review(host);
    }

    fn review(&mut self, host: &RoutedHost) {
        let is_settled = match self.held.get(host) {
            Some(held) => {
                self.jobs_from(host, &held.namespace).next().is_some_and(|job| job.namespace == held.namespace)
                    || self.services_with(host).any(|service| service.namespace == held.namespace.as_str())
            }
            None => self.jobs_from(host, &"".into()).next().is_none() && self.services_with(host).next().is_none(),
        };
        if is_settled {
            self.unsettled.remove(host);
        } else {
            self.unsettled.insert(host.clone());
        }
    }
}
