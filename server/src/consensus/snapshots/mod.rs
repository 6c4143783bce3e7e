//! Snapshot files of the state. The newest two are kept.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use openraft::alias::SnapshotMetaOf;
use orch_failure::ErrorChain;
use orch_model::document;
use orch_state::{State, snapshot};
use parking_lot::Mutex;
use tracing::{error, info, warn};

pub(super) mod receive;
pub(super) mod send;
mod throttle;

use self::throttle::ThrottledWriter;
use super::types::TypeConfig;
use crate::metrics;

/// Number of snapshots to keep.
const KEPT: usize = 2;

/// Pause after a failed attempt to write a snapshot.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Size limit of a header. A longer length is damage.
const MAX_HEADER: usize = 1 << 20;

/// The directory of snapshot files.
///
/// A file starts with a header, which is the MessagePack document of openraft's metadata behind its length (u32) and
/// CRC-32. The state follows in the format of `orch_state`. Files are written under a temporary name and renamed once
/// they are complete and durable.
#[derive(Debug, Clone)]
pub(super) struct Snapshots {
    dir: PathBuf,
    /// Time of the last failure to write; `None` after a success.
    failed_at: Arc<Mutex<Option<Instant>>>,
    /// See [`Snapshots::fallback_index`].
    fallback: Arc<AtomicU64>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the snapshot {} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: &'static str },
    /// The state cannot be read or written.
    #[error("the snapshot {} cannot be used", path.display())]
    State {
        path: PathBuf,
        #[source]
        source: snapshot::Error,
    },
    #[error("cannot start the thread that applies log entries")]
    Applier(#[source] io::Error),
    /// Entries between the newest readable snapshot and the log are missing.
    #[error("the log begins at entry {first}, and there is no snapshot in {} that reaches as far", dir.display())]
    LogStartsLater { first: u64, dir: PathBuf },
}

impl SnapshotError {
    /// Whether the content of the file is damaged, as opposed to an I/O error or an unsupported version.
    pub(super) const fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. } => true,
            Self::State { source, .. } => match source {
                snapshot::Error::NotASnapshot | snapshot::Error::Damaged { .. } | snapshot::Error::Document { .. } => {
                    true
                }
                snapshot::Error::Io(_) | snapshot::Error::NewerRules { .. } => false,
            },
            Self::Io { .. } | Self::Applier(_) | Self::LogStartsLater { .. } => false,
        }
    }
}

type Meta = SnapshotMetaOf<TypeConfig>;

impl Snapshots {
    /// Opens or creates the directory, and removes files that a crash left incomplete.
    pub(super) fn open(dir: PathBuf) -> Result<Self, SnapshotError> {
        let snapshots = Self { dir, failed_at: Arc::default(), fallback: Arc::default() };
        fs::create_dir_all(&snapshots.dir).map_err(|source| snapshots.error("create", &snapshots.dir, source))?;
        for path in snapshots.files_with_suffix(".part")? {
            fs::remove_file(&path).map_err(|source| snapshots.error("remove", &path, source))?;
        }
        Ok(snapshots)
    }

    fn error(&self, action: &'static str, path: &Path, source: io::Error) -> SnapshotError {
        SnapshotError::Io { action, path: path.to_owned(), source }
    }

