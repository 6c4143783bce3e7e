//! The readers of a variable are those that an accepted write has named last, and go with the variable.
//!
//! A restore takes them back, unless the variable stays because its lock is held.

use std::collections::BTreeSet;

use orch_model::Namespace;
use orch_state::commands::VariableChange;
use orch_state::{Command, Reply, State};

use super::Change;

/// The one variable of each namespace.
pub(crate) const VARIABLE: &str = "leader";
/// The jobs that writers name.
pub(crate) const READERS: [&str; 2] = ["web", "dump"];

pub(super) fn check(change: &Change<'_>, backup: Option<&State>) {
    for namespace in change.after.namespaces().map(|namespace| &namespace.name) {
        let expected = match change.after.variable(namespace, VARIABLE) {
            None => BTreeSet::new(),
            Some(variable) => match backup {
                Some(backup) if variable.lock.is_none() => stored(backup, namespace),
                Some(_) | None => named(change, namespace).unwrap_or_else(|| stored(change.before, namespace)),
            },
        };
        // Access control asks this index.
        let may_read = |job: &&str| change.after.variables_for_reader(namespace, job).any(|path| path == VARIABLE);
        let allowed: BTreeSet<_> = READERS.into_iter().filter(may_read).map(str::to_owned).collect();
        assert_eq!(allowed, expected, "the readers of {namespace}/{VARIABLE}");
    }
}

fn stored(state: &State, namespace: &Namespace) -> BTreeSet<String> {
    state.variable(namespace, VARIABLE).map(|variable| variable.readers.clone()).unwrap_or_default()
}

/// The readers that this entry has written.
fn named(change: &Change<'_>, namespace: &Namespace) -> Option<BTreeSet<String>> {
    let Command::ChangeVariable(command) = change.command else { return None };
    let VariableChange::Put { readers, .. } = &command.change else { return None };
    readers.clone().filter(|_| command.namespace == *namespace && *change.reply == Reply::Done)
}
