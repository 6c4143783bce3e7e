//! The services of the cluster as a node sees them: those that its templates and DNS clients have asked for.
//!
//! Looking a service up follows it: the servers then send its instances, and each change. Templates hold an
//! [`Interest`]; other lookups keep a service followed for ten minutes. While no server answers, the last known instances
//! stay; those of this node follow their checks even then. Case does not matter in names.
//!
//! The records of the mesh are followed in the same way, by the key of their [`MeshTopic`].

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod changes;
mod entry;
mod namespaces;
mod unlisted;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_model::allocation::ServiceStatus;
use orch_model::load::MeteredService;
use orch_model::mesh::{MeshRecord, MeshTopic};
use orch_model::service::{HeldHost, NamespaceServices, ServiceRegistration};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::changes::{ChangedServices, FollowedServices, ServiceChange};
use self::entry::Entry;
pub use self::namespaces::{Namespaces, in_namespace, meant_namespace};
use self::unlisted::UnlistedInstances;

/// How long a service is followed after it was looked up.
const FOLLOWED: Duration = Duration::from_secs(600);

/// Names that lookups alone may follow, so that a client of the DNS server cannot exhaust the memory.
const MAX_NAMES: usize = 10_000;

/// Beyond that limit, each namespace may still have this many, so that one tenant cannot use up the names of all.
const RESERVED_NAMES: usize = 1000;

/// Length in bytes of the longest name that lookups alone may follow: the limit of DNS.
const MAX_NAME_BYTES: usize = 255;

/// The instances of a service, in all namespaces, by namespace and ID. They never change while they are held.
pub type Instances = Arc<Vec<ServiceRegistration>>;

