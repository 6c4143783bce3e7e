//! A key-value journal: one file to which changes are appended, rewritten when most of it is superseded.
//!
//! The file is a header followed by records. Each record begins with a magic number and includes its offset in its
//! checksum, so that after damage, reading continues at the next intact record.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use orch_failure::ErrorChain;

use crate::disk::{self, LogDisk, NamedFile};
use crate::error::Error;
use crate::format::{self, ALIGN, FormatVersion, VERSION, to_usize, u32_at};

const MAGIC: [u8; 5] = *b"ORJNL";
const RECORD_MAGIC: [u8; 4] = *b"oJr1";
const FILE_HEADER: u64 = 16;
const RECORD_HEADER: usize = 24;
const MAX_VALUE_BYTES: usize = 64 << 20;
const MAX_KEY_BYTES: usize = 64 << 10;
const FLAG_PUT: u32 = 1;
const FLAG_DELETE: u32 = 2;
/// Block size for reading a file with unreadable sectors.
const READ_BLOCK: usize = 4096;

/// File name and sizes of a journal.
#[derive(Debug, Clone)]
pub struct JournalOptions {
    /// Name of the file.
    pub name: String,
    /// The journal is rewritten when its superseded records exceed both this size in bytes and the size of the live
    /// records.
    pub garbage_bytes: u64,
    /// Zeros written ahead of the records in one step, in bytes.
    pub grow_bytes: u64,
    /// Room on the disk that the file owns ahead of its records, in bytes: between half of this and all of it.
    pub reserve_bytes: u64,
}

impl JournalOptions {
    /// Sizes for a few thousand small values.
    pub fn new(name: impl Into<String>) -> JournalOptions {
        JournalOptions { name: name.into(), garbage_bytes: 1 << 20, grow_bytes: 64 << 10, reserve_bytes: 4 << 20 }
    }
}

/// Damage found when a journal was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file. If it was set aside, its new name.
    pub file: PathBuf,
    /// Offset of the damage, in bytes.
    pub offset: u64,
    /// The damage and its consequence.
    pub detail: String,
}

/// A durable map from keys to values. Only the keys are kept in memory.
///
/// A change survives the end of the process when its call returns, and a power failure after [`Journal::sync`] or
/// [`Journal::put_durable`]. Concurrent callers share a sync.
///
/// A change whose call failed is not visible, but after a failed sync a crash may make it reappear. Failed calls can be
/// repeated; after a failed sync, the next one rewrites the file.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn LogDisk>,
    options: JournalOptions,
    state: Mutex<JournalState>,
    /// Held during a sync, so that callers arriving meanwhile share the next sync.
    syncing: Mutex<()>,
}

#[derive(Debug)]
struct JournalState {
    file: NamedFile,
    keys: BTreeMap<Vec<u8>, EntryLocation>,
    /// Offset of the next record.
    position: u64,
    zeroed_to: u64,
    /// The end of the room that the file is known to own.
    reserved_to: u64,
    live_bytes: u64,
    /// Size of superseded records above which the file is rewritten. Doubled after a failed rewrite.
    rewrite_at: u64,
    /// Number of changes so far, to know which ones a sync covers.
    changes: u64,
    synced: u64,
    /// A sync failed, so the content on disk is unknown and the file must be rewritten.
    needs_rewrite: bool,
}

/// Location of the newest record of a key.
#[derive(Debug, Clone, Copy)]
struct EntryLocation {
    offset: u64,
    key_length: u32,
    value_length: u32,
}

impl EntryLocation {
    fn bytes(self) -> u64 {
        record_size(self.key_length, self.value_length) as u64
    }
}

