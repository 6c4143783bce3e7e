//! The table of host names, each with the namespace whose routes get its requests.
//!
//! A namespace holds a name while one of its stored jobs or standalone services names it, so no other tenant takes it. A purge or garbage collection
//! of the last such job frees it. A restore brings back the holders of the backup, with its jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::job::TaskGroup;
use orch_model::service::{HeldHost, RoutedHost};
use orch_model::{Job, JobKey, Namespace, StateIndex};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::host_index::{HostIndex, hosts_of};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn held_hosts(&self) -> impl Iterator<Item = &HeldHost> {
        self.hosts.held.values()
    }

    pub fn held_host(&self, host: &RoutedHost) -> Option<&HeldHost> {
        self.hosts.held.get(host)
    }

    /// Whether a host waits for a holder, or for its holder's last allocations to stop.
    pub fn has_unsettled_hosts(&self) -> bool {
        !self.hosts.unsettled.is_empty()
    }

    /// The stored jobs that name a host, ordered by namespace.
    pub fn jobs_with_host<'a>(&'a self, host: &'a RoutedHost) -> impl Iterator<Item = &'a JobKey> {
        self.hosts.jobs_from(host, &"".into())
    }

    /// The first stored job that names a host in the namespace that holds it, or is about to.
    pub fn job_holding_host<'a>(&'a self, host: &'a RoutedHost) -> Option<&'a JobKey> {
        let held = self.held_host(host).cloned().or_else(|| self.next_holder(host))?;
        self.hosts.jobs_from(host, &held.namespace).next().filter(|job| job.namespace == held.namespace)
    }

    /// Whether the namespace of `job` holds one of its hosts, which a job of another namespace names too.
    pub fn holds_contested_host(&self, job: &Job) -> bool {
        hosts_of(job).iter().any(|host| {
            let is_held = self.held_host(host).is_some_and(|held| held.namespace == job.namespace);
            is_held && self.jobs_with_host(host).any(|other| other.namespace != job.namespace)
        })
    }

    /// The hosts whose holder has to change, each with its next one.
    pub(crate) fn due_holders(&self) -> impl Iterator<Item = (&RoutedHost, Option<HeldHost>)> {
        let mut still_served = BTreeMap::new();
        self.hosts.unsettled.iter().filter_map(move |host| {
            // An update that drops the name may fail, and be reverted.
            if let Some(HeldHost { namespace, .. }) = self.held_host(host)
                && still_served
                    .entry(namespace)
                    .or_insert_with(|| self.hosts_of_former_versions(namespace))
                    .contains(host)
            {
                return None;
            }
            Some((host, self.next_holder(host)))
        })
    }

    /// A job that can serve comes first, so that an upgrade takes no site away. Then the one that has named the host longest.
    fn next_holder(&self, host: &RoutedHost) -> Option<HeldHost> {
        let rows = self.jobs_with_host(host).filter_map(|key| self.job_row(key));
        let ranked = rows.map(|row| {
            let may_wake = row.job.task_groups.iter().any(TaskGroup::is_autoscaled);
            let is_idle = row.job.stop || (row.live_allocs == 0 && !may_wake);
            (is_idle, row.job.stop, self.named_since(&row.job, host), row.job.namespace.as_str())
        });
        let services = self.hosts.services_with(host).filter_map(|name| self.standalone_service(name));
        let of_services =
            services.map(|service| (false, false, StateIndex(service.modify_index), service.namespace.as_str()));
        let (_, _, since, namespace) = ranked.chain(of_services).min()?;
        Some(HeldHost { host: host.clone(), namespace: namespace.into(), since })
    }

    /// Index of the version from which on a job has named a host, as far as its history tells.
    fn named_since(&self, job: &Job, host: &RoutedHost) -> StateIndex {
        let earlier: Vec<_> = self.job_versions(&job.key()).filter(|version| version.version < job.version).collect();
        let mut since = job.job_modify_index;
        for version in earlier.into_iter().rev() {
            if !hosts_of(version).contains(host) {
                return since;
            }
            since = version.job_modify_index;
        }
        job.create_index
    }

    /// The hosts of the allocations in a namespace that should run, but not with the current version of their job.
    fn hosts_of_former_versions(&self, namespace: &Namespace) -> BTreeSet<RoutedHost> {
        let jobs = self.allocs_by_job.range(JobKey::new(namespace, &"".into())..);
        let mut versions: BTreeMap<_, &Arc<Job>> = BTreeMap::new();
        for (key, allocs) in jobs.take_while(|(key, _)| key.namespace == *namespace) {
            let current = self.job(key).map(|job| (job.create_index, job.version));
            for alloc in allocs.values().filter(|alloc| !alloc.is_terminal()) {
                let version = (alloc.job.create_index, alloc.job.version);
                if current != Some(version) {
                    versions.insert((key, version), &alloc.job);
                }
            }
        }
        versions.into_values().flat_map(|job| hosts_of(job)).collect()
    }
}

impl Tx<'_> {
    pub(crate) fn set_host_holder(&mut self, host: &RoutedHost, held: Option<HeldHost>) {
        let (RoutedHost::Literal(name) | RoutedHost::OfService(name)) = host;
        self.digest.name(DigestTag::HeldHost, name, &[held.as_ref().map_or(0, |held| held.since.0)]);
        self.state.hosts.set_holder(host, held);
        self.touch(Table::HeldHosts, None);
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.held_hosts().try_for_each(|held| writer.put(RecordTag::HeldHost, held))
}

pub(crate) fn load(loader: &mut SnapshotLoader, held: HeldHost) {
    loader.state.hosts.set_holder(&held.host.clone(), Some(held));
}

/// The index of hosts equals one that is computed from the jobs and the holders.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = HostIndex::default();
    state.held_hosts().for_each(|held| rebuilt.set_holder(&held.host, Some(held.clone())));
    state.jobs.iter().for_each(|(key, row)| rebuilt.put_job(key, Some(&row.job)));
    state.standalone_services().for_each(|service| rebuilt.put_service(&service.key(), Some(service)));
    if rebuilt != state.hosts {
        breaches.push(format!("the index of hosts is {:?}, but should be {rebuilt:?}", state.hosts));
    }
}