/// The services that this node follows.
#[derive(Debug, Default)]
pub struct Catalog {
    known: Mutex<CatalogState>,
    wants_more: Notify,
    changes: watch::Sender<u64>,
    losses: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct CatalogState {
    /// In lower case.
    names: BTreeMap<String, Entry>,
    /// The names that lookups have added, by the namespace of the asker. Groups in the mesh have limits of their own.
    from_lookups: BTreeMap<String, usize>,
    follows_list: bool,
    /// `None` until the servers have answered.
    list: Option<Arc<[NamespaceServices]>>,
    held_hosts: Arc<[HeldHost]>,
    follows_metered: bool,
    /// `None` until the servers have answered.
    metered: Option<Arc<[MeteredService]>>,
    /// The status of this node's instances, by ID. It is newer than the servers' status.
    own: BTreeMap<String, ServiceStatus>,
    unlisted: UnlistedInstances,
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
    ///
    /// Instances with a scope are left out.
    pub fn look_up(&self, name: &str) -> Option<Instances> {
        self.look_up_for("", name)
    }

    /// Like [`Self::look_up`]. A new name counts against the limit of `namespace`.
    pub fn look_up_for(&self, namespace: &str, name: &str) -> Option<Instances> {
        let mut instances = self.instances_for(namespace, name)?;
        if instances.iter().any(|instance| !instance.scopes().is_empty()) {
            Arc::make_mut(&mut instances).retain(|instance| instance.scopes().is_empty());
        }
        Some(instances)
    }

    /// The record of a followed topic of the mesh; `None` until the servers have answered.
    pub fn mesh_record(&self, key: &str) -> Option<Arc<MeshRecord>> {
        let known = self.known.lock();
        let entry = known.names.get(key).filter(|entry| entry.instances.is_some())?;
        // Older servers answer as for a service that does not exist.
        Some(entry.mesh_record.clone().unwrap_or_default())
    }

    /// Like [`Self::look_up`], for the relay and the ingress, which apply scopes themselves.
    pub fn look_up_with_scoped(&self, name: &str) -> Option<Instances> {
        self.instances_for("", name)
    }

    fn instances_for(&self, namespace: &str, name: &str) -> Option<Instances> {
        let name = lower_case(name);
        let mut known = self.known.lock();
        if let Some(entry) = known.names.get_mut(&*name) {
            entry.looked_up = Instant::now();
            let listed = entry.instances.clone()?;
            return Some(known.unlisted.add_to_instances(&name, listed));
        }
        let has_room = known.from_lookups.values().sum::<usize>() < MAX_NAMES
            || known.from_lookups.get(namespace).is_none_or(|count| *count < RESERVED_NAMES);
        if has_room && name.len() <= MAX_NAME_BYTES {
            known.names.entry(name.into_owned()).or_insert_with(Entry::new).added_for = Some(namespace.to_owned());
            *known.from_lookups.entry(namespace.to_owned()).or_default() += 1;
            self.wants_more.notify_one();
        }
        None
    }

    /// Follows a service as long as the result lives.
    pub fn follow(self: &Arc<Self>, name: &str) -> Interest {
        let name = lower_case(name).into_owned();
        let new = || {
            self.wants_more.notify_one();
            Entry::new()
        };
        self.known.lock().names.entry(name.clone()).or_insert_with(new).interests += 1;
        Interest { catalog: Arc::clone(self), name }
    }

    /// Whether no job has the service any more. `false` if it is not followed.
    pub fn is_withdrawn(&self, name: &str) -> bool {
        self.known.lock().names.get(&*lower_case(name)).is_some_and(|entry| entry.is_withdrawn)
    }

    /// Whether only a snapshot tells of the service. A process that has outlived the agent may know better.
    pub fn is_restored(&self, name: &str) -> bool {
        self.known.lock().names.get(&*lower_case(name)).is_some_and(|entry| entry.is_restored)
    }

    /// The namespaces other than `default` in which a stored job declares a followed service.
    pub fn declared_in(&self, name: &str) -> Arc<BTreeSet<String>> {
        self.known.lock().names.get(&*lower_case(name)).map(|entry| Arc::clone(&entry.declared_in)).unwrap_or_default()
    }

    /// Those `instances` of the service `name` that are in `namespaces`.
    pub fn select<'a>(
        &self,
        name: &str,
        instances: &'a [ServiceRegistration],
        namespaces: Namespaces<'_>,
    ) -> &'a [ServiceRegistration] {
        match namespaces {
            Namespaces::MeantIn(own) => {
                in_namespace(instances, meant_namespace(instances, &self.declared_in(name), own))
            }
            Namespaces::Only(namespace) => in_namespace(instances, namespace),
            Namespaces::All => instances,
        }
    }

    /// The holders of host names. They are known once the [`Self::list`] is; older servers know none.
    pub fn held_hosts(&self) -> Arc<[HeldHost]> {
        Arc::clone(&self.known.lock().held_hosts)
    }

    /// All services of the cluster; `None` until the servers have answered for the first time.
    pub fn list(&self) -> Option<Arc<[NamespaceServices]>> {
        let mut known = self.known.lock();
        if !std::mem::replace(&mut known.follows_list, true) {
            self.wants_more.notify_one();
        }
        let is_answered = |name: &str| known.names.get(name).is_some_and(|entry| entry.instances.is_some());
        Some(known.unlisted.add_to_list(known.list.clone()?, &is_answered))
    }

    /// The services whose traffic proxies report; `None` until the servers have answered for the first time.
    pub fn metered(&self) -> Option<Arc<[MeteredService]>> {
        let mut known = self.known.lock();
        if !std::mem::replace(&mut known.follows_metered, true) {
            self.wants_more.notify_one();
        }
        known.metered.clone()
    }

    /// Whether the servers have to be asked for [`Self::metered`].
    pub fn follows_metered(&self) -> bool {
        self.known.lock().follows_metered
    }

    pub fn set_metered(&self, services: Vec<MeteredService>) {
        let mut known = self.known.lock();
        if known.metered.as_deref() != Some(&services) {
            known.metered = Some(services.into());
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// A counter that is incremented with each change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Signals the changes in which an instance ends or begins to fail.
    pub fn losses(&self) -> watch::Receiver<()> {
        self.losses.subscribe()
    }

    /// Waits until a service is looked up that was not followed before.
    pub async fn wants_more(&self) {
        self.wants_more.notified().await;
    }

    /// The services to ask the servers for. Forgets services that were not looked up for a long time.
    pub fn followed(&self) -> FollowedServices {
        let mut known = self.known.lock();
        let now = Instant::now();
        known.names.retain(|_, entry| entry.interests > 0 || now - entry.looked_up < FOLLOWED);
        let mut from_lookups = BTreeMap::new();
        for namespace in known.names.values().filter_map(|entry| entry.added_for.clone()) {
            *from_lookups.entry(namespace).or_default() += 1;
        }
        known.from_lookups = from_lookups;
        let names = known.names.iter().map(|(name, entry)| (name.clone(), entry.version)).collect();
        FollowedServices { names, list: known.follows_list }
    }

    /// Applies changes that the servers have sent.
    pub fn apply(&self, ChangedServices { services, list, held_hosts }: ChangedServices) {
        let mut known = self.known.lock();
        // Each new session begins with the list.
        let list = list.filter(|list| known.list.as_deref() != Some(list));
        let held_hosts = held_hosts.filter(|hosts| *known.held_hosts != **hosts);
        let is_changed = list.is_some() || held_hosts.is_some() || !services.is_empty();
        if let Some(hosts) = held_hosts {
            known.held_hosts = hosts.into();
        }
        let CatalogState { names, own, unlisted, .. } = &mut *known;
        let mut has_loss = false;
        for (name, change) in services {
            // The service may be forgotten by now.
            if let Some(entry) = names.get_mut(&name) {
                has_loss |= entry.apply(change, own);
                unlisted.remove(&name, &|id| entry.lists(id));
            }
        }
        if let Some(list) = list {
            known.list = Some(list.into());
        }
        drop(known);
        if is_changed {
            self.changes.send_modify(|count| *count += 1);
        }
        if has_loss {
            self.losses.send_replace(());
        }
    }

    /// Sets the status of an instance on this node, ahead of the servers. `None` removes the instance.
    pub fn set_own(&self, service: &str, id: &str, status: Option<ServiceStatus>) {
        let mut known = self.known.lock();
        match status {
            Some(status) => known.own.insert(id.to_owned(), status),
            None => known.own.remove(id),
        };
        if known.names.get_mut(&*lower_case(service)).is_some_and(|entry| entry.set_own(id, status)) {
            self.changes.send_modify(|count| *count += 1);
            if !status.is_some_and(|status| status.is_ready()) {
                self.losses.send_replace(());
            }
        }
    }

    /// Adds or updates an instance of this node that cannot be reported to the servers now.
    pub fn put_unlisted(&self, instance: ServiceRegistration) {
        let name = instance.service_name.to_ascii_lowercase();
        let mut known = self.known.lock();
        if !known.names.get(&name).is_some_and(|entry| entry.lists(&instance.id)) {
            known.unlisted.put(&name, instance);
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Leaves it to the servers whether an instance is listed.
    pub fn remove_unlisted(&self, service: &str, id: &str) {
        if self.known.lock().unlisted.remove(&lower_case(service), &|other| other == id) {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// The whole catalogue, for [`Self::restore`]. It has no versions, so that the next answer of the servers replaces
    /// it.
    pub fn snapshot(&self) -> ChangedServices {
        let known = self.known.lock();
        let answered = known.names.iter().filter_map(|(name, followed)| {
            let mesh_record = followed.mesh_record.clone();
            let declared_in = Some(Arc::clone(&followed.declared_in));
            let rest = ServiceChange {
                is_withdrawn: followed.is_withdrawn,
                declared_in,
                mesh_record,
                ..ServiceChange::default()
            };
            Some((name.clone(), followed.instances.clone()?, rest))
        });
        let answered: Vec<_> = answered.collect();
        let list = known.list.clone();
        let held_hosts = Arc::clone(&known.held_hosts);
        // Lookups must not wait for the copies.
        drop(known);
        let service = |(name, instances, rest): (String, Instances, ServiceChange)| {
            (name, ServiceChange { instances: instances.to_vec(), ..rest })
        };
        ChangedServices {
            services: answered.into_iter().map(service).collect(),
            list: list.map(|list| list.to_vec()),
            held_hosts: Some(held_hosts.to_vec()),
        }
    }

    /// Follows the services of a snapshot, and uses its instances until the servers answer.
    pub fn restore(&self, ChangedServices { services, list, held_hosts }: ChangedServices) {
        // Under one lock: the servers send only differences, so nothing of theirs may be replaced.
        let mut known = self.known.lock();
        let CatalogState { names, own, .. } = &mut *known;
        for (name, saved) in services {
            let entry = names.entry(name).or_insert_with(Entry::new);
            if entry.instances.is_none() {
                entry.apply(saved, own);
                entry.is_restored = true;
            }
        }
        known.follows_list |= list.is_some();
        if known.list.is_none() {
            known.held_hosts = held_hosts.unwrap_or_default().into();
        }
        known.list = known.list.take().or(list.map(Arc::from));
        drop(known);
        self.wants_more.notify_one();
        self.changes.send_modify(|count| *count += 1);
    }
}

fn lower_case(name: &str) -> Cow<'_, str> {
    if !MeshTopic::is_key(name) && name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_has_used_up_the_names_leaves_some_to_each_other() {
        let catalog = Catalog::default();
        for namespace in ["greedy", "modest"] {
            (0..=MAX_NAMES).for_each(|number| drop(catalog.look_up_for(namespace, &format!("{namespace}-{number}"))));
        }
        assert_eq!(catalog.followed().names.len(), MAX_NAMES + RESERVED_NAMES);
    }

    /// One instance for each letter, which is the ID of the instance and of its allocation.
    fn instances(ids: &str) -> Vec<ServiceRegistration> {
        ids.chars().map(|id| ServiceRegistration { id: id.into(), alloc_id: id.into(), ..Default::default() }).collect()
    }

    fn answer(name: &str, version: u64) -> ChangedServices {
        ChangedServices::of(name, version, instances("a"))
    }

    fn difference(replaced: &str, added: &str) -> ChangedServices {
        let mut changed = ChangedServices::of("db", 9, instances(added));
        changed.services.get_mut("db").unwrap().replaced_allocs = Some(replaced.chars().map(String::from).collect());
        changed
    }

    fn ids(catalog: &Catalog) -> Option<String> {
        Some(catalog.look_up("db")?.iter().map(|instance| instance.id.as_str()).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_is_followed_while_something_needs_it() {
        let catalog = Arc::new(Catalog::default());
        assert_eq!((catalog.followed(), catalog.look_up("DB")), (FollowedServices::default(), None));
        catalog.wants_more().await;
        assert_eq!(catalog.followed().names, [("db".to_owned(), 0)].into());
        catalog.apply(answer("db", 7));
        assert_eq!(catalog.look_up("db").unwrap().len(), 1);
        let interest = catalog.follow("Db");
        tokio::time::advance(FOLLOWED).await;
        assert_eq!(catalog.followed().names, [("db".to_owned(), 7)].into());
        drop(interest);
        assert_eq!(catalog.followed(), FollowedServices::default());
    }

    #[test]
    fn lookups_of_many_names_keep_no_template_from_its_service() {
        let catalog = Arc::new(Catalog::default());
        (0..=MAX_NAMES).for_each(|number| drop(catalog.look_up(&number.to_string())));
        let _interest = catalog.follow("db");
        assert_eq!(catalog.followed().names.len(), MAX_NAMES + 1);
        catalog.apply(answer("db", 7));
        assert_eq!(ids(&catalog).unwrap(), "a");
    }

    #[test]
    fn many_followed_names_keep_no_lookup_from_its_service() {
        let catalog = Arc::new(Catalog::default());
        (0..MAX_NAMES).for_each(|number| drop(catalog.follow(&number.to_string())));
        assert_eq!(ids(&catalog), None);
        catalog.apply(answer("db", 7));
        assert_eq!(ids(&catalog).unwrap(), "a");
    }

    #[test]
    fn a_difference_changes_the_instances_but_not_those_that_a_reader_has() {
        let catalog = Catalog::default();
        assert_eq!(ids(&catalog), None);
        catalog.apply(difference("", "x"));
        assert_eq!(ids(&catalog), None, "of a subscription that has ended");
        catalog.apply(ChangedServices::of("db", 1, instances("cbd")));
        let read = catalog.look_up("db").unwrap();
        catalog.apply(difference("bc", "ca"));
        assert_eq!(ids(&catalog).unwrap(), "acd");
        assert_eq!(*read, instances("bcd"));
    }

    #[test]
    fn only_an_instance_that_ends_or_fails_is_a_loss() {
        let catalog = Arc::new(Catalog::default());
        let _interest = catalog.follow("db");
        let mut losses = catalog.losses();
        let mut is_loss = |change: &dyn Fn()| {
            change();
            losses.borrow_and_update().has_changed()
        };
        let with_status = |status| {
            let mut changed = difference("b", "b");
            changed.services.get_mut("db").unwrap().instances[0].status = status;
            changed
        };
        assert!(!is_loss(&|| catalog.apply(answer("db", 1))));
        assert!(!is_loss(&|| catalog.apply(with_status(ServiceStatus::Starting))));
        assert!(!is_loss(&|| catalog.apply(with_status(ServiceStatus::Passing))));
        assert!(is_loss(&|| catalog.apply(with_status(ServiceStatus::Critical))));
        assert!(is_loss(&|| catalog.apply(difference("b", "c"))));
        assert!(is_loss(&|| catalog.apply(answer("db", 2))));
        assert!(is_loss(&|| catalog.set_own("db", "a", None)));
        assert!(!is_loss(&|| catalog.set_own("db", "a", Some(ServiceStatus::Passing))));
    }

    #[test]
    fn own_instances_change_before_the_servers_know() {
        let catalog = Catalog::default();
        let statuses =
            || catalog.look_up("db").unwrap_or_default().iter().map(|instance| instance.status).collect::<Vec<_>>();
        assert_eq!(statuses(), []);
        catalog.apply(answer("db", 7));
        catalog.set_own("DB", "a", Some(ServiceStatus::Critical));
        assert_eq!(statuses(), [ServiceStatus::Critical]);
        catalog.apply(answer("db", 8));
        assert_eq!(statuses(), [ServiceStatus::Critical], "an answer that was under way");
        catalog.set_own("db", "a", None);
        assert_eq!(statuses(), []);
        catalog.set_own("db", "a", Some(ServiceStatus::Passing));
        assert_eq!(statuses(), [ServiceStatus::Passing], "the servers have not seen that it was gone");
        catalog.set_own("db", "a", None);
        catalog.apply(difference("a", ""));
        catalog.set_own("db", "a", Some(ServiceStatus::Passing));
        assert_eq!(statuses(), [], "now they have");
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
        assert_eq!(restarted.followed().names, [("db".to_owned(), 0), ("web".to_owned(), 9)].into());
        assert_eq!(["db", "web"].map(|name| restarted.is_restored(name)), [true, false]);
        restarted.apply(answer("db", 10));
        assert!(!restarted.is_restored("db"));
    }

    #[test]
    fn declarations_and_holders_outlast_differences_and_a_restart() {
        let catalog = Catalog::default();
        catalog.look_up("db");
        let host = orch_model::service::RoutedHost::Literal("shop.b".into());
        let held = vec![HeldHost { host, namespace: "staging".into(), since: orch_model::StateIndex(1) }];
        let mut first = ChangedServices { held_hosts: Some(held.clone()), ..answer("db", 7) };
        first.services.get_mut("db").unwrap().declared_in = Some(Arc::new(["staging".to_owned()].into()));
        catalog.apply(first);
        catalog.apply(difference("a", "b"));
        let restarted = Catalog::default();
        restarted.restore(catalog.snapshot());
        assert!(restarted.declared_in("DB").contains("staging"));
        assert_eq!(*restarted.held_hosts(), *held);
    }

    #[test]
    fn an_unlisted_instance_is_added_to_the_answer_of_the_servers_until_they_list_it() {
        let catalog = Catalog::default();
        let put =
            || catalog.put_unlisted(ServiceRegistration { service_name: "DB".into(), ..instances("b").remove(0) });
        put();
        catalog.apply(ChangedServices { list: Some(Vec::new()), ..ChangedServices::default() });
        assert_eq!((ids(&catalog), catalog.list().unwrap().len()), (None, 0));
        catalog.apply(answer("db", 7));
        assert_eq!(ids(&catalog).unwrap(), "ab");
        assert_eq!(catalog.list().unwrap()[0].services[0].service_name, "DB");
        catalog.remove_unlisted("DB", "b");
        assert_eq!(ids(&catalog).unwrap(), "a");
        put();
        catalog.apply(difference("b", "b"));
        catalog.apply(difference("b", ""));
        assert_eq!(ids(&catalog).unwrap(), "a");
    }
}
