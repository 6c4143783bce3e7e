//! Backup archives: the replicated state in one file, readable by every later version.
//!
//! An archive is a gzipped tar of `meta.json` (the [`Manifest`]), `state.bin` (the state, encoded as in a Raft
//! snapshot) and `SHA256SUMS` of both. Unknown files are verified and skipped.
//!
//! `rotation` saves archives on a schedule, to a `store`. `preview` restores one on a copy of the present state.
//!
//! A backup is restored through the log in parts of 1 MiB, and takes effect with the last part.

mod bucket;
mod consequences;
mod directory;
mod preview;
mod rotation;
mod store;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use orch_model::ids::ClusterId;
use orch_model::{StateIndex, Timestamp};
use orch_state::{Rejection, State, snapshot};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use self::consequences::Consequence;
pub use self::preview::{JobEffect, JobRevision, RestorePreview, preview};
pub(crate) use self::rotation::Rotation;
pub(crate) use self::store::open as open_store;

/// The newest archive format that this build reads. Additional files in the archive do not change the format.
const FORMAT: u32 = 1;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// Size limit of every file in the archive except the state.
const MAX_SMALL_FILE: u64 = 1 << 20;

/// Description of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// Version of orch that wrote the backup.
    pub version: String,
    /// Rules version that a reader of the state must support.
    pub rules: u16,
    /// Index of the newest log entry in the state.
    pub index: StateIndex,
    pub cluster_id: Option<ClusterId>,
    /// Time of that entry.
    pub time: Timestamp,
    /// Id of the key-encryption key that must be kept apart from the backup, or its secrets are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_key: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("the backup cannot be read or written: {0}")]
    Io(#[from] io::Error),
    /// The file is truncated, modified, or no backup at all.
    #[error("this is not a complete backup of orch: {0}")]
    Damaged(String),
    #[error("the backup has format {found}, but this build supports formats up to {FORMAT}: run a newer orch")]
    NewerFormat { found: u32 },
    #[error(transparent)]
    State(#[from] snapshot::Error),
    /// The cluster would not restore it.
    #[error(transparent)]
    Refused(Rejection),
}

/// A new backup in an unnamed temporary file, positioned at its beginning.
#[derive(Debug)]
pub struct Archive {
    pub file: File,
    /// In bytes.
    pub size: u64,
    pub sha256: [u8; 32],
}

/// Writes a backup of `state` to an unnamed file in `dir`, which disappears when it is closed. Blocks.
pub fn write(state: &State, version: &str, dir: &Path) -> Result<Archive, BackupError> {
    let mut body = HashingWriter::new(BufWriter::new(tempfile::tempfile_in(dir)?));
    snapshot::write(state, &mut body)?;
    let (body, size, state_sum) = body.finish();
    let mut body = body.into_inner().map_err(io::IntoInnerError::into_error)?;
    body.seek(SeekFrom::Start(0))?;
    let manifest = Manifest {
        format: FORMAT,
        version: version.to_owned(),
        rules: state.rules(),
        index: state.last_index(),
        cluster_id: state.meta().cluster_id,
        time: state.now(),
        needs_key: state.unrecoverable_key().map(str::to_owned),
    };
    let meta = serde_json::to_vec_pretty(&manifest).map_err(io::Error::other)?;
    let sums = format!("{}  {META}\n{}  {STATE}\n", hex::encode(Sha256::digest(&meta)), hex::encode(state_sum));
    let out = HashingWriter::new(BufWriter::new(tempfile::tempfile_in(dir)?));
    // The state is already compressed.
    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    let seconds = u64::try_from(state.now().0 / 1_000_000_000).unwrap_or_default();
    add(&mut tar, META, meta.len() as u64, seconds, &meta[..])?;
    add(&mut tar, STATE, size, seconds, BufReader::new(body))?;
    add(&mut tar, SUMS, sums.len() as u64, seconds, sums.as_bytes())?;
    let (file, size, sha256) = tar.into_inner()?.finish()?.finish();
    let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.seek(SeekFrom::Start(0))?;
    Ok(Archive { file, size, sha256 })
}

fn add(tar: &mut tar::Builder<impl Write>, name: &str, size: u64, time: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o600);
    header.set_mtime(time);
    tar.append_data(&mut header, name, content)
}

