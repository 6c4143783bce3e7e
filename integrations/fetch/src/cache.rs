//! The artifacts that a node keeps, so that a later start of a task needs no download.
//!
//! An entry is a directory with the output of a download and a [`Manifest`]. Nothing is synced: an entry is checked against
//! its manifest when this process first uses it, and one that a power cut has damaged is removed.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use orch_host::disk::DiskRoom;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tracing::warn;

use crate::dir::Dir;
use crate::protocol::{FetchOutput, OUT};
use crate::request::{Request, Tenant};
use crate::source::{Checksum, Source};
use crate::tree::{self, TreeDigest};

const MANIFEST: &str = "manifest";
/// Begins the name of an entry that is being written.
const UNFINISHED: &str = ".new";

/// Each new entry reads the manifests of all others.
const MAX_ENTRIES: usize = 4096;
/// The cache takes at most one part in so many of its disk.
const DISK_SHARE: u64 = 5;

/// Which entry a request may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CacheKey {
    /// Of the entry's directory.
    name: String,
    namespace: String,
    /// The version of the job, unless a checksum says what the content is. A job's next version replaces the entry.
    version: Option<u64>,
}

impl CacheKey {
    /// `None` if the request's artifact is not to be kept.
    pub(crate) fn of(request: &Request, source: &Source) -> Option<Self> {
        let Tenant { namespace, job } = request.tenant.as_ref()?;
        let (identity, version) = match &source.checksum {
            // Another namespace could learn a digest without ever having had the content.
            Some(Checksum::Digest(digest)) => {
                let unpacking = (&source.archive, &source.subdirectory, &source.filename, request.mode);
                (serde_json::to_vec(&(namespace, digest, unpacking)), None)
            }
            Some(Checksum::Listed { .. }) | None => {
                let job = job.as_ref()?;
                let named = (&request.source, &request.options, &request.headers, request.mode, request.insecure);
                (serde_json::to_vec(&(namespace, &job.id, job.create_index, named)), Some(job.version))
            }
        };
        Some(Self { name: hex::encode(Sha256::digest(identity.ok()?)), namespace: namespace.clone(), version })
    }

    /// Whether the entry is as good as a new download.
    pub(crate) const fn is_exact(&self) -> bool {
        self.version.is_none()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) output: FetchOutput,
    pub(crate) digest: TreeDigest,
    namespace: String,
    version: Option<u64>,
}

/// An entry that may have to make room.
#[derive(Debug)]
struct ListedEntry {
    name: String,
    namespace: String,
    bytes: u64,
    used: SystemTime,
}

/// All methods block.
#[derive(Debug)]
pub(crate) struct ArtifactCache {
    dir: PathBuf,
    max_bytes: u64,
    /// The manifests of the entries that this process has written or checked, by name.
    verified: Mutex<BTreeMap<String, Manifest>>,
    /// Entries are read under the shared lock, and appear and disappear under the exclusive one.
    entries: RwLock<()>,
}

impl ArtifactCache {
    pub(crate) fn new(dir: PathBuf, max_bytes: u64) -> Self {
        Self { dir, max_bytes, verified: Mutex::default(), entries: RwLock::default() }
    }

    /// Whether [`Self::restore`] has something to try.
    pub(crate) fn has(&self, key: &CacheKey) -> bool {
        self.max_bytes > 0 && self.manifest(&key.name).is_ok_and(|manifest| manifest.version == key.version)
    }

    /// Copies an entry to the new directory `to`.
    pub(crate) fn restore(&self, key: &CacheKey, to: &Path) -> Option<Manifest> {
        let reading = self.entries.read();
        let manifest = self.manifest(&key.name).ok().filter(|manifest| manifest.version == key.version)?;
        let entry = self.dir.join(&key.name);
        if let Err(error) = self.verify(&key.name, &manifest) {
            warn!(%error, path = %entry.display(), "a kept artifact is damaged, and is removed");
            drop(reading);
            self.remove(&key.name);
            return None;
        }
        if let Err(error) = tree::copy(&entry.join(OUT), to) {
            warn!(%error, path = %entry.display(), "cannot copy a kept artifact");
            return None;
        }
        // The time of the last use decides which entries go first.
        let _stays_old = File::open(entry.join(MANIFEST)).and_then(|file| file.set_modified(SystemTime::now()));
        Some(manifest)
    }

    /// Keeps a copy of the directory `from`, if there is room. The download is good without it, so failures are only logged.
    pub(crate) fn keep(&self, key: &CacheKey, from: &Path, output: &FetchOutput) -> Option<Manifest> {
        self.store(key, from, output).unwrap_or_else(|error| {
            warn!(%error, path = %self.dir.display(), "cannot keep an artifact for later starts");
            None
        })
    }

