//! The table of variables.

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
}

impl Tx<'_> {
    /// Writes a variable with new items or another lock, for which its readers wait.
    ///
    /// If its `items_index` equals the stored variable's, the items are the same, though they may be encrypted anew.
    pub(crate) fn put_variable(&mut self, mut variable: Variable) {
        variable.modify_index = self.index;
        let former = self.state.variable(&variable.namespace, &variable.path).cloned();
        variable.items_index = match &former {
            Some(former) if former.items == variable.items || former.items_index == variable.items_index => {
                former.items_index
            }
            Some(_) | None => self.index,
        };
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
        self.count_variable_in_quota(former.as_deref(), Some(&variable));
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
    loader.state.variables.insert((variable.namespace.clone(), variable.path.clone()), Arc::new(variable));
}
