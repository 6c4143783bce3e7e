//! Snapshots of the state: written from a clone while the applier continues, read when a server starts.
//!
//! `records` defines the file format. Counts, indexes and the usage view are derived when a snapshot is read. No
//! function here is generic, so that only this crate compiles the encoders and decoders of the records.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use crate::records::{RecordReader, RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tables::{self, SnapshotLoader, allocs, services};

pub use crate::records::SnapshotError as Error;

/// Writes a snapshot of `state`.
pub fn write(state: &State, out: &mut dyn Write) -> Result<(), SnapshotError> {
    let mut writer = RecordWriter::begin(out, state.rules())?;
    writer.put(RecordTag::Meta, state.meta())?;
    tables::save(state, &mut writer)?;
    for (table, index) in &state.table_indexes {
        writer.put(RecordTag::TableIndex, &(table.code(), index))?;
    }
    for ((table, namespace), index) in &state.namespace_indexes {
        writer.put(RecordTag::NamespaceIndex, &(table.code(), namespace, index))?;
    }
    allocs::save_indexes(state, &mut writer)?;
    services::save_indexes(state, &mut writer)?;
    if let Some(pending) = &state.restore {
        for part in &pending.parts {
            writer.put(RecordTag::RestorePart, &(pending.touched, part))?;
        }
    }
    writer.finish()
}

/// Number of records and their total size in bytes, by the name of their kind.
pub fn contents(input: &mut dyn Read) -> Result<BTreeMap<String, (u64, u64)>, SnapshotError> {
    let mut reader = RecordReader::begin(input)?;
    let mut kinds: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    while let Some(tag) = reader.next()? {
        let (count, bytes) = kinds.entry(format!("{tag:?}")).or_default();
        *count += 1;
        *bytes += reader.record_bytes();
    }
    Ok(kinds)
}

/// Reads a snapshot.
pub fn read(input: &mut dyn Read) -> Result<State, SnapshotError> {
    let mut reader = RecordReader::begin(input)?;
    let mut loader = SnapshotLoader::default();
    let mut has_meta = false;
    while let Some(tag) = reader.next()? {
        has_meta |= tag == RecordTag::Meta;
        tables::load(&mut loader, tag, &reader)?;
    }
    if !has_meta {
        return Err(reader.damaged("there is no meta record"));
    }
    Ok(loader.finish())
}
