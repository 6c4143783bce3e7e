//! Files by which an operator of this server gets the first ACL token.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use orch_http::control::AclBootstrapFiles;
use orch_model::StateIndex;
use orch_model::ids::Secret;
use tracing::warn;
use uuid::Uuid;

/// Proves access to this server's data directory, to get the first token or to join. It is created when it is needed first.
pub(crate) const SECRET: &str = "bootstrap-secret";

/// Holds the index of the bootstrap that may be repeated, as the refusal of a second one names it.
const RESET: &str = "acl-bootstrap-reset";

pub(super) fn bootstrap_files(data_dir: &Path) -> AclBootstrapFiles {
    let secret = match read_or_create_secret(&data_dir.join(SECRET)) {
        Ok(secret) => Some(Secret::new(secret)).filter(|secret| !secret.reveal().is_empty()),
        Err(error) => {
            warn!(%error, file = SECRET, "cannot read or create the secret for the first ACL token");
            None
        }
    };
    let reset = fs::read_to_string(data_dir.join(RESET)).ok().and_then(|text| text.trim().parse().ok());
    AclBootstrapFiles { secret, reset: reset.map(StateIndex) }
}

fn read_or_create_secret(path: &Path) -> io::Result<String> {
    let created = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    match created {
        Ok(mut file) => {
            let secret = Uuid::new_v4().to_string();
            writeln!(file, "{secret}")?;
            file.sync_all()?;
            Ok(secret)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::read_to_string(path).map(|text| text.trim().to_owned())
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_secret_is_created_once_and_only_its_owner_can_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let first = bootstrap_files(dir.path());
        assert!(first.secret.is_some() && first.reset.is_none());
        assert_eq!(bootstrap_files(dir.path()), first);
        assert_eq!(fs::metadata(dir.path().join(SECRET)).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(dir.path().join(RESET), "17\n").unwrap();
        assert_eq!(bootstrap_files(dir.path()).reset, Some(StateIndex(17)));
    }
}
