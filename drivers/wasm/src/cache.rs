//! Cache of compiled modules, shared by all tasks. The agent looks modules up and evicts them; a child process compiles
//! missing ones.
//!
//! An entry consists of `<key>.cwasm` with the machine code, and `<key>.json` with its size and hash, which is written
//! last. The key contains the engine's hash and the module's hash. An agent verifies the hash of an entry on first use
//! and whenever the file has changed since. Damaged entries are removed and compiled again.

use std::collections::HashMap;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::SystemTime;

use orch_driver::{Error, Progress};
use orch_host::checksum;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::sync::{OnceCell, Semaphore};
use tracing::{debug, warn};

use crate::codegen::Codegen;
use crate::plan::{ModuleKind, refused};
use crate::subcommands::{CHILD, COMPILE, CompileRequest, CompileResult, IDENTIFY};

/// The error for machine code on a node without `allow_precompiled`.
pub(crate) const PRECOMPILED_REFUSED: &str = "the module is already compiled, which this node does not allow: use the \
                                              .wasm file, or set allow_precompiled in the node's plugin \"wasm\"";
/// The first bytes of compiled modules, which are ELF files.
const ELF_MAGIC: [u8; 4] = *b"\x7fELF";

/// Content of the `.json` file of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CacheEntry {
    pub(crate) kind: ModuleKind,
    /// Size of the `.cwasm` file.
    pub(crate) bytes: u64,
    /// Hash of the `.cwasm` file, in hexadecimal.
    pub(crate) sha256: String,
}

/// A verified entry, which a task can map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CompiledModule {
    pub(crate) key: String,
    pub(crate) path: PathBuf,
    pub(crate) kind: ModuleKind,
}

#[derive(Debug)]
pub(crate) struct ModuleCache {
    dir: PathBuf,
    /// The agent's program, whose hidden subcommands compile.
    exe: PathBuf,
    max_bytes: u64,
    allow_precompiled: bool,
    /// Hashes of the engines, by [`Codegen::index`].
    engines: [OnceCell<u64>; Codegen::VARIANTS],
    /// One compilation at a time, because each uses all CPU cores.
    compiling: Semaphore,
    /// Locks by key, so that tasks with the same module compile it once.
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    verified: Arc<VerifiedFiles>,
}

/// Verified `.cwasm` files, by key.
type VerifiedFiles = Mutex<HashMap<String, FileIdentity>>;

/// Changes whenever a file is written or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileIdentity {
    inode: (u64, u64),
    bytes: u64,
    changed: (i64, i64),
}