/// Reads and verifies a backup. Returns the state in an unnamed file in `dir`. Blocks.
pub fn read(archive: impl Read, dir: &Path) -> Result<(Manifest, File), BackupError> {
    let damaged = |error: io::Error| {
        // The library repeats damaged bytes in errors of this kind.
        let is_archive = error.kind() != io::ErrorKind::Other;
        BackupError::Damaged(if is_archive { error.to_string() } else { "its archive is damaged".to_owned() })
    };
    let mut tar = tar::Archive::new(GzDecoder::new(archive));
    let mut manifest = None;
    let mut state = None;
    let mut sums = None;
    let mut found = BTreeMap::new();
    for entry in tar.entries().map_err(damaged)? {
        let mut entry = entry.map_err(damaged)?;
        let name = entry.path().map_err(damaged)?.to_string_lossy().into_owned();
        if name == STATE {
            let mut body = HashingWriter::new(BufWriter::new(tempfile::tempfile_in(dir)?));
            copy(&mut entry, &mut body)?;
            let (body, _, sum) = body.finish();
            found.insert(name, hex::encode(sum));
            state = Some(body.into_inner().map_err(io::IntoInnerError::into_error)?);
            continue;
        }
        let mut content = Vec::new();
        entry.take(MAX_SMALL_FILE + 1).read_to_end(&mut content).map_err(damaged)?;
        if content.len() as u64 > MAX_SMALL_FILE {
            return Err(BackupError::Damaged(format!("{name} is too large")));
        }
        match name.as_str() {
            META => manifest = Some(parse_manifest(&content)?),
            SUMS => sums = Some(String::from_utf8_lossy(&content).into_owned()),
            _ => {}
        }
        found.insert(name, hex::encode(Sha256::digest(&content)));
    }
    let missing = |name: &str| BackupError::Damaged(format!("{name} is missing"));
    for line in sums.ok_or_else(|| missing(SUMS))?.lines() {
        let (sum, name) =
            line.split_once("  ").ok_or_else(|| BackupError::Damaged(format!("{SUMS} has the line {line:?}")))?;
        match found.remove(name) {
            Some(found) if found == sum => {}
            Some(_) => return Err(BackupError::Damaged(format!("the checksum of {name} does not match"))),
            None => return Err(missing(name)),
        }
    }
    if let Some(unlisted) = [META, STATE].into_iter().find(|name| found.contains_key(*name)) {
        return Err(BackupError::Damaged(format!("{SUMS} does not name {unlisted}")));
    }
    let mut state = state.ok_or_else(|| missing(STATE))?;
    state.seek(SeekFrom::Start(0))?;
    Ok((manifest.ok_or_else(|| missing(META))?, state))
}

/// Reads a backup, and builds the state from it. Blocks.
pub fn load(archive: &[u8], dir: &Path) -> Result<(Manifest, State), BackupError> {
    let (manifest, state) = read(archive, dir)?;
    Ok((manifest, snapshot::read(&mut BufReader::new(state))?))
}

/// Number and total bytes of the records of each kind in `state`. Blocks.
pub fn contents(state: File) -> Result<BTreeMap<String, (u64, u64)>, BackupError> {
    Ok(snapshot::contents(&mut BufReader::new(state))?)
}

/// Parses `meta.json`. The format is checked first, because a newer one may have other fields.
fn parse_manifest(content: &[u8]) -> Result<Manifest, BackupError> {
    #[derive(Deserialize)]
    struct Header {
        format: u32,
    }
    let damaged = |error: serde_json::Error| BackupError::Damaged(format!("{META} cannot be read: {error}"));
    let Header { format } = serde_json::from_slice(content).map_err(damaged)?;
    if format > FORMAT {
        return Err(BackupError::NewerFormat { found: format });
    }
    serde_json::from_slice(content).map_err(damaged)
}

/// Copies everything from `from`. Errors of the reader are reported as damage, errors of the writer as I/O errors.
fn copy(from: &mut impl Read, to: &mut impl Write) -> Result<(), BackupError> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        match from.read(&mut buffer).map_err(|error| BackupError::Damaged(error.to_string()))? {
            0 => return Ok(()),
            read => to.write_all(&buffer[..read])?,
        }
    }
}

/// A writer that counts and hashes the bytes it passes on.
struct HashingWriter<W> {
    inner: W,
    size: u64,
    hash: Sha256,
}

impl<W: Write> HashingWriter<W> {
    fn new(inner: W) -> Self {
        Self { inner, size: 0, hash: Sha256::new() }
    }

