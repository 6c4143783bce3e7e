//! The services of the cluster as a node sees them: those that its templates and DNS clients have asked for.
//!
//! Looking a service up follows it: the agent then asks the servers for its instances, and for each change. Templates hold
//! an [`Interest`]; other lookups keep a service followed for ten minutes. While no server answers, the last known
//! instances stay; those of this node follow their checks even then.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_api::service::{ChangedServices, FollowedServices, ServiceList, ServiceVersion};
use orch_model::allocation::ServiceStatus;
use orch_model::service::{NamespaceServices, ServiceRegistration};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a service is followed after it was looked up.
const FOLLOWED: Duration = Duration::from_secs(600);

/// Names that lookups alone may follow, so that a client of the DNS server cannot exhaust the memory.
const MAX_NAMES: usize = 10_000;

/// The instances of a service, in all namespaces.
pub type Instances = Arc<[ServiceRegistration]>;

/// The services that this node follows.
#[derive(Debug, Default)]
pub struct Catalog {
    known: Mutex<Known>,
    wants_more: Notify,
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Known {
    names: BTreeMap<String, Entry>,
    list: Option<ListEntry>,
    /// The status of this node's instances, by ID. It is newer than that from the servers.
    own: BTreeMap<String, ServiceStatus>,
    /// Index of the newest answer of the servers.
    index: u64,
}

#[derive(Debug)]
struct Entry {
    /// `None` until the servers have answered.
    instances: Option<Instances>,
    is_withdrawn: bool,
    version: u64,
    looked_up: Instant,
    interests: usize,
}

#[derive(Debug, Default)]
struct ListEntry {
    version: u64,
    namespaces: Option<Arc<[NamespaceServices]>>,
}

/// Keeps a service followed.
#[derive(Debug)]
pub struct Interest {
    catalog: Arc<Catalog>,
    name: String,
}

impl Drop for Interest {
    fn drop(&mut self) {
        if let Some(entry) = self.catalog.known.lock().names.get_mut(&self.name) {
            entry.interests = entry.interests.saturating_sub(1);
        }
    }
}

impl Catalog {
    /// The instances of a service in all namespaces; `None` until the servers have answered for the first time.
    pub fn look_up(&self, name: &str) -> Option<Instances> {
        self.entry(name, |entry| entry.instances.clone()).flatten()
    }

    /// Follows a service as long as the result lives.
    pub fn follow(self: &Arc<Self>, name: &str) -> Interest {
        self.entry(name, |entry| entry.interests += 1);
        Interest { catalog: Arc::clone(self), name: name.to_owned() }
    }

    /// Whether no job has the service any more. `false` if it is not followed.
    pub fn is_withdrawn(&self, name: &str) -> bool {
        self.known.lock().names.get(name).is_some_and(|entry| entry.is_withdrawn)
    }

    fn entry<T>(&self, name: &str, read: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        let mut known = self.known.lock();
        if !known.names.contains_key(name) {
            if known.names.len() >= MAX_NAMES {
                return None;
            }
            let entry =
                Entry { instances: None, is_withdrawn: false, version: 0, looked_up: Instant::now(), interests: 0 };
            known.names.insert(name.to_owned(), entry);
            self.wants_more.notify_one();
        }
        let entry = known.names.get_mut(name)?;
        entry.looked_up = Instant::now();
        Some(read(entry))
    }

    /// All services of the cluster; `None` until the servers have answered for the first time.
    pub fn list(&self) -> Option<Arc<[NamespaceServices]>> {
        let mut known = self.known.lock();
        if known.list.is_none() {
            self.wants_more.notify_one();
        }
        known.list.get_or_insert_default().namespaces.clone()
    }

    /// A counter that is incremented with each change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Waits until a service is looked up that was not followed before.
    pub async fn wants_more(&self) {
        self.wants_more.notified().await;
    }

    /// What to ask the servers for; `None` if this node follows nothing. Forgets what was not looked up for long.
    pub fn followed(&self) -> Option<FollowedServices> {
        let mut known = self.known.lock();
        known.names.retain(|_, entry| entry.interests > 0 || entry.looked_up.elapsed() < FOLLOWED);
        let names: BTreeMap<_, _> = known.names.iter().map(|(name, entry)| (name.clone(), entry.version)).collect();
        let list = known.list.as_ref().map(|list| list.version);
        (!names.is_empty() || list.is_some()).then_some(FollowedServices { names, list, index: known.index })
    }

