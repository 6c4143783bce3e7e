//! The survey of a volume's files with which a round begins. It keeps the copy from needing more room than the volume's
//! content.
//!
//! The copy first removes all files that the survey does not confirm, so a renamed file is never there twice. The round
//! then sends no more of each file than the survey has seen, so what tasks write meanwhile waits for the next round.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use orch_host::tree::FileId;
use tar::{EntryType, Header};

use super::manifest::{self, Stamp, Stamps};
use super::records;
use super::walk::{WalkEntry, walk};
use crate::Error;

/// Agents of 0.3.0 skip a global header, if it stays below their limit of 4 MiB.
const STAMPS_PER_HEADER: usize = 64 << 10;

/// The regular files of a volume when a round begins.
#[derive(Default)]
pub(super) struct Survey {
    /// The hash of each file's first path, and the disk space that it takes.
    files: HashMap<FileId, (Stamp, u64)>,
    /// The files of the copy that are still in the volume.
    kept: Vec<Stamp>,
    /// The disk space of all other files.
    missing_bytes: u64,
}

impl Survey {
    pub(super) fn take(root: &Path, known: &Stamps) -> Result<Self, Error> {
        let mut survey = Self::default();
        walk(root, &mut |found| {
            if found.facts.is_file()
                && let Entry::Vacant(place) = survey.files.entry(FileId::of(found.facts))
            {
                place.insert((path_hash(found), allocated_bytes(found)));
                let stamp = manifest::stamp(found.path, found.facts);
                if known.has_stamp(&stamp) {
                    survey.kept.push(stamp);
                } else {
                    survey.missing_bytes = survey.missing_bytes.saturating_add(allocated_bytes(found));
                }
            }
            Ok(())
        })?;
        Ok(survey)
    }

    /// The disk space that a file took; `None` if it is new at its path.
    pub(super) fn bytes_of(&self, found: WalkEntry<'_>) -> Option<u64> {
        let (path, bytes) = self.files.get(&FileId::of(found.facts))?;
        (*path == path_hash(found)).then_some(*bytes)
    }

    /// Writes global headers, each with the missing bytes and a part of the kept stamps.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let nothing_kept = self.kept.is_empty().then_some(&[][..]);
        for stamps in self.kept.chunks(STAMPS_PER_HEADER).chain(nothing_kept) {
            let data = [&self.missing_bytes.to_le_bytes()[..], stamps.as_flattened()].concat();
            records::extension(out, Header::new_ustar(), EntryType::XGlobalHeader, &data)?;
        }
        Ok(())
    }
}

/// A [`Survey`] as the copy gets it.
#[derive(Default)]
pub(super) struct SurveyResult {
    pub(super) kept: HashSet<Stamp>,
    pub(super) missing_bytes: u64,
}

impl SurveyResult {
    /// Adds the data of one global header.
    pub(super) fn read(&mut self, header: &mut dyn Read) -> io::Result<()> {
        let mut missing_bytes = [0; 8];
        header.read_exact(&mut missing_bytes)?;
        self.missing_bytes = u64::from_le_bytes(missing_bytes);
        let mut stamps = Vec::new();
        header.read_to_end(&mut stamps)?;
        self.kept.extend(stamps.as_chunks::<{ size_of::<Stamp>() }>().0);
        if self.kept.len() > Stamps::MAX_BYTES / size_of::<Stamp>() {
            return Err(io::Error::other("it confirms more files than the copy has listed"));
        }
        Ok(())
    }
}

pub(super) fn allocated_bytes(found: WalkEntry<'_>) -> u64 {
    found.facts.blocks().saturating_mul(records::BLOCK)
}

fn path_hash(found: WalkEntry<'_>) -> Stamp {
    manifest::short_hash(found.path.as_os_str().as_bytes(), &[])
}