impl Journal {
    /// Opens the journal, or creates one.
    ///
    /// Damage does not prevent opening, but is reported in the returned list, as is a last write that a power failure
    /// left unfinished. Damaged records are skipped; their keys keep the previous value. A file without any readable
    /// record is renamed to `*.damaged-N`.
    ///
    /// # Errors
    ///
    /// A newer version wrote the file, or the directory cannot be used.
    pub fn open(disk: Arc<dyn LogDisk>, options: JournalOptions) -> Result<(Journal, Vec<Damage>), Error> {
        let names = disk::list(&*disk)?;
        let leftover = rewritten_name(&options.name);
        if names.contains(&leftover) {
            disk::remove(&*disk, &leftover)?;
        }
        let mut damage = Vec::new();
        let mut state = None;
        if names.contains(&options.name) {
            let file = NamedFile::open(&*disk, &options.name)?;
            state = load(file, &mut damage)?;
            if state.is_none() && damage.is_empty() {
                // Only zeros: a crash interrupted its creation.
                disk::remove(&*disk, &options.name)?;
            } else if state.is_none() {
                set_aside(&*disk, &options.name, &names, &mut damage)?;
            }
        }
        let state = match state {
            Some(state) => state,
            None => create(&*disk, &options.name, options.grow_bytes)?,
        };
        state.file.sync_data().or_else(|error| report_failed_sync(&mut damage, &state.file, &error))?;
        disk::sync_dir(&*disk)?;
        let journal = Journal { disk, options, state: Mutex::new(state), syncing: Mutex::new(()) };
        if !damage.is_empty() {
            journal.rewrite_if_possible(&mut journal.lock());
        }
        Ok((journal, damage))
    }

    /// Sets a value.
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.change(key, Some(value))
    }

    /// Sets a value and makes it durable.
    pub fn put_durable(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.change(key, Some(value))?;
        self.sync()
    }

    /// Removes a key, if it exists.
    pub fn delete(&self, key: &[u8]) -> Result<(), Error> {
        if self.lock().keys.contains_key(key) { self.change(key, None) } else { Ok(()) }
    }

    /// The value of a key. Fails if its record has been damaged since the journal was opened.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let (file, location) = {
            let state = self.lock();
            match state.keys.get(key) {
                Some(location) => (state.file.clone(), *location),
                None => return Ok(None),
            }
        };
        read_value(&file, key, location).map(Some)
    }

    /// All keys, in order.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.lock().keys.keys().cloned().collect()
    }

    /// Iterates over the keys that exist at the time of the call, with their current values. Keys removed meanwhile are
    /// skipped.
    pub fn iter(&self) -> impl Iterator<Item = (Vec<u8>, Result<Vec<u8>, Error>)> + '_ {
        self.keys().into_iter().filter_map(|key| {
            let value = self.get(&key).transpose()?;
            Some((key, value))
        })
    }

    /// Makes all earlier changes durable.
    pub fn sync(&self) -> Result<(), Error> {
        // Read before waiting for the lock: the sync of another caller may cover these changes meanwhile.
        let wanted = self.lock().changes;
        let _guard = self.syncing.lock().expect("nothing panics while syncing");
        let (file, changes) = {
            let mut state = self.lock();
            if state.needs_rewrite {
                return self.rewrite(&mut state);
            }
            if state.synced >= wanted {
                return Ok(());
            }
            (state.file.clone(), state.changes)
        };
        // Without the state's lock, so that reads and changes continue during the sync.
        let outcome = file.sync_data();
        let mut state = self.lock();
        match outcome {
            // The file was rewritten meanwhile, which made all changes durable.
            _ if !Arc::ptr_eq(&state.file.path, &file.path) => Ok(()),
            Ok(()) => {
                state.synced = state.synced.max(changes);
                Ok(())
            }
            Err(error) => {
                state.needs_rewrite = true;
                Err(error)
            }
        }
    }

    /// Size of the live records, and of all records with the file header, in bytes.
    pub fn bytes(&self) -> (u64, u64) {
        let state = self.lock();
        (state.live_bytes, state.position)
    }

    fn lock(&self) -> MutexGuard<'_, JournalState> {
        self.state.lock().expect("no panic while the journal is locked")
    }

    fn change(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        check_size("a key", key.len(), MAX_KEY_BYTES)?;
        check_size("a value", value.map_or(0, <[u8]>::len), MAX_VALUE_BYTES)?;
        let mut state = self.lock();
        if state.needs_rewrite {
            self.rewrite(&mut state)?;
        }
        state.append(key, value, self.options.grow_bytes)?;
        let garbage = state.position - FILE_HEADER - state.live_bytes;
        // A rewrite copies all live records. Waiting for more garbage than that keeps its cost per change constant.
        if garbage > state.rewrite_at.max(self.options.garbage_bytes) && garbage > state.live_bytes {
            self.rewrite_if_possible(&mut state);
        }
        state.top_up(self.options.reserve_bytes);
        Ok(())
    }

    /// Rewrites the file to save space. After a failure, the journal continues with the old file.
    fn rewrite_if_possible(&self, state: &mut JournalState) {
        if let Err(error) = self.rewrite(state) {
            // Otherwise every further change would try again, for example on a full disk.
            state.rewrite_at = 2 * (state.position - FILE_HEADER - state.live_bytes);
            tracing::warn!(file = %state.file.path.display(), error = %ErrorChain(&error), "failed to rewrite the journal");
        }
    }

    /// Replaces the file with a durable copy of the live records.
    fn rewrite(&self, state: &mut JournalState) -> Result<(), Error> {
        let name = rewritten_name(&self.options.name);
        if self.disk.open(&name).is_ok() {
            disk::remove(&*self.disk, &name)?;
        }
        let mut fresh = create(&*self.disk, &name, self.options.grow_bytes)?;
        for (key, location) in &state.keys {
            match read_value(&state.file, key, *location) {
                Ok(value) => fresh.append(key, Some(&value), self.options.grow_bytes)?,
                Err(error) => {
                    tracing::error!(error = %ErrorChain(&error), "journal record is damaged and lost");
                }
            }
        }
        // Before the rename, or a power failure could leave an incomplete file in place of the journal.
        fresh.file.sync_data()?;
        disk::rename(&*self.disk, &name, &self.options.name)?;
        fresh.file.path = self.disk.path(&self.options.name).into();
        fresh.changes = state.changes;
        fresh.synced = state.changes;
        *state = fresh;
        // Until the rename is durable, a power failure could bring the old file back and lose later changes.
        if let Err(error) = disk::sync_dir(&*self.disk) {
            state.needs_rewrite = true;
            return Err(error);
        }
        Ok(())
    }
}

