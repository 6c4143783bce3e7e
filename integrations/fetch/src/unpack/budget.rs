//! Limits on size and number of unpacked files.

use std::fs::File;
use std::io::{self, Read, Write};

use crate::config::Limits;
use crate::failure::{Failure, FailureKind};

/// The remaining entries and bytes of one artifact; `None` is unlimited.
#[derive(Debug)]
pub(crate) struct UnpackBudget {
    entries: Option<u64>,
    bytes: Option<u64>,
    entry_limit: u64,
    byte_limit: u64,
}

impl UnpackBudget {
    pub(crate) fn new(limits: &Limits) -> Self {
        let entry_limit = limits.unpacked_entries;
        let byte_limit = limits.unpacked_bytes;
        let some = |limit: u64| (limit > 0).then_some(limit);
        Self { entries: some(entry_limit), bytes: some(byte_limit), entry_limit, byte_limit }
    }

    /// Counts one entry.
    pub(crate) fn entry(&mut self) -> Result<(), Failure> {
        match &mut self.entries {
            None => Ok(()),
            Some(0) => {
                let reason = format!("it has more than {} entries (decompression_file_count_limit)", self.entry_limit);
                Err(Failure::new(FailureKind::TooLarge, reason))
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    pub(crate) fn bytes(&mut self, count: u64) -> Result<(), Failure> {
        let Some(left) = &mut self.bytes else { return Ok(()) };
        *left = left.checked_sub(count).ok_or_else(|| {
            let reason = format!("it unpacks to more than {} bytes (decompression_size_limit)", self.byte_limit);
            Failure::new(FailureKind::TooLarge, reason)
        })?;
        Ok(())
    }

    /// Copies the content of an entry to a file and counts its bytes.
    pub(crate) fn copy(&mut self, from: &mut dyn Read, to: &mut File) -> Result<(), Failure> {
        let mut buffer = vec![0; 128 * 1024];
        loop {
            let count = match from.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(Failure::content(format!("the archive is damaged ({error})"))),
            };
            self.bytes(count as u64)?;
            to.write_all(&buffer[..count]).map_err(Failure::local("cannot write the download"))?;
        }
    }
}
