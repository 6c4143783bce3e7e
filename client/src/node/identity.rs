//! The node's ID and secret, generated once and kept in the state directory.
//!
//! Each is stored twice, so that one damaged file does no harm: with a new ID, the machine would be another node, and
//! the tasks of the old one orphaned.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_model::NodeId;
use orch_model::ids::Secret;
use tracing::warn;
use uuid::Uuid;

use crate::error::Error;

pub(super) const LOCAL_TOKEN_FILE: &str = "local-token";

/// The node's ID, and the secret that authenticates it to the servers.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) node_id: NodeId,
    pub(crate) secret: Secret<String>,
}

/// Returns the ID of the node with this state directory, generating one if there is none. Blocks.
///
/// Drivers label their tasks with it, so it is needed before the client starts.
///
/// # Errors
///
/// If the directory cannot be created or written.
pub fn node_id(state_dir: &Path) -> Result<NodeId, Error> {
    super::copies::discard_if_local_copy(state_dir, Identity::load(state_dir)?.node_id)?;
    Ok(Identity::load(state_dir)?.node_id)
}

impl Identity {
    /// Reads the identity from `state_dir`, or generates one.
    pub(crate) fn load(state_dir: &Path) -> Result<Self, Error> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(state_dir).map_err(Error::io("create", state_dir))?;
        let id_path = state_dir.join("client-id");
        let secret_path = state_dir.join("secret-id");
        let (node_id, secret) = match load_uuid(&id_path)?.zip(load_uuid(&secret_path)?) {
            Some(both) => both,
            // Replace both: the servers reject a known node ID with another secret.
            None => (generate(&id_path)?, generate(&secret_path)?),
        };
        Ok(Self { node_id: NodeId::from_uuid(node_id), secret: Secret::new(secret.to_string()) })
    }
}

/// Reads or generates the token for reads without a server. Returns its file, too.
pub(crate) fn local_token(state_dir: &Path) -> Result<(Secret<String>, PathBuf), Error> {
    let path = state_dir.join(LOCAL_TOKEN_FILE);
    let token = match read(&path) {
        IdFile::Id(token) => token,
        IdFile::Missing | IdFile::Damaged => {
            let token = Uuid::new_v4();
            let written = files::replace(&path, token.to_string().as_bytes(), Mode::OwnerOnly, Durability::Synced);
            written.map(|()| token).map_err(Error::io("write", &path))?
        }
    };
    Ok((Secret::new(token.to_string()), path))
}

/// Contents of an identity file.
enum IdFile {
    Id(Uuid),
    Missing,
    Damaged,
}

/// Reads an ID from its file or the copy, and repairs the other one. `None` if neither has an ID.
fn load_uuid(path: &Path) -> Result<Option<Uuid>, Error> {
    let copy = path.with_extension("copy");
    let id = match (read(path), read(&copy)) {
        (IdFile::Id(id), IdFile::Id(_)) => return Ok(Some(id)),
        (IdFile::Id(id), IdFile::Missing | IdFile::Damaged) | (IdFile::Missing | IdFile::Damaged, IdFile::Id(id)) => id,
        (IdFile::Missing, IdFile::Missing) => return Ok(None),
        (IdFile::Damaged, IdFile::Damaged | IdFile::Missing) | (IdFile::Missing, IdFile::Damaged) => {
            warn!(path = %path.display(), "node identity and its copy are damaged: the machine gets a new identity");
            return Ok(None);
        }
    };
    store(path, id)?;
    Ok(Some(id))
}

fn generate(path: &Path) -> Result<Uuid, Error> {
    let id = Uuid::new_v4();
    store(path, id)?;
    Ok(id)
}

fn store(path: &Path, id: Uuid) -> Result<(), Error> {
    for file in [path.with_extension("copy"), path.to_owned()] {
        files::replace(&file, id.to_string().as_bytes(), Mode::OwnerOnly, Durability::Synced)
            .map_err(Error::io("write", &file))?;
    }
    Ok(())
}

fn read(path: &Path) -> IdFile {
    match fs::read(path) {
        Ok(bytes) => std::str::from_utf8(&bytes)
            .ok()
            .and_then(|text| Uuid::try_parse(text.trim()).ok())
            .map_or(IdFile::Damaged, IdFile::Id),
        Err(error) if error.kind() == ErrorKind::NotFound => IdFile::Missing,
        Err(error) => {
            warn!(path = %path.display(), %error, "cannot read the node identity");
            IdFile::Damaged
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn identity_is_generated_once_and_readable_only_by_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::load(dir.path()).unwrap();
        let second = Identity::load(dir.path()).unwrap();
        assert_eq!(first.node_id, second.node_id);
        assert_eq!(first.secret, second.secret);
        assert_eq!(node_id(dir.path()).unwrap(), first.node_id);
        for name in ["secret-id", "secret-id.copy"] {
            let mode = fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
    }

    #[test]
    fn a_damaged_file_is_repaired_from_its_copy() {
        let dir = tempfile::tempdir().unwrap();
        let first = node_id(dir.path()).unwrap();
        for name in ["client-id", "client-id.copy", "client-id"] {
            fs::write(dir.path().join(name), b"\xff nonsense").unwrap();
            assert_eq!(node_id(dir.path()).unwrap(), first);
        }
    }

    #[test]
    fn losing_both_copies_of_the_id_makes_a_new_node() {
        let dir = tempfile::tempdir().unwrap();
        let first = node_id(dir.path()).unwrap();
        for name in ["client-id", "client-id.copy"] {
            fs::write(dir.path().join(name), "nonsense").unwrap();
        }
        let second = node_id(dir.path()).unwrap();
        assert_ne!(first, second);
        assert_eq!(node_id(dir.path()).unwrap(), second);
    }

    #[test]
    fn losing_the_secret_makes_a_new_node() {
        let dir = tempfile::tempdir().unwrap();
        let first = node_id(dir.path()).unwrap();
        for name in ["secret-id", "secret-id.copy"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        // The servers would reject the old ID.
        assert_ne!(node_id(dir.path()).unwrap(), first);
    }
}
