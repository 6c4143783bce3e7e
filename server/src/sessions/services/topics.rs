//! The followed services, with their newest revisions and their subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use orch_model::mesh::MeshTopic;
use orch_model::service::ServiceStub;
use orch_model::{Namespace, StateIndex};
use orch_state::declared_services::DeclaredServices;
use orch_state::differences::ServiceTable;
use orch_state::{Scope, State, Table, by_namespace};

use super::revision::{Revision, shared_document};
use super::subscription::Mailbox;

/// Pause after the list was sent, as a multiple of the time for encoding it. The list travels whole, and clients work on
/// each entry, too. With a fixed pause, starting many services would cost the square of their number.
const LIST_PAUSE_FACTOR: u32 = 150;
/// Bounds of that pause for each service. The measurement includes other threads on the same core.
const LIST_PAUSE_PER_SERVICE: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(1));

/// A change of what one client follows.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) removed: Vec<String>,
    pub(super) added: Vec<String>,
    pub(super) follows_list: bool,
}

/// By the address of the mailbox.
type Subscriptions = BTreeMap<usize, Arc<Mailbox>>;

#[derive(Debug, Default)]
pub(super) struct Topics {
    /// The catalogue that the revisions were made from.
    table: ServiceTable,
    declared: DeclaredServices,
    services: BTreeMap<String, Topic>,
    /// The entries of `services` that are topics of the mesh, each with the index of its revision.
    mesh: BTreeMap<String, (MeshTopic, StateIndex)>,
    list: Option<ListTopic>,
}

#[derive(Debug)]
struct Topic {
    revision: Revision,
    subscriptions: Subscriptions,
}

/// The list of all services.
#[derive(Debug)]
struct ListTopic {
    stubs: BTreeMap<(Namespace, String), Vec<ServiceStub>>,
    document: Bytes,
    /// Whether `stubs` has changed since `document` was made.
    is_outdated: bool,
    /// End of the pause after the last change that was sent.
    paused_until: Option<Instant>,
    /// The holders of host names, which proxies need with the list, and the index of their last change.
    held_hosts: (Bytes, StateIndex),
    subscriptions: Subscriptions,
}

impl Topics {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.list.is_none()
    }

    /// The scopes whose changes call for a refresh.
    pub(super) fn scopes(&self) -> Vec<Scope> {
        let of_mesh = State::MESH_TABLES.into_iter().filter(|_| !self.mesh.is_empty());
        of_mesh.chain([Table::Services, Table::Jobs, Table::HeldHosts]).map(Scope::Table).collect()
    }

    /// When a refresh is due for a change of the list that is held back.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.list.as_ref().filter(|list| list.is_outdated)?.paused_until
    }

    /// Brings all topics up to `state`. Returns whether there was work to do.
    pub(super) fn refresh(&mut self, state: &State, now: Instant) -> bool {
        let old = std::mem::replace(&mut self.table, state.service_table());
        let old_declared = std::mem::replace(&mut self.declared, state.declared_services().clone());
        if self.is_empty() {
            return false;
        }
        let mut has_changes = self.refresh_mesh(state);
        for key @ (_, name) in self.table.changed_since(&old) {
            if let Some(topic) = self.services.get_mut(name).filter(|_| !MeshTopic::is_key(name)) {
                topic.revision = topic.revision.updated(state, name);
                topic.subscriptions.values().for_each(|mailbox| mailbox.put(name, &topic.revision));
                has_changes = true;
            }
            if let Some(list) = &mut self.list {
                list.is_outdated |= list.update(state, key);
            }
        }
        has_changes |= self.refresh_declarations(state, &old_declared);
        has_changes |= self.list.as_mut().is_some_and(|list| list.refresh_held_hosts(state));
        if let Some(list) =
            self.list.as_mut().filter(|list| list.is_outdated && list.paused_until.is_none_or(|end| end <= now))
        {
            let began = Instant::now();
            list.publish();
            list.paused_until = Some(now + list_pause(began.elapsed(), list.stubs.len()));
            has_changes = true;
        }
        has_changes
    }

    fn refresh_declarations(&mut self, state: &State, old: &DeclaredServices) -> bool {
        let names: Vec<String> = if self.declared.has_other_patterns(old) {
            self.services.keys().cloned().collect()
        } else {
            self.declared.changed_names(old).map(str::to_owned).collect()
        };
        let mut has_changes = false;
        for name in names.iter().filter(|name| !MeshTopic::is_key(name)) {
            let Some(topic) = self.services.get_mut(name) else { continue };
            if !topic.revision.has_declarations_of(state, name) {
                topic.revision = topic.revision.updated(state, name);
                topic.subscriptions.values().for_each(|mailbox| mailbox.put(name, &topic.revision));
                has_changes = true;
            }
        }
        has_changes
    }

    fn refresh_mesh(&mut self, state: &State) -> bool {
        let mut has_worked = false;
        for (name, (subject, seen)) in &mut self.mesh {
            let index = state.mesh_record_index(subject);
            if std::mem::replace(seen, index) == index {
                continue;
            }
            has_worked = true;
            let revision = Revision::of_mesh(state, subject);
            if let Some(topic) = self.services.get_mut(name).filter(|topic| topic.revision.version != revision.version)
            {
                topic.subscriptions.values().for_each(|mailbox| mailbox.put(name, &revision));
                topic.revision = revision;
            }
        }
        has_worked
    }

    /// Applies a request. `state` must be the snapshot of the last refresh.
    pub(super) fn apply(&mut self, Request { mailbox, removed, added, follows_list }: Request, state: &State) {
        let id = Arc::as_ptr(&mailbox).addr();
        for name in removed {
            let Some(topic) = self.services.get_mut(&name) else { continue };
            topic.subscriptions.remove(&id);
            if topic.subscriptions.is_empty() {
                self.services.remove(&name);
                self.mesh.remove(&name);
            }
        }
        for name in added {
            let new = || {
                let revision = match MeshTopic::from_key(&name) {
                    Some(subject) => {
                        self.mesh.insert(name.clone(), (subject.clone(), state.mesh_record_index(&subject)));
                        Revision::of_mesh(state, &subject)
                    }
                    None => Revision::default().updated(state, &name),
                };
                Topic { revision, subscriptions: Subscriptions::new() }
            };
            let topic = self.services.entry(name.clone()).or_insert_with(new);
            topic.subscriptions.insert(id, Arc::clone(&mailbox));
            mailbox.put(&name, &topic.revision);
        }
        if follows_list {
            let list = self.list.get_or_insert_with(|| ListTopic::new(state));
            if list.subscriptions.insert(id, Arc::clone(&mailbox)).is_none() {
                // Before the list, with which a proxy begins to serve.
                mailbox.put_held_hosts(&list.held_hosts.0);
                // The client may have a newer list from another server.
                if list.is_outdated {
                    list.publish();
                } else {
                    mailbox.put_list(&list.document);
                }
            }
        } else {
            self.list.take_if(|list| list.subscriptions.remove(&id).is_some() && list.subscriptions.is_empty());
        }
    }
}

