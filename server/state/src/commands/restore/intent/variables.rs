//! Variables, and their former items that restored jobs render.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::variable::{NamedItems, Variable};

use crate::state::State;
use crate::tx::Tx;

/// Locks are facts: a variable whose lock is held stays as its holder has written it, and no former lock returns.
pub(super) fn variables(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    let is_held = |variable: &Variable| variable.lock.is_some_and(|lock| !lock.is_free(present.now()));
    for own in present.variables() {
        if backup.variable(&own.namespace, &own.path).is_none() && !is_held(own) {
            tx.remove_variable(own);
        }
    }
    for saved in backup.variables() {
        let own = present.variable(&saved.namespace, &saved.path);
        if own.is_some_and(|own| is_held(own) || is_same(own, saved)) {
            continue;
        }
        // Jobs name items by `items_index`. So it stays, and a job that renders these items still is unchanged.
        let create_index = own.map_or(saved.create_index, |own| own.create_index);
        tx.write_variable(Variable { lock: None, create_index, ..Variable::clone(saved) });
    }
}

fn is_same(own: &Variable, saved: &Variable) -> bool {
    // The same items may be encrypted with another key by now.
    let is_same_write = own.items_index == saved.items_index && own.items_index != StateIndex(0);
    (is_same_write || own.items == saved.items) && own.readers == saved.readers
}

/// Provides the items that a restored version names, if their variable has others.
pub(super) fn named_items(tx: &mut Tx<'_>, backup: &State) {
    let named: Vec<Arc<NamedItems>> = tx.state.named_items().cloned().collect();
    for named in named {
        let NamedItems { namespace, path, index, items, .. } = &*named;
        if items.is_some() || tx.state.items_index(namespace, path) == *index {
            continue;
        }
        let current = backup.variable(namespace, path).filter(|variable| variable.items_index == *index);
        if let Some(items) = current.map(|variable| &variable.items).or(backup.former_items(namespace, path, *index)) {
            let key = (namespace.clone(), path.clone(), *index);
            tx.put_named(key, NamedItems { items: Some(items.clone()), ..NamedItems::clone(&named) });
        }
    }
}