impl JournalState {
    fn append(&mut self, key: &[u8], value: Option<&[u8]>, grow: u64) -> Result<(), Error> {
        let key_length = u32::try_from(key.len()).expect("checked by the caller");
        let value_length = u32::try_from(value.map_or(0, <[u8]>::len)).expect("checked by the caller");
        let record = encode_record(self.position, key, value);
        let end = self.position + record.len() as u64;
        self.file.write_at(&record, self.position)?;
        if end > self.zeroed_to {
            // A failure here is harmless: later records then extend the file, which is slower.
            let target = end + grow;
            self.zeroed_to = if self.file.write_zeros(end, target).is_ok() { target } else { end };
        }
        let location = EntryLocation { offset: self.position, key_length, value_length };
        self.position = end;
        self.changes += 1;
        self.update_index(key, value.map(|_| location));
        Ok(())
    }

    /// Changes can then be stored for a while, even if others fill the disk.
    fn top_up(&mut self, reserve: u64) {
        let end = self.position + reserve;
        if self.reserved_to < self.position + reserve / 2 && self.file.reserve(self.position, end) {
            self.reserved_to = end;
        }
    }

    fn update_index(&mut self, key: &[u8], location: Option<EntryLocation>) {
        let old = match location {
            Some(location) => {
                self.live_bytes += location.bytes();
                self.keys.insert(key.to_vec(), location)
            }
            None => self.keys.remove(key),
        };
        self.live_bytes -= old.map_or(0, EntryLocation::bytes);
    }
}

fn rewritten_name(name: &str) -> String {
    format!("{name}.new")
}

fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes > limit { Err(Error::TooLarge { what, bytes, limit }) } else { Ok(()) }
}

fn create(disk: &dyn LogDisk, name: &str, grow: u64) -> Result<JournalState, Error> {
    let file = NamedFile::create(disk, name)?;
    let mut header = [0; 16];
    header[..8].copy_from_slice(&format::version_mark(MAGIC));
    file.write_at(&header, 0)?;
    file.write_zeros(FILE_HEADER, FILE_HEADER + grow)?;
    Ok(JournalState::new(file, FILE_HEADER, FILE_HEADER + grow))
}

