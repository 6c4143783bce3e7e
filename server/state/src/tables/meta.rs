//! Snapshot records that belong to no single table: [`Meta`], the indexes of tables, a pending restore.

use std::sync::Arc;

use orch_model::{Namespace, StateIndex, Timestamp};

use super::SnapshotLoader;
use crate::restore::{PendingRestore, RestoreState};
use crate::scope::Table;
use crate::state::Meta;

pub(crate) fn load(loader: &mut SnapshotLoader, meta: Meta) {
    loader.state.meta = Arc::new(meta);
}

pub(crate) fn load_table_index(loader: &mut SnapshotLoader, (code, index): (u8, StateIndex)) -> Result<(), String> {
    loader.state.table_indexes.insert(find_table(code)?, index);
    Ok(())
}

pub(crate) fn load_namespace_index(
    loader: &mut SnapshotLoader,
    (code, namespace, index): (u8, Namespace, StateIndex),
) -> Result<(), String> {
    loader.state.namespace_indexes.insert((find_table(code)?, namespace), index);
    Ok(())
}

pub(crate) fn load_restore_part(loader: &mut SnapshotLoader, (touched, part): (Timestamp, RestoreState)) {
    let pending = loader.state.restore.take().map(Arc::unwrap_or_clone);
    let mut parts = pending.map(|pending| pending.parts).unwrap_or_default();
    parts.push(part);
    loader.state.restore = Some(Arc::new(PendingRestore { touched, parts }));
}

fn find_table(code: u8) -> Result<Table, String> {
    Table::from_code(code).ok_or_else(|| format!("there is no table {code}"))
}
