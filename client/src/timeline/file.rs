//! The timeline on disk: one record for each series, followed by the rounds since then.
//!
//! Each record is a document behind its length. Rounds are appended without a sync, so a killed agent loses nothing, and a
//! power loss only the last minutes. Reading ends at the first damaged record.

use std::borrow::Cow;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_model::document;
use orch_model::timeline::{GroupId, Series};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::store::{Round, Store};

pub(crate) const FILE: &str = "timeline";

/// The file is rewritten when its rounds are as large as its series, within these bounds.
const ROUNDS_BYTES: (usize, usize) = (256 << 10, 8 << 20);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record<'a> {
    Machine(Cow<'a, Series>),
    Group(Cow<'a, GroupId>, Cow<'a, Series>),
    Round(Cow<'a, Round>),
}

#[derive(Debug)]
pub(super) struct TimelineFile {
    path: PathBuf,
    /// Bytes that may be appended. It is 0 at first and after an error, because the file may end in a torn record.
    room: usize,
}

impl TimelineFile {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { path: state_dir.join(FILE), room: 0 }
    }

    pub(super) fn load(&self) -> Store {
        let bytes = std::fs::read(&self.path).unwrap_or_default();
        let mut store = Store::default();
        let mut rest = &bytes[..];
        while let Some(record) = read_record(&mut rest) {
            match record {
                Record::Machine(series) => store.machine = series.into_owned(),
                Record::Group(id, series) => drop(store.groups.insert(id.into_owned(), series.into_owned())),
                Record::Round(round) => store.apply(&round),
            }
        }
        if !rest.is_empty() {
            warn!(path = %self.path.display(), bytes = rest.len(), "ignoring the damaged end of the history for charts");
        }
        store
    }

    /// `store` has the round already.
    pub(super) fn save(&mut self, round: &Round, store: &Mutex<Store>) -> io::Result<()> {
        let mut bytes = Vec::new();
        write_record(&Record::Round(Cow::Borrowed(round)), &mut bytes)?;
        let Some(room) = std::mem::take(&mut self.room).checked_sub(bytes.len()) else { return self.rewrite(store) };
        OpenOptions::new().append(true).open(&self.path)?.write_all(&bytes)?;
        self.room = room;
        Ok(())
    }

    fn rewrite(&mut self, store: &Mutex<Store>) -> io::Result<()> {
        let mut bytes = Vec::new();
        let store = store.lock();
        write_record(&Record::Machine(Cow::Borrowed(&store.machine)), &mut bytes)?;
        for (id, series) in &store.groups {
            write_record(&Record::Group(Cow::Borrowed(id), Cow::Borrowed(series)), &mut bytes)?;
        }
        drop(store);
        files::replace(&self.path, &bytes, Mode::OwnerOnly, Durability::Synced)?;
        self.room = bytes.len().clamp(ROUNDS_BYTES.0, ROUNDS_BYTES.1);
        Ok(())
    }
}

fn write_record(record: &Record<'_>, to: &mut Vec<u8>) -> io::Result<()> {
    let encoded = document::encode(record).map_err(io::Error::other)?;
    to.extend(u32::try_from(encoded.len()).map_err(io::Error::other)?.to_le_bytes());
    to.extend(encoded);
    Ok(())
}

/// Advances `from` unless it begins with a damaged record.
fn read_record(from: &mut &[u8]) -> Option<Record<'static>> {
    let (length, rest) = from.split_first_chunk()?;
    let (encoded, rest) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    let record = document::decode(encoded).ok()?;
    *from = rest;
    Some(record)
}
