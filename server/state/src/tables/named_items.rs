//! Former items of variables, which are kept as long as a version of a job renders them.

use std::sync::Arc;

use orch_model::job::PinnedVariable;
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::variable::{NamedItems, Variable};
use orch_model::{Job, Namespace, StateIndex};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tx::Tx;

/// Namespace, path and index.
pub(super) type Key = (Namespace, String, StateIndex);

impl State {
    /// The items that a variable had got at `index`, if it has others by now and a job version names them.
    pub fn former_items(&self, namespace: &Namespace, path: &str, index: StateIndex) -> Option<&Sealed> {
        self.named_items.get(&(namespace.clone(), path.to_owned(), index))?.items.as_ref()
    }

    /// All items that versions of jobs name.
    pub fn named_items(&self) -> impl Iterator<Item = &Arc<NamedItems>> {
        self.named_items.values()
    }

    /// The index at which a variable has got its items; 0 if it does not exist.
    pub fn items_index(&self, namespace: &Namespace, path: &str) -> StateIndex {
        self.variable(namespace, path).map_or(StateIndex(0), |variable| variable.items_index)
    }
}

fn keys_of(job: &Job) -> impl Iterator<Item = Key> {
    let named = job.pinned_variables().filter(|pinned| pinned.index != StateIndex(0));
    named.map(|PinnedVariable { namespace, path, index }| (namespace, path, index))
}

impl Tx<'_> {
    /// Makes the templates of a job render the variables as they are now.
    pub(crate) fn pin_variables(&self, job: &mut Job) {
        job.pin_variables(|namespace, path| self.state.items_index(namespace, path));
    }

    /// Keeps the items that a new version of a job names.
    pub(crate) fn name_items(&mut self, job: &Job) {
        for key in keys_of(job) {
            let (namespace, path, index) = key.clone();
            let unused = NamedItems { namespace, path, index, users: 0, items: None };
            let named = self.state.named_items.get(&key).map_or(unused, |named| NamedItems::clone(named));
            self.put_named(key, NamedItems { users: named.users + 1, ..named });
        }
    }

    /// Gives up the items that a removed version of a job has named.
    pub(crate) fn release_items(&mut self, job: &Job) {
        for key in keys_of(job) {
            let Some(named) = self.state.named_items.get(&key).map(|named| NamedItems::clone(named)) else { continue };
            if named.users > 1 {
                self.put_named(key, NamedItems { users: named.users - 1, ..named });
            } else {
                self.digest.name(DigestTag::Gone, &key.1, &[key.2.0]);
                self.state.named_items.remove(&key);
            }
        }
    }

    /// Keeps the items of a variable that is about to change or go, if a job names them.
    pub(crate) fn keep_items(&mut self, former: &Variable) {
        let key = (former.namespace.clone(), former.path.clone(), former.items_index);
        if let Some(named) = self.state.named_items.get(&key).map(|named| NamedItems::clone(named)) {
            self.put_named(key, NamedItems { items: Some(former.items.clone()), ..named });
        }
    }

    pub(super) fn reseal_former_items(&mut self, key: Key, former: u64, items: Sealed) {
        let named = self
            .state
            .named_items
            .get(&key)
            .filter(|named| named.items.as_ref().is_some_and(|items| items.nonce() == former));
        if let Some(named) = named.map(|named| NamedItems::clone(named)) {
            self.put_named(key, NamedItems { items: Some(items), ..named });
        }
    }

    pub(crate) fn put_named(&mut self, key: Key, named: NamedItems) {
        let fields = [named.index.0, u64::from(named.users), u64::from(named.items.is_some())];
        self.digest.name(DigestTag::NamedItems, &named.path, &fields);
        self.state.named_items.insert(key, Arc::new(named));
    }
}

/// Checks that exactly the items are kept that the versions of jobs name.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut users = std::collections::BTreeMap::<Key, u32>::new();
    for key in state.versions.values().flat_map(|job| keys_of(job)) {
        *users.entry(key).or_default() += 1;
    }
    let kept: std::collections::BTreeMap<_, _> =
        state.named_items.iter().map(|(key, named)| (key.clone(), named.users)).collect();
    if users != kept {
        breaches.push(format!("job versions name the items {users:?}, kept are {kept:?}"));
    }
}

/// The encrypted values in the table.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.named_items().filter_map(|named| {
        let namespace = named.namespace.clone();
        let path = named.path.clone();
        Some((named.items.as_ref()?, SealedRecord::FormerItems { namespace, path, index: named.index }))
    })
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.named_items().try_for_each(|named| writer.put(RecordTag::NamedItems, &**named))
}

pub(crate) fn load(loader: &mut SnapshotLoader, named: NamedItems) {
    let key = (named.namespace.clone(), named.path.clone(), named.index);
    loader.state.named_items.insert(key, Arc::new(named));
}
