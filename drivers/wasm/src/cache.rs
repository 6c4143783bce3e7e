//! Cache of compiled modules, shared by all tasks.
//!
//! An entry consists of `<key>.cwasm` with the machine code, and `<key>.json` with its size and hash, which is written
//! last. The key contains the engine's hash and the module's hash. An agent verifies the hash of an entry on first use
//! and whenever the file has changed since. Damaged entries are removed and compiled again.

use std::collections::HashMap;
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use orch_driver::Error;
use orch_host::checksum::{self, FileIdentity};
use orch_host::files::{self, Durability, Mode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::codegen::Codegen;
use crate::compiler::{Compiler, Requester};
use crate::plan::refused;
use crate::subcommands::MAX_MODULE_BYTES;

/// The error for machine code on a node without `allow_precompiled`.
const PRECOMPILED_REFUSED: &str = "the module is already compiled, which this node does not allow: use the .wasm \
                                   file, or set allow_precompiled in the node's plugin \"wasm\"";

/// Content of the `.json` file of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct CacheEntry {
    /// Size of the `.cwasm` file.
    bytes: u64,
    /// Hash of the `.cwasm` file, in hexadecimal.
    sha256: String,
    initial_memory: u64,
}

/// A verified entry, which a task can map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CompiledModule {
    pub(crate) key: String,
    pub(crate) path: PathBuf,
    /// Bytes of memory with which an instance starts.
    pub(crate) initial_memory: u64,
}

#[derive(Debug)]
pub(crate) struct ModuleCache {
    dir: PathBuf,
    max_bytes: u64,
    allow_precompiled: bool,
    /// Locks by key, so that tasks with the same module compile it once.
    locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    verified: Arc<VerifiedFiles>,
}

/// Verified `.cwasm` files, by key.
type VerifiedFiles = Mutex<HashMap<String, FileIdentity>>;

impl ModuleCache {
    pub(crate) fn new(dir: PathBuf, max_bytes: u64, allow_precompiled: bool) -> Self {
        Self { dir, max_bytes, allow_precompiled, locks: Mutex::default(), verified: Arc::default() }
    }

