//! Copies of a node's state directory, as disk images make them: how they are told apart, and how one starts anew.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use orch_host::files::{self, Durability, Mode};
use orch_model::NodeId;
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use uuid::Uuid;

use super::identity::{Identity, LOCAL_TOKEN_FILE};
use crate::error::Error;

/// The hardware on which the identity was generated.
const HARDWARE_FILE: &str = "hardware-id";
/// The path of the state directory at the last start.
const LOCATION_FILE: &str = "location";
/// The ID of the node that this one was a copy of.
const ORIGIN_FILE: &str = "copy-of";

/// Serial numbers that a disk image does not carry: of PCs and virtual machines, and of boards.
const SERIAL_NUMBERS: [&str; 2] = ["/sys/class/dmi/id/product_uuid", "/sys/firmware/devicetree/base/serial-number"];

/// The entries of the state directory that belong to an identity. The ID goes last, so that a machine that loses power
/// meanwhile is found to be a copy again.
const OF_IDENTITY: [&str; 15] = [
    "state",
    "services.json",
    "ingress.sealed",
    "usage-history.json",
    crate::timeline::FILE,
    "kept-logs",
    "tls",
    crate::networks::MESH_FILE,
    LOCAL_TOKEN_FILE,
    HARDWARE_FILE,
    LOCATION_FILE,
    "secret-id.copy",
    "secret-id",
    "client-id.copy",
    "client-id",
];

/// Identifies this process among agents that claim to be the same node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Instance {
    pub(crate) id: Uuid,
    /// A hash of the machine's serial numbers.
    pub(crate) hardware: String,
    /// Whether the identity was generated on other hardware.
    pub(crate) has_moved: bool,
    /// Cancelled when another machine keeps the identity.
    pub(crate) is_copy: CancellationToken,
}

impl Instance {
    pub(crate) fn new(state_dir: &Path) -> Result<Self, Error> {
        let serials: Vec<u8> = SERIAL_NUMBERS.iter().flat_map(|path| fs::read(path).unwrap_or_default()).collect();
        let hardware = hex::encode(Sha256::digest(serials));
        let path = state_dir.join(HARDWARE_FILE);
        let first = fs::read_to_string(&path).unwrap_or_default();
        if first.is_empty() {
            write(&path, hardware.as_bytes())?;
        }
        let has_moved = !first.is_empty() && first != hardware;
        Ok(Self { id: Uuid::new_v4(), hardware, has_moved, is_copy: CancellationToken::new() })
    }

    /// The agent with the session keeps the identity, unless only the other runs on the hardware that generated it.
    pub(crate) fn keeps_identity(&self, other_instance: &str, other_has_moved: bool) -> bool {
        // Its own hello: the server has not noticed yet that the earlier session ended.
        if other_instance == self.id.to_string() {
            return false;
        }
        if self.has_moved && !other_has_moved {
            self.is_copy.cancel();
        }
        !self.is_copy.is_cancelled()
    }
}

/// The node that this one was a copy of.
pub(crate) fn origin(state_dir: &Path) -> Option<NodeId> {
    fs::read_to_string(state_dir.join(ORIGIN_FILE)).ok()?.parse().ok()
}

/// Discards the identity if the directory was copied from one with which an agent runs on this machine.
///
/// That cannot wait for a server: the drivers would take over the tasks of the other agent.
pub(super) fn discard_if_local_copy(state_dir: &Path, id: NodeId) -> Result<(), Error> {
    let here = state_dir.canonicalize().map_err(Error::io("resolve", state_dir))?;
    let last = fs::read(state_dir.join(LOCATION_FILE)).unwrap_or_default();
    let last = Path::new(std::ffi::OsStr::from_bytes(&last));
    if last == here {
        return Ok(());
    }
    let has_same_id = fs::read_to_string(last.join("client-id")).is_ok_and(|other| other.trim().parse() == Ok(id));
    if last.is_absolute() && has_same_id && is_in_use(last) && !is_in_use(&here) {
        discard_identity(state_dir)?;
    }
    write(&state_dir.join(LOCATION_FILE), here.as_os_str().as_bytes())
}

fn is_in_use(state_dir: &Path) -> bool {
    File::open(state_dir.join("LOCK")).is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Removes the node's identity, certificate and allocations from its state directory, which no agent may be using.
/// The next start generates a new identity. Blocks.
///
/// # Errors
///
/// If a file cannot be written or removed.
pub fn discard_identity(state_dir: &Path) -> Result<(), Error> {
    let origin = Identity::load(state_dir)?.node_id;
    warn!(node_id = %origin, "another agent runs with this node ID: this one is a copy, and takes a new identity");
    write(&state_dir.join(ORIGIN_FILE), origin.to_string().as_bytes())?;
    for path in OF_IDENTITY.map(|name| state_dir.join(name)) {
        match if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io("remove", &path)(error)),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    files::replace(path, content, Mode::OwnerOnly, Durability::Synced).map_err(Error::io("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_id;

    fn copy_of(dir: &Path) -> tempfile::TempDir {
        let copy = tempfile::tempdir().unwrap();
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
        }
        copy
    }

    #[test]
    fn a_copy_beside_a_running_agent_gets_its_own_id() {
        let original = tempfile::tempdir().unwrap();
        let id = node_id(original.path()).unwrap();
        let _running = orch_wal::RealDisk::open(original.path()).unwrap();
        let copy = copy_of(original.path());
        assert_ne!(node_id(copy.path()).unwrap(), id);
        assert_eq!(origin(copy.path()), Some(id));
        assert_eq!(node_id(original.path()).unwrap(), id);
    }

    #[test]
    fn a_directory_that_was_copied_to_move_it_keeps_its_id() {
        let original = tempfile::tempdir().unwrap();
        let id = node_id(original.path()).unwrap();
        drop(orch_wal::RealDisk::open(original.path()).unwrap());
        assert_eq!(node_id(copy_of(original.path()).path()).unwrap(), id);
    }

    #[test]
    fn only_a_moved_agent_yields_and_only_to_one_that_has_not_moved() {
        for (has_moved, other_has_moved, keeps) in
            [(false, false, true), (false, true, true), (true, true, true), (true, false, false)]
        {
            let instance = Instance { has_moved, ..Instance::default() };
            assert_eq!(instance.keeps_identity("other", other_has_moved), keeps);
            assert_eq!(instance.is_copy.is_cancelled(), !keeps);
        }
    }

    #[test]
    fn an_agent_is_no_copy_of_itself() {
        let instance = Instance { has_moved: true, ..Instance::default() };
        assert!(!instance.keeps_identity(&instance.id.to_string(), true));
        assert!(!instance.is_copy.is_cancelled());
    }
}
