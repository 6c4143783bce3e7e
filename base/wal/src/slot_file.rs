//! One small value in a file with two slots.
//!
//! A write goes to the spare slot and is synced; then the other slot gets a copy, without a sync. So while a write is
//! unfinished, the other slot holds the last acknowledged value. Once the copy is on disk, the file also survives
//! damage to one slot.

use std::sync::Arc;

use crate::disk::{self, LogDisk, NamedFile, sync_dir};
use crate::error::Error;
use crate::format::{self, FormatVersion, VERSION, u32_at, u64_at};

/// Maximum size of the value of a [`SlotFile`], in bytes.
pub const MAX_SLOT_BYTES: usize = 4096;

const MAGIC: [u8; 5] = *b"ORSLT";
const HEAD: usize = 32;
const SLOT: usize = 8192;

/// A durable value of at most [`MAX_SLOT_BYTES`], replaced as a whole.
#[derive(Debug)]
pub struct SlotFile {
    file: NamedFile,
    value: Option<Arc<[u8]>>,
    seq: u64,
    /// The slot for the next value. Its current content may not be durable.
    spare: usize,
}

impl SlotFile {
    /// Creates a file without a value and makes it durable.
    pub fn create(disk: &dyn LogDisk, name: &str) -> Result<SlotFile, Error> {
        let file = NamedFile::create(disk, name)?;
        file.write_zeros(0, 2 * SLOT as u64)?;
        file.sync_data()?;
        sync_dir(disk)?;
        Ok(SlotFile { file, value: None, seq: 0, spare: 0 })
    }

    /// Opens a file and repairs a damaged slot.
    ///
    /// Fails if both slots are damaged. A damaged slot beside an empty one is an unfinished first write: there is no
    /// value.
    pub fn open(disk: &dyn LogDisk, name: &str) -> Result<SlotFile, Error> {
        StoredSlots::read(disk, name)?.open()
    }

    /// Opens a file that is written without syncs. If it is missing or a power failure has torn both slots, it is
    /// created without a value.
    pub fn open_or_replace(disk: &dyn LogDisk, name: &str) -> Result<SlotFile, Error> {
        if !disk::list(disk)?.iter().any(|found| found == name) {
            return SlotFile::create(disk, name);
        }
        if let Ok(stored) = StoredSlots::read(disk, name) {
            return stored.open();
        }
        disk::remove(disk, name)?;
        SlotFile::create(disk, name)
    }

    /// The current value.
    pub fn value(&self) -> Option<&Arc<[u8]>> {
        self.value.as_ref()
    }

    /// Replaces the value and makes it durable. After an error, the file must not be used any more.
    pub fn write(&mut self, value: Arc<[u8]>) -> Result<(), Error> {
        check_size(&value)?;
        self.value = Some(value);
        self.seq += 1;
        self.write_slot(self.spare)?;
        self.file.sync_data()?;
        self.spare = 1 - self.spare;
        self.write_slot(self.spare)
    }

    /// Replaces the value without a sync. After a power failure, the file may have an earlier value or none.
    pub fn write_unsynced(&mut self, value: Arc<[u8]>) -> Result<(), Error> {
        check_size(&value)?;
        self.value = Some(value);
        self.seq += 1;
        self.write_slot(self.spare)?;
        self.spare = 1 - self.spare;
        Ok(())
    }

    fn write_slot(&self, slot: usize) -> Result<(), Error> {
        let value = self.value.as_deref().unwrap_or(&[]);
        let mut bytes = Vec::with_capacity(HEAD + value.len());
        bytes.extend_from_slice(&format::version_mark(MAGIC));
        bytes.extend_from_slice(&self.seq.to_le_bytes());
        bytes.extend_from_slice(&(value.len() as u64).to_le_bytes());
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(value);
        let crc = slot_crc(&bytes);
        bytes[24..28].copy_from_slice(&crc.to_le_bytes());
        self.file.write_at(&bytes, (slot * SLOT) as u64)
    }
}

