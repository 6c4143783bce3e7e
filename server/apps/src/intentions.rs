//! The intentions that a job or a service of an application brings along.

use std::collections::BTreeSet;

use orch_model::mesh::Intention;
use orch_state::State;

/// The rights of a job or service reach only its own namespace.
pub(crate) fn check_namespace(intentions: &[Intention], namespace: &str) -> Result<(), String> {
    match intentions.iter().find(|intention| intention.destination.namespace != namespace) {
        Some(foreign) => {
            Err(format!("the destination of the intention {foreign} is not in the namespace {namespace:?}"))
        }
        None => Ok(()),
    }
}

fn is_stored(state: &State, wanted: &Intention) -> bool {
    state.intention(&wanted.key()).is_some_and(|stored| stored.action == wanted.action)
}

pub(crate) fn drift(state: &State, written: &[Intention]) -> Option<String> {
    let missing = written.iter().find(|intention| !is_stored(state, intention))?;
    Some(format!("The intention {missing} was changed or deleted"))
}

/// What changes if `wanted` take the place of `former`.
pub(crate) fn notes(state: &State, former: &[Intention], wanted: &[Intention]) -> Vec<String> {
    let mut notes = Vec::new();
    for intention in wanted.iter().filter(|intention| !is_stored(state, intention)) {
        notes.push(format!("The intention {intention} would be written"));
    }
    let kept: BTreeSet<_> = wanted.iter().map(Intention::key).collect();
    for intention in former.iter().filter(|former| !kept.contains(&former.key())) {
        notes.push(format!("The intention {intention} would be deleted"));
    }
    notes
}