impl FileIdentity {
    fn of(metadata: &std::fs::Metadata) -> Self {
        Self {
            inode: (metadata.dev(), metadata.ino()),
            bytes: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

impl ModuleCache {
    pub(crate) fn new(dir: PathBuf, exe: PathBuf, max_bytes: u64, allow_precompiled: bool) -> Self {
        Self {
            dir,
            exe,
            max_bytes,
            allow_precompiled,
            engines: Default::default(),
            compiling: Semaphore::new(1),
            locks: Mutex::default(),
            verified: Arc::default(),
        }
    }

    /// Returns the cache entry of `module`. Compiles the module if there is none.
    pub(crate) async fn get_or_compile(
        &self,
        module: &File,
        codegen: Codegen,
        progress: &Progress,
    ) -> Result<CompiledModule, Error> {
        // Refused even if the cache has the module from a time when the node allowed it.
        if !self.allow_precompiled && is_compiled(from_start(module)?).await? {
            return Err(refused(PRECOMPILED_REFUSED.to_owned()));
        }
        let engine = self.engine_hash(codegen).await?;
        let mut reader = from_start(module)?;
        let hash = blocking(move || checksum::sha256(&mut reader))
            .await?
            .map_err(|error| refused(format!("cannot read the module: {error}")))?;
        let key = key_of(engine, &hash);
        let lock = self.lock_of(&key);
        let _locked = lock.lock().await;
        if let Some(found) = self.find(&key).await? {
            debug!(key, "module is already compiled");
            return Ok(found);
        }
        let _permit = self.compiling.acquire().await.map_err(|error| Error::failed("the cache was closed", error))?;
        progress.report("Compiling the module");
        let key = self.compile(from_start(module)?, codegen).await?;
        let found = self.find(&key).await?;
        self.evict(key).await?;
        found.ok_or_else(|| Error::Failed {
            message: format!("the compiled module disappeared from {}", self.dir.display()),
            source: None,
        })
    }

    /// Removes an entry.
    pub(crate) async fn discard(&self, key: &str) -> Result<(), Error> {
        let dir = self.dir.clone();
        let key = key.to_owned();
        blocking(move || remove(&dir, &key))
            .await?
            .map_err(|error| Error::failed("removing a compiled module failed", error))
    }

    fn lock_of(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(key.to_owned()).or_default())
    }

    /// Hash of the engine with the settings of `codegen`.
    ///
    /// A child process computes it, because the agent itself does not initialise an engine.
    async fn engine_hash(&self, codegen: Codegen) -> Result<u64, Error> {
        let Some(cell) = self.engines.get(codegen.index()) else {
            return Err(Error::Failed { message: format!("invalid index of {codegen:?}"), source: None });
        };
        let identify = || async {
            let output = self.run(IDENTIFY, &codegen, None).await?;
            let output = String::from_utf8_lossy(&output);
            u64::from_str_radix(output.trim(), 16)
                .map_err(|error| Error::failed("cannot parse the hash of the Wasm engine", error))
        };
        cell.get_or_try_init(identify).await.copied()
    }

    async fn find(&self, key: &str) -> Result<Option<CompiledModule>, Error> {
        let dir = self.dir.clone();
        let key = key.to_owned();
        let verified = Arc::clone(&self.verified);
        blocking(move || find(&dir, key, &verified)).await
    }

    async fn compile(&self, module: File, codegen: Codegen) -> Result<String, Error> {
        let request = CompileRequest { cache: self.dir.clone(), codegen, allow_precompiled: self.allow_precompiled };
        let output = self.run(COMPILE, &request, Some(module)).await?;
        let result: CompileResult = serde_json::from_slice(&output)
            .map_err(|error| Error::failed("cannot parse the output of the Wasm compiler", error))?;
        result.map_err(refused)
    }

    /// Runs a hidden subcommand of the agent's program and returns its output. The process is killed if the future is
    /// dropped.
    async fn run(&self, subcommand: &str, argument: &impl Serialize, stdin: Option<File>) -> Result<Vec<u8>, Error> {
        let argument = serde_json::to_string(argument)
            .map_err(|error| Error::failed("cannot encode the request to the Wasm compiler", error))?;
        let mut command = Command::new(&self.exe);
        command.args([CHILD, subcommand, &argument]).env_clear().kill_on_drop(true);
        command.stdin(stdin.map_or_else(Stdio::null, Stdio::from)).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = command.output().await;
        let output = output.map_err(|error| Error::failed(format!("cannot run {}", self.exe.display()), error))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let message = format!("the Wasm compiler failed with {}: {}", output.status, stderr.trim());
        Err(Error::StartFailed { message, recoverable: true })
    }

    async fn evict(&self, newest: String) -> Result<(), Error> {
        let dir = self.dir.clone();
        let max_bytes = self.max_bytes;
        blocking(move || {
            if let Err(error) = evict(&dir, max_bytes, &newest) {
                warn!(%error, cache = %dir.display(), "cannot evict compiled modules from the cache");
            }
        })
        .await
    }
}

/// Duplicates `file` and rewinds it. Duplicates share their position, which an earlier reader may have moved to the
/// end.
fn from_start(file: &File) -> Result<File, Error> {
    let rewound = file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
    rewound.map_err(|error| Error::failed("cannot read the module", error))
}

/// Whether a file begins like a compiled module.
async fn is_compiled(mut module: File) -> Result<bool, Error> {
    let mut start = [0; ELF_MAGIC.len()];
    blocking(move || module.read_exact(&mut start).is_ok_and(|()| start == ELF_MAGIC)).await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::failed("accessing the cache of compiled modules failed", error))
}

/// Key of a module with the hash `content_hash`, compiled by the engine with the hash `engine`.
pub(crate) fn key_of(engine: u64, content_hash: &str) -> String {
    format!("{engine:016x}-{content_hash}")
}

/// The file with the machine code.
pub(crate) fn code_file(dir: &Path, key: &str) -> PathBuf {
    dir.join(format!("{key}.cwasm"))
}

/// The file with the [`CacheEntry`].
pub(crate) fn entry_file(dir: &Path, key: &str) -> PathBuf {
    dir.join(format!("{key}.json"))
}

/// The file that is locked by the process that compiles the module.
pub(crate) fn lock_file(dir: &Path, key: &str) -> PathBuf {
    dir.join(format!("{key}.lock"))
}

/// Whether both files of an entry exist. They may still be damaged.
pub(crate) fn exists(dir: &Path, key: &str) -> bool {
    entry_file(dir, key).exists() && code_file(dir, key).exists()
}

/// Finds and verifies an entry. Removes it if it is damaged.
fn find(dir: &Path, key: String, verified: &VerifiedFiles) -> Option<CompiledModule> {
    match verify(dir, &key, verified) {
        Ok(kind) => Some(CompiledModule { path: code_file(dir, &key), key, kind }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            warn!(%error, key, "compiled module is damaged, compiling it again");
            if let Err(error) = remove(dir, &key) {
                warn!(%error, key, "cannot remove a damaged compiled module");
            }
            None
        }
    }
}

fn verify(dir: &Path, key: &str, verified: &VerifiedFiles) -> io::Result<ModuleKind> {
    let entry_file = File::options().write(true).read(true).open(entry_file(dir, key))?;
    let entry: CacheEntry = serde_json::from_reader(&entry_file)?;
    let mut file = File::open(code_file(dir, key))?;
    let metadata = file.metadata()?;
    let identity = FileIdentity::of(&metadata);
    if metadata.uid() != nix::unistd::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("other users can write to the file"));
    }
    let is_verified = verified.lock().get(key) == Some(&identity);
    if !is_verified {
        if metadata.len() != entry.bytes || checksum::sha256(&mut file)? != entry.sha256 {
            return Err(io::Error::other("size or hash of the file differ from those of its entry"));
        }
        verified.lock().insert(key.to_owned(), identity);
    }
    // The time of the last use decides which entries are evicted.
    entry_file.set_modified(SystemTime::now())?;
    Ok(entry.kind)
}

