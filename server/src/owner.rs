//! The owner's token of a private cluster.
//!
//! A server generates a token at its first start, so that its operator can use it before there is a cluster. The first leader
//! stores its own in the state, as a management token with the accessor [`OWNER`], and the other servers copy that into their
//! files. When the cluster is secured, token and files go.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_failure::OutageLog;
use orch_host::files::{self, Durability, Mode};
use orch_http::{AccessMode, hash_of_token};
use orch_model::StateIndex;
use orch_model::acl::{AclToken, AclTokenKind, OWNER, SecretHash};
use orch_model::ids::Secret;
use orch_model::keyring::SealedRecord;
use orch_state::commands::ChangeAcl;
use orch_state::{Command, Scope, State, Table};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use crate::clock::wall_clock;
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusError, Store};
use crate::keyring::{Keyring, KeyringError};

/// The members of this group may read the file.
const GROUP: &str = "orch";

const SCOPES: [Scope; 3] =
    [Scope::Table(Table::AclTokens), Scope::Table(Table::RootKeys), Scope::Table(Table::Enrolment)];

/// Pause between attempts while token and file disagree. Leadership, rules and this server's keys are in no table.
const RETRY: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub(crate) enum OwnerError {
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    #[error("its file cannot be written: {0}")]
    File(#[from] io::Error),
}

/// Keeps this server's file and the state in agreement.
#[derive(Debug)]
pub(crate) struct OwnerToken {
    config: Arc<Config>,
    consensus: Arc<dyn Consensus>,
    store: Arc<Store>,
    keyring: Arc<Keyring>,
    /// The tokens that the file has had since the start, the present one last. A command may have read an earlier one, and
    /// after a restore this server may be unable to decrypt the stored one.
    held: Mutex<Vec<Secret<String>>>,
    /// Held while file and state are compared.
    turn: tokio::sync::Mutex<()>,
}

impl OwnerToken {
    /// Reads or creates the file, unless the cluster is secured or configured to be open. Blocks.
    pub(crate) fn open(
        config: Arc<Config>,
        consensus: Arc<dyn Consensus>,
        store: Arc<Store>,
        keyring: Arc<Keyring>,
    ) -> io::Result<Self> {
        let may_be_private = config.access == AccessMode::Private && !store.snapshot().is_closed();
        let held = if may_be_private { vec![read_or_create(&config.owner_token_file)?] } else { Vec::new() };
        Ok(Self { config, consensus, store, keyring, held: Mutex::new(held), turn: tokio::sync::Mutex::default() })
    }

    /// Whether this server's file has had the token with this hash since the start.
    pub(crate) fn has_held(&self, hash: &SecretHash) -> bool {
        self.held.lock().iter().any(|token| hash_of_token(token.reveal()) == *hash)
    }

    /// The token that all servers accept; `None` if the leader has not stored one by `deadline`.
    pub(crate) async fn stored(&self, deadline: Instant) -> Result<Option<Secret<String>>, OwnerError> {
        while !self.reconcile().await? {
            if Instant::now() >= deadline {
                return Ok(None);
            }
            self.store.wait(&SCOPES, self.store.snapshot().last_index(), Instant::now() + RETRY).await;
        }
        Ok(self.held.lock().last().cloned())
    }

    /// Follows the state until `shutdown`.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let mut outage = OutageLog::default();
        let follow = async {
            loop {
                let seen = self.store.snapshot().last_index();
                let is_settled = self.reconcile().await.unwrap_or_else(|error| {
                    outage.failed(|| warn!(%error, "cannot update the owner's token: retrying"));
                    false
                });
                if is_settled {
                    self.store.changed(&SCOPES, seen).await;
                } else {
                    self.store.wait(&SCOPES, seen, Instant::now() + RETRY).await;
                }
            }
        };
        shutdown.run_until_cancelled(follow).await;
    }

    /// Takes one step towards agreement. Returns whether there is nothing left to do.
    async fn reconcile(&self) -> Result<bool, OwnerError> {
        let _turn = self.turn.lock().await;
        let state = self.store.snapshot();
        let own = self.held.lock().last().cloned();
        let leads = self.consensus.leadership().borrow().is_self;
        let stored = state.acl_token(&OWNER);
        match (self.config.access_mode(&state), own) {
            (AccessMode::Private, Some(own)) => self.agree_on(&own, &state, leads).await,
            // The last server is yet to be upgraded.
            (AccessMode::Open, Some(_)) => Ok(false),
            (AccessMode::Secured, _) => {
                self.held.lock().clear();
                remove(&self.config.owner_token_file)?;
                if stored.is_some() && leads {
                    self.delete().await?;
                }
                Ok(stored.is_none())
            }
            (AccessMode::Open | AccessMode::Private, None) => Ok(true),
        }
    }

    async fn agree_on(&self, own: &Secret<String>, state: &State, leads: bool) -> Result<bool, OwnerError> {
        let Some(stored) = state.acl_token(&OWNER) else {
            if leads && self.keyring.is_usable() {
                self.create(own).await?;
            }
            return Ok(false);
        };
        if stored.secret_hash == hash_of_token(own.reveal()) {
            return Ok(true);
        }
        match self.keyring.open_sealed(&SealedRecord::AclToken(OWNER).seal_context(), &stored.secret) {
            Ok(bytes) => {
                let token = Secret::new(String::from_utf8_lossy(&bytes).into_owned());
                // First, so that no command reads a token that this server does not accept yet.
                self.held.lock().push(token.clone());
                let file = self.config.owner_token_file.clone();
                let written = tokio::task::spawn_blocking(move || write(&file, &token)).await;
                let written = written.map_err(io::Error::other).flatten();
                if written.is_err() {
                    self.held.lock().pop();
                }
                Ok(written.map(|()| true)?)
            }
            // The token is of a backup whose keys are lost. The leader's own takes its place.
            Err(KeyringError::NoKeyEncryptionKey { .. } | KeyringError::RemovedKey(_))
                if leads && self.keyring.is_usable() =>
            {
                self.delete().await?;
                Ok(false)
            }
            // The keyring reports missing keys itself.
            Err(_) => Ok(false),
        }
    }

    async fn create(&self, token: &Secret<String>) -> Result<(), OwnerError> {
        let token = AclToken {
            accessor: OWNER,
            secret_hash: hash_of_token(token.reveal()),
            secret: self.keyring.seal(&SealedRecord::AclToken(OWNER).seal_context(), token.reveal().as_bytes())?,
            name: "Owner".to_owned(),
            kind: AclTokenKind::Management,
            policies: Vec::new(),
            roles: Vec::new(),
            global: false,
            created: wall_clock(),
            expires: None,
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        };
        self.consensus.propose(Command::ChangeAcl(Box::new(ChangeAcl::CreateToken(token)))).await?;
        info!(file = %self.config.owner_token_file.display(), "the cluster is private: requests need the owner's token");
        Ok(())
    }

    async fn delete(&self) -> Result<(), ConsensusError> {
        let change = ChangeAcl::DeleteTokens { accessors: vec![OWNER] };
        self.consensus.propose(Command::ChangeAcl(Box::new(change))).await.map(drop)
    }
}

fn read_or_create(file: &Path) -> io::Result<Secret<String>> {
    let found = fs::read_to_string(file).ok().and_then(|text| Uuid::try_parse(text.trim()).ok());
    let token = Secret::new(found.unwrap_or_else(Uuid::new_v4).to_string());
    if found.is_some() {
        // The group may be new. In place, because the disk may be full.
        set_readers(&fs::File::open(file)?)?;
    } else {
        write(file, &token)?;
    }
    Ok(token)
}

fn write(file: &Path, token: &Secret<String>) -> io::Result<()> {
    let mut content = |file: &mut fs::File| {
        set_readers(file)?;
        io::Write::write_all(file, format!("{}\n", token.reveal()).as_bytes())
    };
    files::replace_with(file, &mut content, Mode::OwnerOnly, Durability::Synced)
}

fn set_readers(file: &fs::File) -> io::Result<()> {
    let group = orch_host::users::group_id(GROUP);
    // An agent that is neither root nor in the group keeps the file to itself.
    let is_shared = group.is_some() && fchown(file, None, group).is_ok();
    file.set_permissions(fs::Permissions::from_mode(if is_shared { 0o640 } else { 0o600 }))
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
