//! The files with this server's key-encryption keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use orch_model::keyring::RootKey;
use parking_lot::Mutex;
use tracing::error;

use super::KeyringError;
use super::key_encryption_key::KeyEncryptionKey;
use crate::data_dir::{DataDirError, io_error, read_text, write_secret};

/// Directory below the server's data directory.
const DIR: &str = "keystore";

/// Whether `id` names a key-encryption key. The IDs of a key management service's keys begin with the provider.
pub(super) fn is_file_key(id: &str) -> bool {
    !id.contains(':')
}

/// One file per key, `keystore/<id>.key`. After a backup of another cluster is restored, there are several.
#[derive(Debug)]
pub(super) struct KeyFiles {
    dir: PathBuf,
    known: Mutex<BTreeMap<String, KeyEncryptionKey>>,
    /// Damaged files that were reported.
    damaged: Mutex<BTreeSet<PathBuf>>,
}

impl KeyFiles {
    pub(super) fn open(data_dir: &Path) -> Result<Self, DataDirError> {
        let files = Self { dir: data_dir.join(DIR), known: Mutex::default(), damaged: Mutex::default() };
        files.read()?;
        Ok(files)
    }

    /// Reads all files. A damaged one is reported and skipped: the server can do everything that needs no secret.
    fn read(&self) -> Result<(), DataDirError> {
        let files = match fs::read_dir(&self.dir) {
            Ok(files) => files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(source) => return Err(io_error("list", &self.dir, source)),
        };
        for file in files {
            let path = file.map_err(|source| io_error("list", &self.dir, source))?.path();
            if path.extension().is_none_or(|extension| extension != "key") {
                continue;
            }
            match read_text(&path)?.as_deref().map(KeyEncryptionKey::parse) {
                Some(Some(key)) => drop(self.known.lock().insert(key.id(), key)),
                Some(None) if self.damaged.lock().insert(path.clone()) => {
                    error!(path = %path.display(), "key-encryption key is damaged: expected 64 hexadecimal digits");
                }
                Some(None) => {}
                None => {}
            }
        }
        Ok(())
    }

    pub(super) fn all(&self) -> Vec<KeyEncryptionKey> {
        self.known.lock().values().cloned().collect()
    }

    /// The key `id`, if it is here.
    pub(super) fn get(&self, id: &str) -> Option<KeyEncryptionKey> {
        self.known.lock().get(id).cloned()
    }

    /// A key that `root_key` is encrypted with.
    pub(super) fn find(&self, root_key: &RootKey) -> Result<KeyEncryptionKey, KeyringError> {
        let ids = || root_key.wrapped.iter().map(|wrapped| &wrapped.wrapped_by).filter(|id| is_file_key(id));
        let find = || ids().find_map(|id| self.get(id));
        if let Some(key) = find() {
            return Ok(key);
        }
        // An operator may have put the file there since.
        self.read()?;
        find().ok_or_else(|| match ids().next() {
            Some(id) => {
                let dir = self.dir.display().to_string();
                KeyringError::NoKeyEncryptionKey { key: root_key.id, wrapped_by: id.clone(), dir }
            }
            None => {
                let services = root_key.wrapped.iter().map(|wrapped| wrapped.wrapped_by.as_str());
                KeyringError::NotConfigured { key: root_key.id, services: services.collect::<Vec<_>>().join(" or ") }
            }
        })
    }

    /// Any of the keys, or else a new one.
    pub(super) fn any_or_new(&self) -> Result<KeyEncryptionKey, KeyringError> {
        if let Some(key) = self.all().pop() {
            return Ok(key);
        }
        let key = KeyEncryptionKey::generate()?;
        self.add(key.clone())?;
        Ok(key)
    }

    /// Stores a key durably, before anything is encrypted with it.
    pub(super) fn add(&self, key: KeyEncryptionKey) -> Result<(), DataDirError> {
        let id = key.id();
        if self.known.lock().contains_key(&id) {
            return Ok(());
        }
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        created.map_err(|source| io_error("create", &self.dir, source))?;
        write_secret(&self.dir.join(format!("{id}.key")), &key.to_text())?;
        self.known.lock().insert(id, key);
        Ok(())
    }
}
