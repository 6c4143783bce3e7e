//! Checks that no record was changed or removed.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::chain::Link;
use crate::file;

/// An audit log whose records follow each other.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub records: u64,
    pub files: usize,
    /// Time of the first record.
    pub first: String,
    /// Time of the last record.
    pub last: String,
    /// Whether there were records before the first one.
    pub has_earlier: bool,
    /// Whether the last record is incomplete: it is being written, or was cut off.
    pub has_partial_end: bool,
}

/// Why an audit log cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}:{line}: {reason}", path.display())]
    Record { path: PathBuf, line: u64, reason: &'static str },
}

/// Checks the log at `path` and its rotated files. Blocks.
///
/// Missing records at the very end leave no trace.
pub fn verify(path: &Path) -> Result<Verified, Damage> {
    let unreadable = |path: &Path, source| Damage::Unreadable { path: path.to_owned(), source };
    let mut files = file::rotated(path).map_err(|source| unreadable(path, source))?;
    files.push(path.to_owned());
    let mut verified = Verified { files: files.len(), ..Verified::default() };
    let mut previous = None;
    let mut damage = None;
    for path in &files {
        let checked = file::lines(path, |line, bytes| {
            if damage.is_none()
                && let Err(reason) = check(bytes, &mut previous, &mut verified)
            {
                damage = Some(Damage::Record { path: path.clone(), line, reason });
            }
        });
        verified.has_partial_end = !checked.map_err(|source| unreadable(path, source))?;
        if let Some(damage) = damage {
            return Err(damage);
        }
    }
    Ok(verified)
}

fn check(line: &[u8], previous: &mut Option<Link>, verified: &mut Verified) -> Result<(), &'static str> {
    let record: Value = serde_json::from_slice(line).map_err(|_| "this is not a record")?;
    match previous {
        None => verified.has_earlier = !Link::first().is_in(&record),
        Some(previous) if previous.is_in(&record) => {}
        Some(_) => return Err("the record before this one was changed, or records between them were removed"),
    }
    let time = record["created_at"].as_str().unwrap_or_default();
    if verified.records == 0 {
        time.clone_into(&mut verified.first);
    }
    time.clone_into(&mut verified.last);
    verified.records += 1;
    *previous = Some(Link::of(line));
    Ok(())
}