impl JournalState {
    fn new(file: NamedFile, position: u64, zeroed_to: u64) -> JournalState {
        JournalState {
            file,
            keys: BTreeMap::new(),
            position,
            zeroed_to,
            reserved_to: 0,
            live_bytes: 0,
            rewrite_at: 0,
            changes: 0,
            synced: 0,
            needs_rewrite: false,
        }
    }
}

/// Reads a journal; `None` if the file has neither a header nor an intact record.
fn load(file: NamedFile, damage: &mut Vec<Damage>) -> Result<Option<JournalState>, Error> {
    let bytes = read_around_damage(&file, damage)?;
    let whole_header = match format::read_version(&bytes, MAGIC) {
        FormatVersion::Newer(found) => {
            return Err(Error::Newer { path: file.path.to_path_buf(), found, supported: VERSION });
        }
        FormatVersion::Current => true,
        FormatVersion::Damaged => false,
    };
    let content = format::end_of_content(&bytes);
    if !whole_header && content > 0 {
        damage.push(damage_at(&file, 0, "the file header is damaged; the records are read nevertheless".to_owned()));
    }
    let mut state = JournalState::new(file, FILE_HEADER, bytes.len() as u64);
    let mut at = to_usize(FILE_HEADER);
    let mut found = 0;
    while at < content {
        if let Some(record) = decode_record(&bytes, at) {
            let location =
                EntryLocation { offset: at as u64, key_length: record.key_length, value_length: record.value_length };
            state.update_index(record.key, record.put.then_some(location));
            found += 1;
            at += record_size(record.key_length, record.value_length);
        } else {
            let next = (at + ALIGN..content).step_by(ALIGN).find(|next| decode_record(&bytes, *next).is_some());
            damage.push(damage_at(&state.file, at as u64, describe_damage(&bytes, at, next)));
            at = next.unwrap_or(content);
        }
    }
    // Only zeros, because its creation was interrupted, or nothing but damage: the caller creates a new file.
    if found == 0 && !whole_header {
        return Ok(None);
    }
    state.position = (at as u64).next_multiple_of(ALIGN as u64);
    state.zeroed_to = state.zeroed_to.max(state.position);
    if damage.is_empty() {
        // After a failed sync, Linux marks the unwritten pages as clean, and a later sync skips them. So write
        // everything again.
        state
            .file
            .write_at(&bytes[..at.min(bytes.len())], 0)
            .or_else(|error| report_failed_sync(damage, &state.file, &error))?;
    }
    Ok(Some(state))
}

fn describe_damage(bytes: &[u8], at: usize, next: Option<usize>) -> String {
    let key = decode_key(bytes, at).map(|key| format!(" of key \"{}\"", key.escape_ascii())).unwrap_or_default();
    match next {
        Some(next) => format!("a record{key} is damaged; {} bytes are skipped", next - at),
        None => format!(
            "the last record{key} is incomplete or damaged and is dropped, which is normal after a power failure"
        ),
    }
}

/// Reads the whole file. Unreadable blocks are reported and replaced with zeros.
fn read_around_damage(file: &NamedFile, damage: &mut Vec<Damage>) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; to_usize(file.size()?)];
    if file.read_at(&mut bytes, 0).is_ok() {
        return Ok(bytes);
    }
    for (number, block) in bytes.chunks_mut(READ_BLOCK).enumerate() {
        let offset = (number * READ_BLOCK) as u64;
        if let Err(error) = file.read_at(block, offset) {
            block.fill(0);
            damage.push(damage_at(
                file,
                offset,
                format!("{} bytes cannot be read: {}", block.len(), ErrorChain(&error)),
            ));
        }
    }
    Ok(bytes)
}

fn set_aside(disk: &dyn LogDisk, name: &str, names: &[String], damage: &mut Vec<Damage>) -> Result<(), Error> {
    let free = |aside: &String| !names.contains(aside);
    let aside = (1_u64..).map(|number| format!("{name}.damaged-{number}")).find(free);
    let aside = aside.expect("some number is free");
    disk::rename(disk, name, &aside)?;
    let detail = "no record in the file can be read; it was renamed, and the journal starts empty".to_owned();
    damage.push(Damage { file: disk.path(&aside), offset: 0, detail });
    Ok(())
}

fn report_failed_sync(damage: &mut Vec<Damage>, file: &NamedFile, error: &Error) -> Result<(), Error> {
    damage.push(damage_at(file, 0, format!("the file is rewritten, because a sync failed: {}", ErrorChain(error))));
    Ok(())
}