    fn finish(self) -> (W, u64, [u8; 32]) {
        (self.inner, self.size, self.hash.finalize().into())
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use orch_state::commands::{FormCluster, RegisterNode};
    use orch_state::{Command, Entry, RULES, apply};
    use uuid::Uuid;

    use super::*;

    fn state() -> State {
        let mut state = State::default();
        let description = std::sync::Arc::new(orch_model::testing::node(1).description());
        let node_id = orch_model::testing::node(1).build().id;
        let commands = [
            Command::FormCluster(FormCluster { cluster_id: ClusterId::from_uuid(Uuid::from_u128(7)), version: RULES }),
            Command::RegisterNode(RegisterNode { node_id, description, server: orch_model::RaftId(1), seed: 1 }),
        ];
        for (index, command) in (1..).zip(commands) {
            apply(&mut state, index, &Entry::new(RULES, Timestamp(1_766_000_000_000_000_000), command));
        }
        state
    }

    fn bytes(state: &State) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = write(state, "0.1.0", dir.path()).unwrap();
        let mut bytes = Vec::new();
        archive.file.read_to_end(&mut bytes).unwrap();
        assert_eq!((archive.size, archive.sha256), (bytes.len() as u64, Sha256::digest(&bytes).into()));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "a temporary file was left behind");
        bytes
    }

    fn opened(bytes: &[u8]) -> Result<(Manifest, State), BackupError> {
        load(bytes, &std::env::temp_dir())
    }

    /// CVE-2026-54250: names in a snapshot led out of the directory in which it was unpacked.
    #[test]
    fn names_that_lead_out_of_a_backup_write_nothing() {
        let outside = tempfile::tempdir().unwrap();
        let dir = outside.path().join("inside");
        std::fs::create_dir(&dir).unwrap();
        let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        let mut header = tar::Header::new_gnu();
        // The library refuses to write such a name by itself.
        header.as_mut_bytes()[..12].copy_from_slice(b"../state.bin");
        header.set_size(3);
        header.set_cksum();
        tar.append(&header, &b"bad"[..]).unwrap();
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        tar.append_link(&mut link, STATE, outside.path()).unwrap();
        let archive = tar.into_inner().unwrap().finish().unwrap();
        assert!(matches!(read(&archive[..], &dir), Err(BackupError::Damaged(_))));
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 1);
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
    }

    /// A release has written the file, so `UPDATE_GOLDEN=1` leaves it alone.
    #[test]
    fn backups_of_format_1_stay_readable() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/backup-1.snap");
        let (manifest, state) = opened(&std::fs::read(&path).unwrap()).unwrap();
        assert_eq!((manifest.format, manifest.version.as_str(), manifest.index), (1, "0.1.0", StateIndex(2)));
        assert_eq!(manifest.cluster_id, Some(ClusterId::from_uuid(Uuid::from_u128(7))));
        assert_eq!((state.last_index(), state.node_count()), (StateIndex(2), 1));
    }

    #[test]
    fn a_truncated_or_modified_backup_is_refused() {
        let whole = bytes(&state());
        assert!(opened(&whole).is_ok());
        for cut in [0, 10, whole.len() / 2, whole.len() - 40] {
            assert!(matches!(opened(&whole[..cut]), Err(BackupError::Damaged(_))), "cut to {cut} bytes");
        }
        for at in (10..whole.len() - 8).step_by(101) {
            let mut altered = whole.clone();
            altered[at] ^= 0x10;
            if let Ok((_, state)) = opened(&altered) {
                assert_eq!(state.last_index(), StateIndex(2), "byte {at} was modified unnoticed, but matters");
            }
        }
        assert!(matches!(opened(b"PK\x03\x04 something else"), Err(BackupError::Damaged(_))));
    }

    #[test]
    fn a_newer_format_is_refused_and_unknown_files_are_verified_and_skipped() {
        let archive = |files: &[(&str, &str)]| {
            let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            for (name, content) in files {
                add(&mut tar, name, content.len() as u64, 0, content.as_bytes()).unwrap();
            }
            tar.into_inner().unwrap().finish().unwrap()
        };
        let newer = archive(&[(META, r#"{"format": 2, "keys": []}"#)]);
        assert!(matches!(opened(&newer), Err(BackupError::NewerFormat { found: 2 })));
        let sum = |text: &str| hex::encode(Sha256::digest(text.as_bytes()));
        let meta = r#"{"format": 1, "version": "9", "rules": 1, "index": 3, "cluster_id": null, "time": 0, "new": 1}"#;
        let sums = format!("{}  {META}\n{}  {STATE}\n{}  keys\n", sum(meta), sum("state"), sum("k"));
        let files = [("keys", "k"), (META, meta), (STATE, "state"), (SUMS, sums.as_str())];
        assert_eq!(read(&archive(&files)[..], &std::env::temp_dir()).unwrap().0.index, StateIndex(3));
        let error = read(&archive(&files[1..])[..], &std::env::temp_dir()).unwrap_err().to_string();
        assert!(error.contains("keys is missing"), "{error}");
    }
}
