//! Invariants of the state that hold after every entry.
//!
//! Property tests and the simulation check them after each entry.

use crate::state::State;
use crate::tables;
use crate::usage::UsageView;

/// Checks all invariants. Returns a description of each violation.
pub fn check(state: &State) -> Vec<String> {
    let mut breaches = Vec::new();
    tables::check(state, &mut breaches);
    tables::queue::check(state, &mut breaches);
    check_usage(state, &mut breaches);
    breaches
}

/// The incrementally updated usage view equals one computed from the tables.
fn check_usage(state: &State, breaches: &mut Vec<String>) {
    let rebuilt = UsageView::rebuild(state.nodes(), state.host_volumes(), state.allocs());
    for node in state.nodes() {
        let (Some(kept), Some(made)) = (state.usage().row(&node.id), rebuilt.row(&node.id)) else {
            breaches.push(format!("node {} is missing in the usage view", node.id));
            continue;
        };
        if kept.used != made.used
            || kept.used_by_batch != made.used_by_batch
            || kept.kept_rooms != made.kept_rooms
            || kept.allocs != made.allocs
            || kept.ports != made.ports
            || kept.cores != made.cores
            || kept.devices != made.devices
            || kept.volumes != made.volumes
            || kept.csi_profile != made.csi_profile
            || kept.ready != made.ready
            || kept.capacity != made.capacity
        {
            breaches.push(format!("the usage of node {} is {kept:?}, but should be {made:?}", node.id));
        }
    }
    let is_indexed = |id, name: &String| state.usage().rows_with_volume(name).binary_search(&id).is_ok();
    if state.usage().indexed_volumes() != rebuilt.indexed_volumes()
        || !state.usage().rows().all(|(id, row)| row.volume_names().all(|name| is_indexed(id, name)))
    {
        breaches.push("the index of host volumes by name differs from the usage view".into());
    }
    if rebuilt.rows().count() != state.usage().rows().count() {
        breaches.push("the usage view has rows of removed nodes".into());
    }
}
