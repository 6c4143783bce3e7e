//! Unpacks tar archives.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tar::EntryType;

use super::TreeWriter;
use super::sparse::SparseHeader;
use crate::failure::Failure;

/// Limit of what stands before the content of an entry, such as a long name. `tar` holds all of that in memory.
const MAX_HEADER_BYTES: usize = 16 << 20;

/// A reader that fails when its allowance is used up.
struct Rationed<'a, R> {
    packed: R,
    allowance: &'a Cell<usize>,
}

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.packed.read(buffer)?;
        let Some(left) = self.allowance.get().checked_sub(count) else {
            return Err(io::Error::other(format!("an entry's header has more than {} MiB", MAX_HEADER_BYTES >> 20)));
        };
        self.allowance.set(left);
        Ok(count)
    }
}

pub(super) fn unpack(packed: impl Read, tree: &mut TreeWriter<'_>) -> Result<(), Failure> {
    let damaged = |error: io::Error| Failure::content(format!("it is not a valid tar archive ({error})"));
    let allowance = Cell::new(0);
    let mut archive = tar::Archive::new(Rationed { packed, allowance: &allowance });
    let mut entries = archive.entries().map_err(damaged)?;
    loop {
        allowance.set(MAX_HEADER_BYTES);
        let Some(entry) = entries.next() else { break };
        let mut entry = entry.map_err(damaged)?;
        allowance.set(usize::MAX);
        let extensions = entry.pax_extensions().map_err(damaged)?;
        let sparse = extensions.map(SparseHeader::read).transpose()?.flatten();
        let name = entry.path_bytes().into_owned();
        let name = sparse.as_ref().and_then(|sparse| sparse.name.clone()).unwrap_or_else(|| OsString::from_vec(name));
        let name = name.as_os_str();
        let mode = entry.header().mode().unwrap_or(0o644);
        let target = entry.link_name_bytes().map(|bytes| bytes.into_owned()).unwrap_or_default();
        let target = OsStr::from_bytes(&target);
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let modified = entry.header().mtime().ok();
                let file = match sparse {
                    Some(sparse) => tree.file(name, mode, &mut sparse.content(&mut entry)?)?,
                    None => tree.file(name, mode, &mut entry)?,
                };
                let modified = modified.and_then(|s| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(s)));
                if let Some(modified) = modified {
                    file.set_modified(modified).map_err(Failure::local("cannot set the modification time"))?;
                }
            }
            EntryType::Directory => tree.directory(name, mode)?,
            EntryType::Symlink => tree.symlink(name, target)?,
            EntryType::Link => tree.hard_link(name, target)?,
            EntryType::XGlobalHeader => {}
            // Archives of root file systems hold `/dev`. Tasks get their own device nodes, so these are skipped.
            EntryType::Char | EntryType::Block if is_in_dev(name) => {}
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                return Err(Failure::content(format!("its entry {name:?} is a device or pipe")));
            }
            other => {
                return Err(Failure::content(format!("its entry {name:?} has the unknown type {other:?}")));
            }
        }
    }
    Ok(())
}

fn is_in_dev(name: &OsStr) -> bool {
    Path::new(name).parent().is_some_and(|parent| parent.iter().any(|part| part == "dev"))
}
