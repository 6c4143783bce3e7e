//! The leader's contact with the joined regions.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_state::{Scope, Table};
use tokio_util::task::AbortOnDropHandle;

use crate::federation::Federation;

mod polling;
mod replication;

const REGIONS: &[Scope] = &[Scope::Table(Table::Regions)];

/// Keeps the tasks for each joined region running, so that one which is away delays no other.
pub(super) async fn run(federation: Arc<Federation>) {
    let mut tasks: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let state = federation.store.snapshot();
        tasks.retain(|name, _| state.region(name).is_some());
        for name in state.regions().map(|region| &region.description.name) {
            let start = || AbortOnDropHandle::new(tokio::spawn(keep_contact(Arc::clone(&federation), name.clone())));
            tasks.entry(name.clone()).or_insert_with(start);
        }
        let seen = state.highest_scope_index();
        drop(state);
        federation.store.changed(REGIONS, seen).await;
    }
}

async fn keep_contact(federation: Arc<Federation>, region: String) {
    let polling = polling::RegionPoller::new(&federation, &region).run();
    match federation.config.replication.as_ref().filter(|replication| replication.region == region) {
        Some(replication) => drop(tokio::join!(polling, replication::run(&federation, replication))),
        None => polling.await,
    }
}
