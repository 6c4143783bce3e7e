//! The table of variables.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use orch_model::Namespace;
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::variable::Variable;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn variable(&self, namespace: &Namespace, path: &str) -> Option<&Arc<Variable>> {
        self.variables.get(&(namespace.clone(), path.to_owned()))
    }

    /// All variables by namespace and path.
    pub fn variables(&self) -> impl DoubleEndedIterator<Item = &Arc<Variable>> {
        self.variables.values()
    }

    /// The variables of a namespace whose path begins with `prefix`, by path.
    pub fn variables_below(&self, namespace: &Namespace, prefix: &str) -> impl Iterator<Item = &Arc<Variable>> {
        let from = (namespace.clone(), prefix.to_owned());
        let below = self.variables.range((Bound::Included(from), Bound::Unbounded)).map(|(_, variable)| variable);
        below.take_while(move |variable| variable.namespace == *namespace && variable.path.starts_with(prefix))
    }

    /// The paths of the variables that name a job as their reader.
    pub fn variables_for_reader(&self, namespace: &Namespace, job: &str) -> impl Iterator<Item = &str> {
        let from = self.variable_readers.range((namespace.clone(), job.to_owned(), String::new())..);
        from.take_while(move |(found, reader, _)| found == namespace && reader == job).map(|(.., path)| path.as_str())
    }

    fn index_readers(&mut self, former: Option<&Variable>, new: Option<&Variable>) {
        let entries = |variable: &Variable| {
            let entry = |reader: &String| (variable.namespace.clone(), reader.clone(), variable.path.clone());
            variable.readers.iter().map(entry).collect::<Vec<_>>()
        };
        for entry in former.into_iter().flat_map(entries) {
            self.variable_readers.remove(&entry);
        }
        self.variable_readers.extend(new.into_iter().flat_map(entries));
    }
}

impl Tx<'_> {
    /// Writes a variable with new items or another lock, for which its readers wait.
    ///
    /// If its `items_index` equals the stored variable's, the items are the same, though they may be encrypted anew.
    pub(crate) fn put_variable(&mut self, mut variable: Variable) {
        variable.items_index = match self.state.variable(&variable.namespace, &variable.path) {
            Some(former) if former.items == variable.items || former.items_index == variable.items_index => {
                former.items_index
            }
            Some(_) | None => self.index,
        };
        self.write_variable(variable);
    }

    /// Like [`Self::put_variable`], for a variable that has its `items_index`.
    pub(crate) fn write_variable(&mut self, mut variable: Variable) {
        variable.modify_index = self.index;
        let former = self.state.variable(&variable.namespace, &variable.path).cloned();
        if let Some(former) = former.filter(|former| former.items_index != variable.items_index) {
            self.keep_items(&former);
        }
        variable.modify_time = self.now;
        self.touch(Table::Variables, Some(&variable.namespace));
        self.changes.scopes.insert(Scope::Variable(variable.namespace.clone(), variable.path.clone()));
        self.replace_variable(variable);
    }

    /// Writes a variable that is the same for its readers.
    pub(crate) fn replace_variable(&mut self, variable: Variable) {
        let renewed = variable.lock.map_or(0, |lock| lock.renewed.0.cast_unsigned());
        let fields = [variable.create_index.0, variable.modify_index.0, renewed];
        self.digest.name(DigestTag::Variable, &variable.path, &fields);
        let variable = Arc::new(variable);
        let key = (variable.namespace.clone(), variable.path.clone());
        let former = self.state.variables.insert(key, Arc::clone(&variable));
        self.state.index_readers(former.as_deref(), Some(&variable));
        self.count_variable_in_quota(former.as_deref(), Some(&variable));
    }

    /// For a variable that this entry has written, so that those who wait for it are woken already.
    pub(crate) fn set_readers(&mut self, namespace: &Namespace, path: &str, readers: &BTreeSet<String>) {
        if let Some(current) = self.state.variable(namespace, path).map(|variable| Variable::clone(variable)) {
            self.replace_variable(Variable { readers: readers.clone(), ..current });
        }
    }

    pub(super) fn reseal_variable(&mut self, namespace: &Namespace, path: &str, former: u64, items: Sealed) {
        let current = self.state.variable(namespace, path).filter(|variable| variable.items.nonce() == former);
        if let Some(current) = current.map(|variable| Variable::clone(variable)) {
            self.replace_variable(Variable { items, ..current });
        }
    }

    pub(crate) fn remove_variable(&mut self, variable: &Variable) {
        self.keep_items(variable);
        self.digest.name(DigestTag::Gone, &variable.path, &[]);
        let former = self.state.variables.remove(&(variable.namespace.clone(), variable.path.clone()));
        self.state.index_readers(former.as_deref(), None);
        self.count_variable_in_quota(former.as_deref(), None);
        self.touch(Table::Variables, Some(&variable.namespace));
        self.changes.scopes.insert(Scope::Variable(variable.namespace.clone(), variable.path.clone()));
    }
}

/// The encrypted values in the table.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.variables().map(|variable| {
        let namespace = variable.namespace.clone();
        let path = variable.path.clone();
        (&variable.items, SealedRecord::Variable { namespace, path })
    })
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.variables().try_for_each(|variable| writer.put(RecordTag::Variable, &**variable))
}

pub(crate) fn load(loader: &mut SnapshotLoader, variable: Variable) {
    loader.state.index_readers(None, Some(&variable));
    loader.state.variables.insert((variable.namespace.clone(), variable.path.clone()), Arc::new(variable));
}
