//! The timeline on disk: one record for each series, followed by the rounds since then.
//!
//! Each record is a document behind its length. Rounds are appended without a sync, so a killed agent loses nothing, and a
//! power loss only the last minutes. Reading ends at the first damaged record.

use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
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
    Disk(Cow<'a, Series>),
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
        let mut store = Store::default();
        // Record by record: a buffer for the whole file would double the memory of the history.
        let Ok(mut file) = File::open(&self.path).map(BufReader::new) else { return store };
        while file.fill_buf().is_ok_and(|rest| !rest.is_empty()) {
            match read_record(&mut file) {
                Some(Record::Machine(series)) => store.machine = series.into_owned(),
                Some(Record::Disk(series)) => store.disk = series.into_owned(),
                Some(Record::Group(id, series)) => drop(store.groups.insert(id.into_owned(), series.into_owned())),
                Some(Record::Round(round)) => store.apply(&round),
                None => {
                    warn!(path = %self.path.display(), "ignoring the damaged end of the history for charts");
                    break;
                }
            }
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
        let mut size = 0;
        let mut write = |file: &mut File| {
            let mut file = BufWriter::new(file);
            let store = store.lock();
            size = write_record(&Record::Machine(Cow::Borrowed(&store.machine)), &mut file)?;
            for (id, series) in &store.groups {
                size += write_record(&Record::Group(Cow::Borrowed(id), Cow::Borrowed(series)), &mut file)?;
            }
            size += write_record(&Record::Disk(Cow::Borrowed(&store.disk)), &mut file)?;
            file.flush()
        };
        files::replace_with(&self.path, &mut write, Mode::OwnerOnly, Durability::Synced)?;
        self.room = size.clamp(ROUNDS_BYTES.0, ROUNDS_BYTES.1);
        Ok(())
    }
}

/// Returns the size of the record.
fn write_record(record: &Record<'_>, to: &mut dyn Write) -> io::Result<usize> {
    let encoded = document::encode(record).map_err(io::Error::other)?;
    to.write_all(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_le_bytes())?;
    to.write_all(&encoded)?;
    Ok(encoded.len())
}

/// `None` for a damaged record.
fn read_record(from: &mut dyn Read) -> Option<Record<'static>> {
    let mut length = [0; 4];
    from.read_exact(&mut length).ok()?;
    // The length may be damaged too, so it must not size a buffer.
    let mut encoded = Vec::new();
    from.take(u32::from_le_bytes(length).into()).read_to_end(&mut encoded).ok()?;
    document::decode(&encoded).ok()
}
