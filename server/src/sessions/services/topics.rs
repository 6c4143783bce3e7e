//! The followed services, with their newest revisions and their subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use orch_model::Namespace;
use orch_model::service::ServiceStub;
use orch_state::differences::ServiceTable;
use orch_state::{State, by_namespace};

use super::revision::{Revision, shared_document};
use super::subscription::Mailbox;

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
    services: BTreeMap<String, Topic>,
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
    subscriptions: Subscriptions,
}

impl Topics {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.list.is_none()
    }

    /// Brings all topics up to `state`. Returns whether a subscription has got something.
    pub(super) fn refresh(&mut self, state: &State) -> bool {
        let old = std::mem::replace(&mut self.table, state.service_table());
        if self.is_empty() {
            return false;
        }
        let mut has_changes = false;
        let mut is_list_changed = false;
        for key @ (_, name) in self.table.changed_since(&old) {
            if let Some(topic) = self.services.get_mut(name) {
                topic.revision = topic.revision.updated(state, name);
                topic.subscriptions.values().for_each(|mailbox| mailbox.put(name, &topic.revision));
                has_changes = true;
            }
            is_list_changed |= self.list.as_mut().is_some_and(|list| list.update(state, key));
        }
        if let Some(list) = self.list.as_mut().filter(|_| is_list_changed) {
            list.encode();
            list.subscriptions.values().for_each(|mailbox| mailbox.put_list(&list.document));
        }
        has_changes || is_list_changed
    }

    /// Applies a request. `state` must be that of the last refresh.
    pub(super) fn apply(&mut self, Request { mailbox, removed, added, follows_list }: Request, state: &State) {
        let id = Arc::as_ptr(&mailbox).addr();
        for name in removed {
            let Some(topic) = self.services.get_mut(&name) else { continue };
            topic.subscriptions.remove(&id);
            if topic.subscriptions.is_empty() {
                self.services.remove(&name);
            }
        }
        for name in added {
            let new =
                || Topic { revision: Revision::default().updated(state, &name), subscriptions: Subscriptions::new() };
            let topic = self.services.entry(name.clone()).or_insert_with(new);
            topic.subscriptions.insert(id, Arc::clone(&mailbox));
            mailbox.put(&name, &topic.revision);
        }
        if follows_list {
            let list = self.list.get_or_insert_with(|| ListTopic::new(state));
            if list.subscriptions.insert(id, Arc::clone(&mailbox)).is_none() {
                mailbox.put_list(&list.document);
            }
        } else {
            self.list.take_if(|list| list.subscriptions.remove(&id).is_some() && list.subscriptions.is_empty());
        }
    }
}

impl ListTopic {
    fn new(state: &State) -> Self {
        let stubs = state
            .services()
            .map(|(namespace, name)| ((namespace.clone(), name.to_owned()), state.service_stubs(namespace, name)));
        let mut list = Self { stubs: stubs.collect(), document: Bytes::new(), subscriptions: Subscriptions::new() };
        list.encode();
        list
    }

    /// Returns whether the entry of a service has changed. Most changes of instances leave names and tags as they are.
    fn update(&mut self, state: &State, key: &(Namespace, String)) -> bool {
        let stubs = state.service_stubs(&key.0, &key.1);
        if stubs.is_empty() {
            return self.stubs.remove(key).is_some();
        }
        self.stubs.insert(key.clone(), stubs.clone()) != Some(stubs)
    }

    fn encode(&mut self) {
        let services = self.stubs.iter().map(|((namespace, _), stubs)| (namespace, stubs.clone()));
        self.document = shared_document(&by_namespace(services)).unwrap_or_default();
    }
}
