//! The intentions that come and go with the jobs and services of applications.

use std::collections::BTreeSet;

use orch_model::mesh::{Intention, IntentionKey, MAX_INTENTIONS};

use crate::state::State;
use crate::tx::Tx;

/// Fails if `namespace` would have too many intentions with `wanted`.
pub fn check_room_for_intentions(state: &State, namespace: &str, wanted: &[Intention]) -> Result<(), String> {
    let added = wanted.iter().filter(|intention| state.intention(&intention.key()).is_none()).count();
    if added > 0 && state.intentions_in(namespace).count() + added > MAX_INTENTIONS {
        return Err(format!("a namespace has at most {MAX_INTENTIONS} intentions"));
    }
    Ok(())
}

/// Deletes the intentions of a former write, unless a job or a service of any application wants them now.
pub(super) fn withdraw_intentions(tx: &mut Tx<'_>, former: &[Intention]) {
    let mut unwanted: BTreeSet<IntentionKey> = former.iter().map(Intention::key).collect();
    if unwanted.is_empty() {
        return;
    }
    let jobs = tx.state.managed_jobs.values().filter(|managed| managed.is_wanted());
    let of_jobs = jobs.flat_map(|managed| &managed.rendering.intentions);
    let of_services = tx.state.apps().flat_map(|app| app.wanted_services()).flat_map(|service| &service.intentions);
    for intention in of_jobs.chain(of_services) {
        unwanted.remove(&intention.key());
    }
    unwanted.iter().for_each(|key| tx.remove_intention(key));
}