fn remove(dir: &Path, key: &str) -> io::Result<()> {
    for file in [entry_file(dir, key), code_file(dir, key)] {
        match std::fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Removes the least recently used entries until the rest fits into `max_bytes`, and the files of crashed compilers.
/// Always keeps `newest`.
///
/// Running tasks are not affected: a mapped file stays until it is unmapped.
fn evict(dir: &Path, max_bytes: u64, newest: &str) -> io::Result<()> {
    let mut entries = Vec::new();
    let mut total = 0u64;
    for file in std::fs::read_dir(dir)? {
        let path = file?.path();
        let (Some(key), Some(extension)) = (path.file_stem().and_then(|key| key.to_str()), path.extension()) else {
            continue;
        };
        if extension == "lock" {
            remove_abandoned(&path)?;
        }
        if extension != "json" {
            continue;
        }
        let (Ok(entry), Ok(code)) = (path.metadata(), code_file(dir, key).metadata()) else { continue };
        total = total.saturating_add(code.len());
        entries.push((entry.modified()?, code.len(), key.to_owned()));
    }
    entries.sort();
    for (_, bytes, key) in entries {
        if total <= max_bytes {
            break;
        }
        if key != newest {
            remove(dir, &key)?;
            total = total.saturating_sub(bytes);
        }
    }
    Ok(())
}

/// Removes a lock file that no process holds. Processes that wait for the lock notice the removal and create a new
/// file.
fn remove_abandoned(lock: &Path) -> io::Result<()> {
    let file = match File::open(lock) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    match file.try_lock() {
        Ok(()) => {
            // The unfinished output of a compiler that crashed. Up to 0.2.0, its extension is `tmp`.
            for extension in [orch_host::files::TEMPORARY_EXTENSION, "tmp"] {
                let _absent = std::fs::remove_file(lock.with_extension(extension));
            }
            std::fs::remove_file(lock)
        }
        Err(TryLockError::WouldBlock) => Ok(()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn put(dir: &Path, key: &str, content: &str, used: u64) {
        std::fs::write(code_file(dir, key), content).unwrap();
        let sha256 = checksum::sha256(&mut content.as_bytes()).unwrap();
        let entry = CacheEntry { kind: ModuleKind::Module, bytes: content.len() as u64, sha256 };
        std::fs::write(entry_file(dir, key), serde_json::to_vec(&entry).unwrap()).unwrap();
        let file = File::options().write(true).open(entry_file(dir, key)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(used)).unwrap();
    }

    #[tokio::test]
    async fn compiled_modules_are_refused_before_the_cache_is_read() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("app.cwasm");
        std::fs::write(&path, b"\x7fELF and machine code").unwrap();
        let cache = ModuleCache::new(root.path().to_owned(), "/no/program".into(), 1 << 20, false);
        let module = File::open(&path).unwrap();
        let refused = cache
            .get_or_compile(&module, Codegen { epochs: false, fuel: false }, &Progress::default())
            .await
            .unwrap_err();
        assert!(refused.to_string().contains("allow_precompiled"), "{refused}");
    }

    #[test]
    fn a_damaged_entry_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        let find = |verified: &VerifiedFiles| find(dir, "k".to_owned(), verified);
        let verified = VerifiedFiles::default();
        assert_eq!(find(&verified), None);
        put(dir, "k", "code", 1);
        assert!(find(&verified).is_some() && find(&verified).is_some());
        std::fs::write(code_file(dir, "k"), "evil").unwrap();
        assert_eq!(find(&verified), None, "changed after it was verified");
        assert!(!exists(dir, "k"));
        put(dir, "k", "code", 1);
        std::fs::write(code_file(dir, "k"), "cod").unwrap();
        assert_eq!(find(&VerifiedFiles::default()), None, "truncated before the agent started");
        put(dir, "k", "code", 1);
        std::fs::write(entry_file(dir, "k"), "{").unwrap();
        assert_eq!(find(&VerifiedFiles::default()), None, "an invalid entry");
    }

    #[test]
    fn the_least_recently_used_entries_are_evicted_first() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        for (key, used) in [("old", 1), ("older", 0), ("used", 3), ("new", 2)] {
            put(dir, key, "12345", used);
        }
        std::fs::write(lock_file(dir, "gone"), "").unwrap();
        let held = File::create(lock_file(dir, "held")).unwrap();
        held.lock().unwrap();
        evict(dir, 10, "new").unwrap();
        let left: Vec<&str> = ["old", "older", "used", "new"].into_iter().filter(|key| exists(dir, key)).collect();
        assert_eq!(left, ["used", "new"]);
        assert!(!lock_file(dir, "gone").exists() && lock_file(dir, "held").exists());
    }
}