fn damage_at(file: &NamedFile, offset: u64, detail: String) -> Damage {
    Damage { file: file.path.to_path_buf(), offset, detail }
}

fn read_value(file: &NamedFile, key: &[u8], location: EntryLocation) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; record_size(location.key_length, location.value_length)];
    file.read_at(&mut bytes, location.offset)?;
    match decode_record_at(&bytes, location.offset) {
        Some(record) if record.key == key && record.put => Ok(record.value.to_vec()),
        Some(_) | None => {
            Err(file.damaged(location.offset, format!("the record of key \"{}\" is damaged", key.escape_ascii())))
        }
    }
}

struct JournalRecord<'a> {
    put: bool,
    key: &'a [u8],
    value: &'a [u8],
    key_length: u32,
    value_length: u32,
}

fn record_size(key: u32, value: u32) -> usize {
    (RECORD_HEADER + to_usize(u64::from(key) + u64::from(value))).next_multiple_of(ALIGN)
}

/// Encodes a record: magic, checksum of the rest, checksum of header and key, flag, lengths, key, value.
///
/// With the second checksum, damage to a value can still be reported with its key.
fn encode_record(offset: u64, key: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let payload = value.unwrap_or(&[]);
    let key_length = u32::try_from(key.len()).expect("checked by the caller");
    let value_length = u32::try_from(payload.len()).expect("checked by the caller");
    let mut bytes = vec![0; record_size(key_length, value_length)];
    bytes[..4].copy_from_slice(&RECORD_MAGIC);
    let flag = if value.is_some() { FLAG_PUT } else { FLAG_DELETE };
    bytes[12..16].copy_from_slice(&flag.to_le_bytes());
    bytes[16..20].copy_from_slice(&key_length.to_le_bytes());
    bytes[20..24].copy_from_slice(&value_length.to_le_bytes());
    let value_at = RECORD_HEADER + key.len();
    bytes[RECORD_HEADER..value_at].copy_from_slice(key);
    bytes[value_at..value_at + payload.len()].copy_from_slice(payload);
    let head_crc = crc(offset, &bytes[12..value_at]);
    bytes[8..12].copy_from_slice(&head_crc.to_le_bytes());
    let whole_crc = crc(offset, &bytes[8..value_at + payload.len()]);
    bytes[4..8].copy_from_slice(&whole_crc.to_le_bytes());
    bytes
}

fn decode_record(file: &[u8], at: usize) -> Option<JournalRecord<'_>> {
    decode_record_at(file.get(at..)?, at as u64)
}

fn decode_record_at(bytes: &[u8], offset: u64) -> Option<JournalRecord<'_>> {
    if bytes.len() < RECORD_HEADER || bytes[..4] != RECORD_MAGIC {
        return None;
    }
    let flag = u32_at(bytes, 12);
    let key_length = u32_at(bytes, 16);
    let value_length = u32_at(bytes, 20);
    let value_at = RECORD_HEADER.checked_add(to_usize(u64::from(key_length)))?;
    let end = value_at.checked_add(to_usize(u64::from(value_length)))?;
    let value = bytes.get(value_at..end)?;
    let known = flag == FLAG_PUT || flag == FLAG_DELETE;
    if !known || u32_at(bytes, 4) != crc(offset, &bytes[8..end]) {
        return None;
    }
    Some(JournalRecord { put: flag == FLAG_PUT, key: &bytes[RECORD_HEADER..value_at], value, key_length, value_length })
}

/// Decodes only the key of a record, whose value may be damaged.
fn decode_key(file: &[u8], at: usize) -> Option<&[u8]> {
    let bytes = file.get(at..)?;
    if bytes.len() < RECORD_HEADER {
        return None;
    }
    let value_at = RECORD_HEADER.checked_add(to_usize(u64::from(u32_at(bytes, 16))))?;
    let head = bytes.get(12..value_at)?;
    (u32_at(bytes, 8) == crc(at as u64, head)).then(|| &bytes[RECORD_HEADER..value_at])
}

fn crc(offset: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&offset.to_le_bytes());
    hasher.update(bytes);
    hasher.finalize()
}