    /// Paths in ascending order, which is the order of their log indexes.
    fn files_with_suffix(&self, suffix: &str) -> Result<Vec<PathBuf>, SnapshotError> {
        let list = fs::read_dir(&self.dir).map_err(|source| self.error("list", &self.dir, source))?;
        let mut files = Vec::new();
        for entry in list {
            let path = entry.map_err(|source| self.error("list", &self.dir, source))?.path();
            if path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.ends_with(suffix)) {
                files.push(path);
            }
        }
        files.sort();
        Ok(files)
    }

    /// Writes a snapshot and returns its path. Blocks.
    ///
    /// Only the first of several consecutive failures is logged.
    pub(super) fn write(&self, meta: &Meta, state: &State) -> Result<PathBuf, SnapshotError> {
        let path = self.path_of(meta);
        let part = path.with_extension("part");
        let began = Instant::now();
        let rename = |()| fs::rename(&part, &path).map_err(|source| self.error("rename", &part, source));
        let written = self.write_file(&part, meta, state).and_then(rename).and_then(|()| self.sync_and_clean_up());
        if let Err(error) = written {
            // On a full disk, the log may need the space of the incomplete file.
            drop(fs::remove_file(&part));
            metrics::snapshot_failed();
            if self.failed_at.lock().replace(Instant::now()).is_none() {
                error!(error = ErrorChain(&error).to_string(), "cannot write a snapshot: retrying");
            }
            return Err(error);
        }
        if self.failed_at.lock().take().is_some() {
            info!(raft.index = meta.last_log_id.map_or(0, |id| id.index), "writing snapshots succeeds again");
        }
        metrics::snapshot_written(began.elapsed());
        Ok(path)
    }

    /// Whether the last attempt to write has failed too recently for another one.
    pub(super) fn is_paused(&self) -> bool {
        self.failed_at.lock().is_some_and(|at| at.elapsed() < RETRY_INTERVAL)
    }

    fn path_of(&self, meta: &Meta) -> PathBuf {
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
        self.dir.join(format!("{index:020}-{term:010}.snap"))
    }

    fn write_file(&self, part: &Path, meta: &Meta, state: &State) -> Result<(), SnapshotError> {
        let io_error = |source| self.error("write", part, source);
        let header = document::encode(meta).map_err(|error| io_error(io::Error::other(error)))?;
        let len = u32::try_from(header.len()).map_err(|error| io_error(io::Error::other(error)))?;
        let mut file = BufWriter::with_capacity(1 << 18, File::create(part).map_err(io_error)?);
        file.write_all(&len.to_le_bytes()).map_err(io_error)?;
        file.write_all(&crc32fast::hash(&header).to_le_bytes()).map_err(io_error)?;
        file.write_all(&header).map_err(io_error)?;
        let mut throttled = ThrottledWriter::new(file);
        snapshot::write(state, &mut throttled)
            .map_err(|source| SnapshotError::State { path: part.to_owned(), source })?;
        let file = throttled.into_inner().into_inner().map_err(|error| io_error(error.into_error()))?;
        file.sync_all().map_err(io_error)
    }

    /// Moves a completely received file to its final name. Blocks.
    pub(super) fn adopt(&self, part: &Path, meta: &Meta) -> Result<PathBuf, SnapshotError> {
        let path = self.path_of(meta);
        File::open(part).and_then(|file| file.sync_all()).map_err(|source| self.error("sync", part, source))?;
        fs::rename(part, &path).map_err(|source| self.error("rename", part, source))?;
        self.sync_and_clean_up()?;
        Ok(path)
    }

    /// Syncs the directory and removes old snapshots.
    fn sync_and_clean_up(&self) -> Result<(), SnapshotError> {
        File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(|source| self.error("sync", &self.dir, source))?;
        let files = self.files_with_suffix(".snap")?;
        for old in files.iter().rev().skip(KEPT) {
            fs::remove_file(old).map_err(|source| self.error("remove", old, source))?;
        }
        self.update_fallback(&files);
        Ok(())
    }

    /// Metadata and path of the newest snapshot. Blocks.
    pub(super) fn newest(&self) -> Result<Option<(Meta, PathBuf)>, SnapshotError> {
        match self.files_with_suffix(".snap")?.pop() {
            Some(path) => Ok(Some((Self::read_meta(&path)?.0, path))),
            None => Ok(None),
        }
    }

    /// Size in bytes and age of the newest snapshot; `None` if there is none that can be read.
    pub(super) fn newest_size_and_age(&self) -> Option<(u64, Duration)> {
        let file = self.files_with_suffix(".snap").ok()?.pop()?.metadata().ok()?;
        // A time in the future is of a wrong clock, and must not postpone the next snapshot.
        Some((file.len(), file.modified().ok()?.elapsed().unwrap_or(Duration::MAX)))
    }

    /// Log index of the second newest snapshot; 0 if there is none.
    ///
    /// The log is kept from there on, so that a damaged newest snapshot can be replaced.
    pub(super) fn fallback_index(&self) -> u64 {
        self.fallback.load(Ordering::Relaxed)
    }

    fn update_fallback(&self, files: &[PathBuf]) {
        let name = files.iter().rev().nth(1).and_then(|path| path.file_name()).and_then(|name| name.to_str());
        let index = name.and_then(|name| name.split_once('-')).and_then(|(index, _)| index.parse().ok());
        self.fallback.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    /// Loads the newest readable snapshot that the log continues; `None` if the log is complete without one. Blocks.
    ///
    /// The log was purged up to `purged`. Newer, damaged snapshots are renamed, so that they are not read again.
    pub(super) fn load(&self, purged: Option<u64>) -> Result<Option<(Meta, State)>, SnapshotError> {
        let mut damaged = Vec::new();
        for path in self.files_with_suffix(".snap")?.into_iter().rev() {
            match Self::read(&path) {
                Ok((meta, state)) => {
                    if purged.is_some_and(|purged| meta.last_log_id.is_none_or(|id| id.index < purged)) {
                        break;
                    }
                    self.set_aside(damaged)?;
                    return Ok(Some((meta, state)));
                }
                Err(error) if error.is_damage() => damaged.push((path, error)),
                Err(error) => return Err(error),
            }
        }
        match (purged, damaged.is_empty()) {
            (None, _) => self.set_aside(damaged).map(|()| None),
            (Some(_), false) => Err(damaged.swap_remove(0).1),
            (Some(purged), true) => Err(SnapshotError::LogStartsLater { first: purged + 1, dir: self.dir.clone() }),
        }
    }

    fn set_aside(&self, damaged: Vec<(PathBuf, SnapshotError)>) -> Result<(), SnapshotError> {
        for (path, error) in damaged {
            let aside = path.with_extension("damaged");
            fs::rename(&path, &aside).map_err(|source| self.error("set aside", &path, source))?;
            warn!(path = %aside.display(), error = ErrorChain(&error).to_string(), "set a damaged snapshot aside: recovering from an older one and the log");
        }
        Ok(())
    }

    /// Blocks.
    pub(super) fn read(path: &Path) -> Result<(Meta, State), SnapshotError> {
        let (meta, mut file) = Self::read_meta(path)?;
        let state =
            snapshot::read(&mut file).map_err(|source| SnapshotError::State { path: path.to_owned(), source })?;
        Ok((meta, state))
    }

    fn read_meta(path: &Path) -> Result<(Meta, BufReader<File>), SnapshotError> {
        let damaged = |reason| SnapshotError::Damaged { path: path.to_owned(), reason };
        let open = |source| SnapshotError::Io { action: "open", path: path.to_owned(), source };
        let mut file = BufReader::with_capacity(1 << 18, File::open(path).map_err(open)?);
        let mut head = [0_u8; 8];
        file.read_exact(&mut head).map_err(|_| damaged("it is too short"))?;
        let [a, b, c, d, e, f, g, h] = head;
        let len = u32::from_le_bytes([a, b, c, d]) as usize;
        if len > MAX_HEADER {
            return Err(damaged("its header has an impossible length"));
        }
        let mut header = vec![0; len];
        file.read_exact(&mut header).map_err(|_| damaged("its header is truncated"))?;
        if crc32fast::hash(&header) != u32::from_le_bytes([e, f, g, h]) {
            return Err(damaged("its header's checksum does not match"));
        }
        let meta = document::decode(&header).map_err(|_| damaged("its header cannot be read"))?;
        Ok((meta, file))
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;

    fn meta(index: u64) -> Meta {
        Meta { last_log_id: Some(log_id::<TypeConfig>(1, 1, index)), ..Meta::default() }
    }

    /// Writes snapshots up to entries 10 and 20.
    fn two_snapshots(dir: &Path) -> (Snapshots, [PathBuf; 2]) {
        let snapshots = Snapshots::open(dir.join("snapshots")).unwrap();
        let paths = [10, 20].map(|index| snapshots.write(&meta(index), &State::default()).unwrap());
        (snapshots, paths)
    }

    fn damage(path: &Path) {
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    fn loaded(snapshots: &Snapshots, purged: Option<u64>) -> Result<Option<u64>, String> {
        let loaded = snapshots.load(purged).map_err(|error| error.to_string())?;
        Ok(loaded.map(|(meta, _)| meta.last_log_id.unwrap().index))
    }

    #[test]
    fn a_damaged_snapshot_is_set_aside_if_the_log_continues_the_previous_one() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshots, [_, newest]) = two_snapshots(dir.path());
        assert_eq!(loaded(&snapshots, Some(10)), Ok(Some(20)));
        damage(&newest);
        let refused = loaded(&snapshots, Some(11)).unwrap_err();
        assert!(refused.contains(newest.to_str().unwrap()), "{refused}");
        assert!(newest.exists(), "the damaged file stays if there is no replacement");
        assert_eq!(loaded(&snapshots, Some(10)), Ok(Some(10)));
        assert!(!newest.exists() && newest.with_extension("damaged").exists());
        assert_eq!(snapshots.newest().unwrap().unwrap().0, meta(10));
    }

    #[test]
    fn the_second_newest_snapshot_is_the_fallback() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshots, [_, newest]) = two_snapshots(dir.path());
        assert_eq!(snapshots.fallback_index(), 10);
        damage(&newest);
        let reopened = Snapshots::open(dir.path().join("snapshots")).unwrap();
        assert_eq!((loaded(&reopened, Some(5)), reopened.fallback_index()), (Ok(Some(10)), 0), "only one is left");
    }

    #[test]
    fn only_a_purged_log_needs_a_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshots, paths) = two_snapshots(dir.path());
        paths.iter().for_each(|path| damage(path));
        assert_eq!(loaded(&snapshots, None), Ok(None));
        let refused = loaded(&snapshots, Some(5)).unwrap_err();
        assert!(refused.contains("the log begins at entry 6"), "{refused}");
    }

    #[test]
    fn a_failed_snapshot_leaves_no_file_and_is_retried_later() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshots, [_, newest]) = two_snapshots(dir.path());
        // A directory with the name of the snapshot makes the rename fail.
        let blocked = snapshots.dir.join("00000000000000000030-0000000001.snap");
        fs::create_dir_all(blocked.join("full")).unwrap();
        assert!(!snapshots.is_paused());
        snapshots.write(&meta(30), &State::default()).unwrap_err();
        assert!(snapshots.is_paused());
        assert!(!blocked.with_extension("part").exists() && newest.exists());
        fs::remove_dir_all(&blocked).unwrap();
        snapshots.write(&meta(30), &State::default()).unwrap();
        assert!(!snapshots.is_paused());
    }
}