    fn store(&self, key: &CacheKey, from: &Path, output: &FetchOutput) -> io::Result<Option<Manifest>> {
        let Some(digest) = tree::digest(&Dir::open(from)?, self.max_bytes)? else {
            // An older copy must not stand in for it.
            self.remove(&key.name);
            return Ok(None);
        };
        let manifest =
            Manifest { output: output.clone(), digest, namespace: key.namespace.clone(), version: key.version };
        if self.verified.lock().get(&key.name) == Some(&manifest) {
            return Ok(Some(manifest));
        }
        self.remove(&key.name);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        if !self.make_room(Some(&key.namespace), manifest.digest.bytes) {
            return Ok(None);
        }
        let unfinished =
            tempfile::Builder::new().prefix(&format!("{UNFINISHED}{}-", std::process::id())).tempdir_in(&self.dir)?;
        tree::copy(from, &unfinished.path().join(OUT))?;
        fs::write(unfinished.path().join(MANIFEST), serde_json::to_vec(&manifest)?)?;
        let _writing = self.entries.write();
        // It fails if another download of the same artifact was faster.
        if fs::rename(unfinished.path(), self.dir.join(&key.name)).is_ok() {
            self.verified.lock().insert(key.name.clone(), manifest.clone());
        }
        Ok(Some(manifest))
    }

    /// Removes an entry that only stands in for its source.
    pub(crate) fn forget(&self, key: &CacheKey) {
        if !key.is_exact() && self.has(key) {
            self.remove(&key.name);
        }
    }

    /// Removes entries while the disk has a shortage, and all if the cache is switched off.
    pub(crate) fn relieve_disk(&self) {
        if self.max_bytes == 0 || DiskRoom::of(&self.dir).is_some_and(|room| room.shortage(None).is_some()) {
            self.make_room(None, 0);
        }
    }

    /// Removes entries until `bytes` more of a namespace fit into the cache, and leave the disk no shortage. Returns whether
    /// they do.
    ///
    /// The namespace that has the most gives up its least recently used entry, so that no tenant displaces a smaller one.
    fn make_room(&self, namespace: Option<&str>, bytes: u64) -> bool {
        let Some(disk) = DiskRoom::of(&self.dir) else { return false };
        let max_bytes = self.max_bytes.min(disk.size / DISK_SHARE);
        let mut entries = self.list();
        let total: u64 = entries.iter().map(|entry| entry.bytes).sum();
        let fits = |freed: u64| {
            let after = DiskRoom { free: (disk.free + freed).saturating_sub(bytes), ..disk };
            total - freed + bytes <= max_bytes && after.shortage(None).is_none()
        };
        if bytes > 0 && !fits(total) {
            return false;
        }
        entries.sort_by_key(|entry| entry.used);
        let mut shares: BTreeMap<String, u64> = namespace.map(|name| (name.to_owned(), bytes)).into_iter().collect();
        for entry in &entries {
            *shares.entry(entry.namespace.clone()).or_default() += entry.bytes;
        }
        let mut freed = 0;
        while !fits(freed) || entries.len() >= MAX_ENTRIES {
            let Some((largest, share)) = shares.iter_mut().max_by_key(|(_, share)| **share) else { return false };
            let Some(oldest) = entries.iter().position(|entry| entry.namespace == *largest) else { return false };
            let entry = entries.remove(oldest);
            self.remove(&entry.name);
            *share -= entry.bytes;
            freed += entry.bytes;
        }
        true
    }

    /// Also removes what an earlier agent has left unfinished.
    fn list(&self) -> Vec<ListedEntry> {
        let own_unfinished = format!("{UNFINISHED}{}-", std::process::id());
        let mut entries = Vec::new();
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(&own_unfinished) {
                continue;
            }
            let used = fs::metadata(entry.path().join(MANIFEST)).and_then(|file| file.modified());
            match (used, self.manifest(&name)) {
                (Ok(used), Ok(manifest)) if !name.starts_with(UNFINISHED) => {
                    entries.push(ListedEntry {
                        name,
                        namespace: manifest.namespace,
                        bytes: manifest.digest.bytes,
                        used,
                    });
                }
                _ => self.remove(&name),
            }
        }
        entries
    }

    fn manifest(&self, name: &str) -> io::Result<Manifest> {
        Ok(serde_json::from_slice(&fs::read(self.dir.join(name).join(MANIFEST))?)?)
    }

    fn verify(&self, name: &str, manifest: &Manifest) -> io::Result<()> {
        if self.verified.lock().get(name) == Some(manifest) {
            return Ok(());
        }
        let digest = tree::digest(&Dir::open(&self.dir.join(name).join(OUT))?, u64::MAX)?;
        if digest.as_ref() != Some(&manifest.digest) {
            return Err(io::Error::other("its files differ from its manifest"));
        }
        self.verified.lock().insert(name.to_owned(), manifest.clone());
        Ok(())
    }

    fn remove(&self, name: &str) {
        let path = self.dir.join(name);
        if !path.exists() {
            self.verified.lock().remove(name);
            return;
        }
        let _writing = self.entries.write();
        self.verified.lock().remove(name);
        if let Err(error) = orch_host::tree::remove(&path) {
            warn!(%error, path = %path.display(), "cannot remove a kept artifact");
        }
    }
}