/// The slots of a file as read from disk, before any repair.
#[derive(Debug)]
pub(crate) struct StoredSlots {
    file: NamedFile,
    /// Slot and sequence number of the newest value.
    newest: Option<(usize, u64)>,
    value: Option<Arc<[u8]>>,
    is_truncated: bool,
}

impl StoredSlots {
    pub(crate) fn read(disk: &dyn LogDisk, name: &str) -> Result<StoredSlots, Error> {
        let file = NamedFile::open(disk, name)?;
        let size = file.size()?.min(2 * SLOT as u64);
        let mut bytes = vec![0; format::to_usize(size)];
        file.read_at(&mut bytes, 0)?;
        bytes.resize(2 * SLOT, 0);
        let (first, second) = bytes.split_at(SLOT);
        let mut newest: Option<(usize, u64, &[u8])> = None;
        let mut damaged = 0;
        for (slot, content) in [first, second].into_iter().enumerate() {
            match read_slot(content) {
                SlotContent::Empty => {}
                SlotContent::Damaged => damaged += 1,
                SlotContent::Newer(found) => {
                    return Err(Error::Newer { path: file.path.to_path_buf(), found, supported: VERSION });
                }
                SlotContent::Value(seq, value) if newest.is_none_or(|(_, newest, _)| newest < seq) => {
                    newest = Some((slot, seq, value));
                }
                SlotContent::Value(..) => {}
            }
        }
        // A crash tears at most the one slot that was being written.
        if damaged == 2 {
            return Err(file.damaged(0, "both slots fail their checksum"));
        }
        let value = newest.map(|(_, _, value)| value.into());
        let newest = newest.map(|(slot, seq, _)| (slot, seq));
        Ok(StoredSlots { file, newest, value, is_truncated: size < 2 * SLOT as u64 })
    }

    pub(crate) fn value(&self) -> Option<&Arc<[u8]>> {
        self.value.as_ref()
    }

    /// Fails if the file is shorter than [`SlotFile::create`] makes it. Only a crash during the creation may leave it
    /// so.
    pub(crate) fn check_length(&self) -> Result<(), Error> {
        if self.is_truncated { Err(self.file.damaged(0, "the file is empty or truncated")) } else { Ok(()) }
    }

    /// Writes the newest value to both slots and makes it durable.
    pub(crate) fn open(self) -> Result<SlotFile, Error> {
        let StoredSlots { file, newest, value, is_truncated: _ } = self;
        let Some((slot, seq)) = newest else {
            // Empty, or the first write was unfinished and so never acknowledged.
            file.write_zeros(0, 2 * SLOT as u64)?;
            file.sync_data()?;
            return Ok(SlotFile { file, value: None, seq: 0, spare: 0 });
        };
        let opened = SlotFile { file, value, seq, spare: 1 - slot };
        // Write the newest value again first: after a failed sync, it may only be in the page cache while the spare
        // slot has the only durable value.
        opened.write_slot(slot)?;
        opened.file.sync_data()?;
        opened.write_slot(opened.spare)?;
        opened.file.sync_data()?;
        Ok(opened)
    }
}

/// Fails if `value` is too large for a slot.
pub(crate) fn check_size(value: &[u8]) -> Result<(), Error> {
    if value.len() > MAX_SLOT_BYTES {
        return Err(Error::TooLarge { what: "a value", bytes: value.len(), limit: MAX_SLOT_BYTES });
    }
    Ok(())
}

enum SlotContent<'a> {
    Empty,
    Damaged,
    Newer(u8),
    Value(u64, &'a [u8]),
}

fn read_slot(bytes: &[u8]) -> SlotContent<'_> {
    if format::end_of_content(bytes) == 0 {
        return SlotContent::Empty;
    }
    match format::read_version(bytes, MAGIC) {
        FormatVersion::Newer(found) => return SlotContent::Newer(found),
        FormatVersion::Damaged => return SlotContent::Damaged,
        FormatVersion::Current => {}
    }
    let whole = usize::try_from(u64_at(bytes, 16)).ok().and_then(|length| bytes.get(..HEAD.checked_add(length)?));
    match whole {
        Some(whole) if u32_at(whole, 24) == slot_crc(whole) => SlotContent::Value(u64_at(whole, 8), &whole[HEAD..]),
        Some(_) | None => SlotContent::Damaged,
    }
}