    /// Returns the cache entry of `module`. Compiles the module if there is none.
    pub(crate) async fn get_or_compile(
        &self,
        compiler: &Compiler,
        module: &Arc<File>,
        codegen: Codegen,
        requester: Requester<'_>,
    ) -> Result<CompiledModule, Error> {
        let source = Arc::clone(module);
        let allow_precompiled = self.allow_precompiled;
        let hash = blocking(move || {
            // Refused even if the cache has the module from a time when the node allowed it.
            admit(&source, allow_precompiled)?;
            checksum::sha256_of_file(&source).map_err(unreadable)
        });
        let hash = hash.await??;
        let key = format!("{:016x}-{hash}", compiler.engine_hash(codegen).await?);
        let lock = self.lock_of(&key);
        let _locked = lock.lock().await;
        if let Some(found) = self.find(&key).await? {
            return Ok(found);
        }

        let (source, dir) = (Arc::clone(module), self.dir.clone());
        let copied = blocking(move || private_copy(&source, &dir, &hash, allow_precompiled));
        let (input, bytes) = copied.await??;
        let output = tempfile::tempfile_in(&self.dir).map_err(|error| unwritable(&self.dir, error))?;
        let written = output.try_clone().map_err(|error| unwritable(&self.dir, error))?;
        compiler.compile(requester, input, bytes, codegen, written).await?;
        let (dir, newest, max_bytes) = (self.dir.clone(), key.clone(), self.max_bytes);
        let stored = blocking(move || {
            store(&dir, &newest, output).map_err(|error| unwritable(&dir, error))?;
            if let Err(error) = evict(&dir, max_bytes, &newest) {
                warn!(%error, cache = %dir.display(), "cannot evict compiled modules from the cache");
            }
            Ok::<_, Error>(())
        });
        stored.await??;
        self.find(&key).await?.ok_or_else(|| Error::Failed {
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

    async fn find(&self, key: &str) -> Result<Option<CompiledModule>, Error> {
        let dir = self.dir.clone();
        let key = key.to_owned();
        let verified = Arc::clone(&self.verified);
        blocking(move || find(&dir, key, &verified)).await
    }
}

/// Whether a file begins like a compiled module, which is an ELF file.
pub(crate) fn is_precompiled(module: &File) -> bool {
    let mut start = [0; 4];
    module.read_exact_at(&mut start, 0).is_ok() && start == *b"\x7fELF"
}

/// Refuses a module that is too large, or machine code that the node does not allow. Returns its size.
fn admit(module: &File, allow_precompiled: bool) -> Result<u64, Error> {
    let bytes = module.metadata().map_err(unreadable)?.len();
    if bytes > MAX_MODULE_BYTES {
        return Err(refused(format!("the module is larger than {} MiB", MAX_MODULE_BYTES >> 20)));
    }
    if !allow_precompiled && is_precompiled(module) {
        return Err(refused(PRECOMPILED_REFUSED.to_owned()));
    }
    Ok(bytes)
}

/// An unnamed copy of `module` and its size, if it still has the `hash`.
///
/// Another task of the group can write to the module. It must not get its own code stored under the hash of another.
fn private_copy(mut module: &File, dir: &Path, hash: &str, allow_precompiled: bool) -> Result<(File, u64), Error> {
    let mut copy = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut copy = tempfile::tempfile_in(dir)?;
        module.rewind()?;
        io::copy(&mut module.take(MAX_MODULE_BYTES + 1), &mut copy)?;
        copy.rewind()?;
        let copied_hash = checksum::sha256(&mut copy)?;
        copy.rewind()?;
        Ok((copy, copied_hash))
    };
    let (copy, copied_hash) = copy().map_err(|error| unwritable(dir, error))?;
    if copied_hash != hash {
        return Err(Error::StartFailed { message: "the module changed while it was read".into(), recoverable: true });
    }
    let bytes = admit(&copy, allow_precompiled)?;
    Ok((copy, bytes))
}

/// Makes an entry of the compiler's output.
fn store(dir: &Path, key: &str, mut output: File) -> io::Result<()> {
    let mut initial_memory = [0; 8];
    output.rewind()?;
    output.read_exact(&mut initial_memory)?;
    let path = code_file(dir, key);
    files::replace_with(&path, &mut |file| io::copy(&mut output, file).map(drop), Mode::OwnerOnly, Durability::Synced)?;
    let mut code = File::open(path)?;
    let entry = CacheEntry {
        bytes: code.metadata()?.len(),
        sha256: checksum::sha256(&mut code)?,
        initial_memory: u64::from_le_bytes(initial_memory),
    };
    // The entry last: if it exists, the code is complete.
    files::replace(&entry_file(dir, key), &serde_json::to_vec(&entry)?, Mode::OwnerOnly, Durability::Synced)
}

fn unreadable(error: io::Error) -> Error {
    refused(format!("cannot read the module: {error}"))
}

fn unwritable(dir: &Path, error: io::Error) -> Error {
    let message = format!("cannot write to the cache of compiled modules, {}: {error}", dir.display());
    Error::StartFailed { message, recoverable: true }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::failed("accessing the cache of compiled modules failed", error))
}

/// The file with the machine code.
fn code_file(dir: &Path, key: &str) -> PathBuf {
    dir.join(format!("{key}.cwasm"))
}

/// The file with the [`CacheEntry`].
fn entry_file(dir: &Path, key: &str) -> PathBuf {
    dir.join(format!("{key}.json"))
}

/// Finds and verifies an entry. Removes it if it is damaged.
fn find(dir: &Path, key: String, verified: &VerifiedFiles) -> Option<CompiledModule> {
    match verify(dir, &key, verified) {
        Ok(entry) => Some(CompiledModule { path: code_file(dir, &key), key, initial_memory: entry.initial_memory }),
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

fn verify(dir: &Path, key: &str, verified: &VerifiedFiles) -> io::Result<CacheEntry> {
    let entry_file = File::options().write(true).read(true).open(entry_file(dir, key))?;
    let entry: CacheEntry = serde_json::from_reader(io::BufReader::new(&entry_file))?;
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
    Ok(entry)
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

/// Removes the least recently used entries until the rest fits into `max_bytes`. Always keeps `newest`.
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn put(dir: &Path, key: &str, content: &str, used: u64) {
        std::fs::write(code_file(dir, key), content).unwrap();
        let sha256 = checksum::sha256(&mut content.as_bytes()).unwrap();
        let entry = CacheEntry { bytes: content.len() as u64, sha256, initial_memory: 0 };
        std::fs::write(entry_file(dir, key), serde_json::to_vec(&entry).unwrap()).unwrap();
        let file = File::options().write(true).open(entry_file(dir, key)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(used)).unwrap();
    }

    fn exists(dir: &Path, key: &str) -> bool {
        entry_file(dir, key).exists() && code_file(dir, key).exists()
    }

    #[tokio::test]
    async fn compiled_modules_are_refused_before_the_cache_is_read() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("app.cwasm");
        std::fs::write(&path, b"\x7fELF and machine code").unwrap();
        let cache = ModuleCache::new(root.path().to_owned(), 1 << 20, false);
        let compiler = Compiler::new("/no/program".into());
        let module = Arc::new(File::open(&path).unwrap());
        let codegen = Codegen { epochs: false, fuel: false };
        let requester = Requester { namespace: "default", progress: &orch_driver::Progress::default() };
        let refused = cache.get_or_compile(&compiler, &module, codegen, requester).await.unwrap_err();
        assert!(refused.to_string().contains("allow_precompiled"), "{refused}");
    }

    #[test]
    fn a_module_that_has_changed_since_it_was_hashed_is_not_compiled() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("app.wat");
        std::fs::write(&path, "(module)").unwrap();
        let module = File::open(&path).unwrap();
        let hash = checksum::sha256_of_file(&module).unwrap();
        assert_eq!(private_copy(&module, root.path(), &hash, false).unwrap().1, 8);
        std::fs::write(&path, "(module (func))").unwrap();
        let error = private_copy(&module, root.path(), &hash, false).unwrap_err();
        assert!(error.to_string().contains("changed while it was read"), "{error}");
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
        evict(dir, 10, "new").unwrap();
        let left: Vec<&str> = ["old", "older", "used", "new"].into_iter().filter(|key| exists(dir, key)).collect();
        assert_eq!(left, ["used", "new"]);
    }
}
