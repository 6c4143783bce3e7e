//! A loaded backup repeats no launch, and its sources do not undo it.

use std::sync::Arc;

use super::Present;
use crate::row::JobRow;
use crate::tx::Tx;

/// Each periodic job keeps the time of its last launch.
pub(crate) fn jobs(tx: &mut Tx<'_>, present: &Present) {
    let rows = tx.state.jobs.iter().map(|(key, row)| {
        // The new index invalidates plans that were made from the replaced state.
        let mut row = JobRow { placed_index: tx.index, ..JobRow::clone(row) };
        if present.keeps_facts && row.job.is_periodic() {
            let last_launch = present.state.job_row(key).map(|own| own.last_launch).unwrap_or_default();
            row.last_launch = row.last_launch.max(last_launch);
        }
        (key.clone(), Arc::new(row))
    });
    tx.state.jobs = rows.collect();
}

pub(crate) fn apps(tx: &mut Tx<'_>, _: &Present) {
    tx.state.staged_renderings.clear();
    for saved in tx.state.apps().cloned().collect::<Vec<_>>() {
        tx.put_restored_app(&saved);
    }
}