    /// Applies an answer of the servers.
    pub fn apply(&self, changed: ChangedServices) {
        let ChangedServices { services, list, index } = changed;
        let mut known = self.known.lock();
        known.index = known.index.max(index);
        let is_changed = list.is_some() || !services.is_empty();
        for (name, ServiceVersion { version, mut instances, unchanged, is_withdrawn }) in services {
            for instance in &mut instances {
                instance.status = known.own.get(&instance.id).copied().unwrap_or(instance.status);
            }
            // It may be forgotten by now.
            if let Some(entry) = known.names.get_mut(&name) {
                let Some(instances) = merged(entry.instances.as_deref().unwrap_or_default(), &unchanged, instances)
                else {
                    // Such as after a backup was restored: the next question asks for all.
                    entry.version = 0;
                    continue;
                };
                entry.version = version;
                entry.is_withdrawn = is_withdrawn;
                entry.instances = Some(instances.into());
            }
        }
        if let Some(ServiceList { version, namespaces }) = list {
            known.list = Some(ListEntry { version, namespaces: Some(namespaces.into()) });
        }
        drop(known);
        if is_changed {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Sets the status of an instance on this node, ahead of the servers. `None` removes the instance.
    pub fn set_own(&self, service: &str, id: &str, status: Option<ServiceStatus>) {
        let mut known = self.known.lock();
        match status {
            Some(status) => known.own.insert(id.to_owned(), status),
            None => known.own.remove(id),
        };
        let entries = known.names.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case(service));
        for instances in entries.filter_map(|(_, entry)| entry.instances.as_mut()) {
            if instances.iter().any(|it| it.id == id && Some(it.status) != status) {
                let updated = |it: &ServiceRegistration| {
                    Some(ServiceRegistration { status: if it.id == id { status? } else { it.status }, ..it.clone() })
                };
                *instances = instances.iter().filter_map(updated).collect();
                self.changes.send_modify(|count| *count += 1);
            }
        }
    }

    /// All that is known, for [`Self::restore`]. It has no versions, so that the next answer of the servers replaces it.
    pub fn snapshot(&self) -> ChangedServices {
        let known = self.known.lock();
        let answered =
            known.names.iter().filter_map(|(name, it)| Some((name.clone(), it.instances.clone()?, it.is_withdrawn)));
        let answered: Vec<_> = answered.collect();
        let list = known.list.as_ref().and_then(|list| list.namespaces.clone());
        // Lookups must not wait for the copies.
        drop(known);
        let service = |(name, instances, is_withdrawn): (String, Instances, bool)| {
            (name, ServiceVersion { unchanged: Vec::new(), version: 0, instances: instances.to_vec(), is_withdrawn })
        };
        ChangedServices {
            services: answered.into_iter().map(service).collect(),
            list: list.map(|namespaces| ServiceList { version: 0, namespaces: namespaces.to_vec() }),
            index: 0,
        }
    }

    /// Follows the services of a snapshot, and uses its instances until the servers answer.
    pub fn restore(&self, mut snapshot: ChangedServices) {
        snapshot.services.retain(|name, _| self.look_up(name).is_none());
        snapshot.list = snapshot.list.filter(|_| self.list().is_none());
        self.apply(snapshot);
    }
}

/// The `changed` instances, and those of `known` that belong to `unchanged` allocations; `None` if one of these is missing.
fn merged(
    known: &[ServiceRegistration],
    unchanged: &[(String, u64)],
    mut changed: Vec<ServiceRegistration>,
) -> Option<Vec<ServiceRegistration>> {
    let mut found: BTreeMap<_, _> = unchanged.iter().map(|(alloc, index)| ((alloc, *index), false)).collect();
    changed.reserve(known.len());
    for instance in known {
        if let Some(is_found) = found.get_mut(&(&instance.alloc_id, instance.modify_index)) {
            *is_found = true;
            changed.push(instance.clone());
        }
    }
    // The order must not depend on which have changed, or templates would.
    changed.sort_by(|one, other| (&one.namespace, &one.alloc_id).cmp(&(&other.namespace, &other.alloc_id)));
    found.into_values().all(|is_found| is_found).then_some(changed)
}

/// The instances that a name without a namespace means: those of the `own` namespace, else of `default`, else of the one
/// whose instances are the oldest. Never those of several.
pub fn in_nearest_namespace(instances: &[ServiceRegistration], own: &str) -> Vec<ServiceRegistration> {
    let has = |namespace: &str| instances.iter().any(|instance| instance.namespace == namespace);
    let oldest = || instances.iter().min_by_key(|instance| instance.create_index).map(|it| it.namespace.as_str());
    let nearest = [own, "default"].into_iter().find(|namespace| has(namespace)).or_else(oldest);
    instances.iter().filter(|instance| Some(instance.namespace.as_str()) == nearest).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(namespace: &str, create_index: u64) -> ServiceRegistration {
        ServiceRegistration { namespace: namespace.into(), create_index, ..ServiceRegistration::default() }
    }

    fn answer(name: &str, version: u64) -> ChangedServices {
        let services = [(
            name.to_owned(),
            ServiceVersion {
                unchanged: Vec::new(),
                version,
                instances: vec![instance("default", 1)],
                is_withdrawn: false,
            },
        )]
        .into();
        ChangedServices { services, list: None, index: version }
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_is_followed_while_something_needs_it() {
        let catalog = Arc::new(Catalog::default());
        assert_eq!((catalog.followed(), catalog.look_up("db")), (None, None));
        catalog.wants_more().await;
        let asked = catalog.followed().unwrap();
        assert_eq!(asked.names, [("db".to_owned(), 0)].into());
        catalog.apply(answer("db", 7));
        assert_eq!(catalog.look_up("db").unwrap().len(), 1);
        assert_eq!(catalog.followed().unwrap().names["db"], 7);
        let interest = catalog.follow("db");
        tokio::time::advance(FOLLOWED).await;
        assert!(catalog.followed().is_some());
        drop(interest);
        assert!(catalog.followed().is_none());
    }

    #[test]
    fn an_answer_can_leave_out_the_instances_that_the_node_has() {
        let catalog = Catalog::default();
        assert_eq!(catalog.look_up("db"), None);
        for (version, sent, unchanged, expected) in
            [(1, "abc", "", ("abc", 1)), (2, "d", "ac", ("acd", 2)), (3, "", "ab", ("acd", 0))]
        {
            let instances =
                sent.chars().map(|id| ServiceRegistration { alloc_id: id.into(), ..Default::default() }).collect();
            let unchanged = unchanged.chars().map(|id| (id.into(), 0)).collect();
            let services =
                [("db".to_owned(), ServiceVersion { version, instances, unchanged, is_withdrawn: false })].into();
            catalog.apply(ChangedServices { services, list: None, index: version });
            let known: String = catalog.look_up("db").unwrap().iter().map(|it| it.alloc_id.as_str()).collect();
            assert_eq!((known.as_str(), catalog.followed().unwrap().names["db"]), expected);
        }
    }

    #[test]
    fn own_instances_change_before_the_servers_know() {
        let catalog = Catalog::default();
        let statuses = || catalog.look_up("db").unwrap_or_default().iter().map(|it| it.status).collect::<Vec<_>>();
        assert_eq!(statuses(), []);
        catalog.apply(answer("db", 7));
        catalog.set_own("DB", "", Some(ServiceStatus::Critical));
        assert_eq!(statuses(), [ServiceStatus::Critical]);
        catalog.apply(answer("db", 8));
        assert_eq!(statuses(), [ServiceStatus::Critical], "an answer that was under way");
        catalog.set_own("db", "", None);
        assert_eq!(statuses(), []);
    }

    #[test]
    fn a_snapshot_replaces_no_answer_of_the_servers() {
        let catalog = Catalog::default();
        catalog.restore(answer("db", 7));
        catalog.restore(answer("web", 7));
        let restarted = Catalog::default();
        assert_eq!(restarted.look_up("web"), None);
        restarted.apply(answer("web", 9));
        restarted.restore(catalog.snapshot());
        assert_eq!(restarted.look_up("db").unwrap().len(), 1);
        assert_eq!(restarted.followed().unwrap().names, [("db".to_owned(), 0), ("web".to_owned(), 9)].into());
    }

    #[test]
    fn a_name_without_a_namespace_means_the_nearest_one() {
        let all = [instance("a", 5), instance("b", 3), instance("default", 9)];
        let found = |own: &str, all: &[ServiceRegistration]| {
            in_nearest_namespace(all, own).into_iter().map(|it| it.namespace).collect::<Vec<_>>()
        };
        assert_eq!(found("a", &all), ["a"]);
        assert_eq!(found("c", &all), ["default"]);
        assert_eq!(found("c", &all[..2]), ["b"]);
        assert!(found("c", &[]).is_empty());
    }
}