/// Checksum of a slot's header and value, without the checksum field.
fn slot_crc(bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..24]);
    hasher.update(&bytes[28..]);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fault, FaultDisk};

    fn value_of(disk: &FaultDisk) -> Option<Vec<u8>> {
        SlotFile::open(disk, "vote").unwrap().value().map(|value| value.to_vec())
    }

    #[test]
    fn an_acknowledged_value_survives_any_crash() {
        for seed in 0..200 {
            let disk = FaultDisk::new(seed);
            let mut slots = SlotFile::create(&disk, "vote").unwrap();
            disk.power_off_after(seed % 12);
            let mut acknowledged = None;
            for round in 1_u8..10 {
                let value = vec![round; 700 * usize::from(round % 6)];
                if slots.write(value.clone().into()).is_err() {
                    let found = value_of(&disk.crash());
                    assert!(found == acknowledged || found == Some(value), "seed {seed}");
                    break;
                }
                acknowledged = Some(value);
            }
        }
    }

    #[test]
    fn a_crash_while_opening_after_a_kill_loses_nothing() {
        for seed in 0..200 {
            let disk = FaultDisk::new(seed);
            let mut slots = SlotFile::create(&disk, "vote").unwrap();
            slots.write(vec![1; 2000].into()).unwrap();
            disk.power_off_after(1);
            assert!(slots.write(vec![2; 2000].into()).is_err(), "written, not synced");
            let killed = disk.restart();
            killed.power_off_after(seed % 4);
            drop(SlotFile::open(&killed, "vote"));
            let found = value_of(&killed.crash()).unwrap();
            assert!(found == vec![1; 2000] || found == vec![2; 2000], "seed {seed}");
        }
    }

    #[test]
    fn a_crash_while_opening_after_a_failed_sync_loses_nothing() {
        for seed in 0..200 {
            let disk = FaultDisk::new(seed);
            let mut slots = SlotFile::create(&disk, "vote").unwrap();
            slots.write(vec![1; 2000].into()).unwrap();
            disk.fail_after(1, Fault::Eio);
            assert!(slots.write(vec![2; 2000].into()).is_err(), "written, not synced");
            let restarted = disk.restart();
            restarted.power_off_after(seed % 4);
            drop(SlotFile::open(&restarted, "vote"));
            let found = value_of(&restarted.crash()).unwrap();
            assert!(found == vec![1; 2000] || found == vec![2; 2000], "seed {seed}");
        }
    }

    #[test]
    fn a_flipped_bit_in_one_slot_loses_nothing() {
        let disk = FaultDisk::new(1);
        let mut slots = SlotFile::create(&disk, "vote").unwrap();
        slots.write(Arc::from(&b"term 7"[..])).unwrap();
        slots.write(Arc::from(&b"term 8"[..])).unwrap();
        for slot in [0, SLOT as u64] {
            for byte in 0..38 {
                let copy = disk.restart();
                copy.flip_bit("vote", slot + byte, 3);
                assert_eq!(value_of(&copy).as_deref(), Some(&b"term 8"[..]), "slot {slot} byte {byte}");
            }
        }
    }

    #[test]
    fn two_damaged_slots_are_an_error_that_names_the_file() {
        let disk = FaultDisk::new(1);
        SlotFile::create(&disk, "vote").unwrap().write(Arc::from(&b"term 7"[..])).unwrap();
        disk.flip_bit("vote", 33, 0);
        disk.flip_bit("vote", SLOT as u64 + 33, 0);
        let error = SlotFile::open(&disk, "vote").unwrap_err().to_string();
        assert!(error.contains("vote is damaged at byte 0: both slots"), "{error}");
    }
}