fn list_pause(work: Duration, services: usize) -> Duration {
    let (shortest, longest) = LIST_PAUSE_PER_SERVICE;
    let services = u32::try_from(services).unwrap_or(u32::MAX);
    (work * LIST_PAUSE_FACTOR).clamp(shortest * services, longest * services)
}

fn encode_held_hosts(state: &State) -> (Bytes, StateIndex) {
    let document = shared_document(&state.held_hosts().collect::<Vec<_>>()).unwrap_or_default();
    (document, state.scope_index(&Scope::Table(Table::HeldHosts)))
}

impl ListTopic {
    fn new(state: &State) -> Self {
        let stubs = state
            .services()
            .map(|(namespace, name)| ((namespace.clone(), name.to_owned()), state.service_stubs(namespace, name)));
        let document = Bytes::new();
        let subscriptions = Subscriptions::new();
        let held_hosts = encode_held_hosts(state);
        Self { stubs: stubs.collect(), document, is_outdated: true, paused_until: None, held_hosts, subscriptions }
    }

    /// Hands the holders of host names to all subscriptions if they have changed. Returns whether they have.
    fn refresh_held_hosts(&mut self, state: &State) -> bool {
        if self.held_hosts.1 == state.scope_index(&Scope::Table(Table::HeldHosts)) {
            return false;
        }
        self.held_hosts = encode_held_hosts(state);
        self.subscriptions.values().for_each(|mailbox| mailbox.put_held_hosts(&self.held_hosts.0));
        true
    }

    /// Returns whether the entry of a service has changed. Most changes of instances leave names and tags as they are.
    fn update(&mut self, state: &State, key: &(Namespace, String)) -> bool {
        let stubs = state.service_stubs(&key.0, &key.1);
        if stubs.is_empty() {
            return self.stubs.remove(key).is_some();
        }
        self.stubs.insert(key.clone(), stubs.clone()) != Some(stubs)
    }

    /// Hands the present list to all subscriptions.
    fn publish(&mut self) {
        let services = self.stubs.iter().map(|((namespace, _), stubs)| (namespace, stubs.clone()));
        self.document = shared_document(&by_namespace(services)).unwrap_or_default();
        self.is_outdated = false;
        self.subscriptions.values().for_each(|mailbox| mailbox.put_list(&self.document));
    }
}
