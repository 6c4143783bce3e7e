use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use orch_kms::TransitDouble;
use orch_model::Timestamp;
use orch_state::commands::{ChangeRootKeys, FormerKey};
use orch_state::{Changes, Command, Entry, RULES, Reply, apply};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::config::KmsConfig;

/// A server with a data directory of its own.
struct Server {
    dir: TempDir,
    keyring: Arc<Keyring>,
}

impl Server {
    fn new(store: &Arc<Store>) -> Self {
        Self::with(store, &KeyringConfig::default())
    }

    fn with(store: &Arc<Store>, config: &KeyringConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { keyring: Arc::new(Keyring::open(dir.path(), Arc::clone(store), config).unwrap()), dir }
    }

    /// The server after a restart.
    fn again(&self, store: &Arc<Store>, config: &KeyringConfig) -> Arc<Keyring> {
        Arc::new(Keyring::open(self.dir.path(), Arc::clone(store), config).unwrap())
    }

    fn only_key_file(&self) -> std::path::PathBuf {
        let files: Vec<_> = fs::read_dir(self.dir.path().join("keystore")).unwrap().collect();
        assert_eq!(files.len(), 1);
        files.into_iter().next().unwrap().unwrap().path()
    }
}

fn change(store: &Store, change: ChangeRootKeys) {
    let mut state = State::clone(&store.snapshot());
    let index = state.last_index().0 + 1;
    let entry = Entry::new(RULES, Timestamp(1), Command::ChangeRootKeys(change));
    assert_eq!(apply(&mut state, index, &entry).reply, Reply::Done);
    store.publish(state, index, Changes::default());
}

async fn rotate(server: &Server) {
    let former = FormerKey { id: server.keyring.store.snapshot().active_root_key().map(|key| key.id), rekey: false };
    let key = server.keyring.new_root_key(RootKeyState::Active, None).await.unwrap();
    change(&server.keyring.store, ChangeRootKeys::Add { key, former });
}

fn store() -> Arc<Store> {
    Arc::new(Store::new(State::default(), 0))
}

#[tokio::test]
async fn only_the_context_that_sealed_a_secret_opens_it() {
    let server = Server::new(&store());
    assert!(matches!(server.keyring.seal(b"a", b"secret"), Err(KeyringError::NoKeyring)));
    rotate(&server).await;
    let sealed = server.keyring.seal(b"a", b"secret").unwrap();
    assert!(!sealed.bytes.windows(6).any(|bytes| bytes == b"secret"));
    assert_ne!(sealed, server.keyring.seal(b"a", b"secret").unwrap(), "each has a nonce of its own");
    assert_eq!(server.keyring.open_sealed(b"a", &sealed).unwrap(), b"secret");
    assert!(matches!(server.keyring.open_sealed(b"b", &sealed), Err(KeyringError::Damaged(_))));
    for at in [0, 20, sealed.bytes.len() - 1] {
        let mut bytes = sealed.bytes.to_vec();
        bytes[at] ^= 1;
        let altered = Sealed { bytes: bytes.into(), ..sealed.clone() };
        assert!(matches!(server.keyring.open_sealed(b"a", &altered), Err(KeyringError::Damaged(_))), "byte {at}");
    }
    let cut = Sealed { bytes: sealed.bytes[..5].into(), ..sealed };
    assert!(matches!(server.keyring.open_sealed(b"a", &cut), Err(KeyringError::Damaged(_))));
}

#[tokio::test]
async fn secrets_of_earlier_root_keys_open_until_their_key_is_removed() {
    let server = Server::new(&store());
    rotate(&server).await;
    let old = server.keyring.seal(b"", b"old").unwrap();
    rotate(&server).await;
    let new = server.keyring.seal(b"", b"new").unwrap();
    assert_ne!(old.key_id, new.key_id);
    assert_eq!(server.keyring.open_sealed(b"", &old).unwrap(), b"old");
    change(&server.keyring.store, ChangeRootKeys::Delete { id: old.key_id, force: true });
    assert!(matches!(server.keyring.open_sealed(b"", &old), Err(KeyringError::RemovedKey(_))));
    assert_eq!(server.keyring.open_sealed(b"", &new).unwrap(), b"new");
    server.only_key_file();
}

#[tokio::test]
async fn a_server_without_the_key_encryption_key_names_its_file_and_takes_it_without_a_restart() {
    let store = store();
    let first = Server::new(&store);
    let second = Server::new(&store);
    rotate(&first).await;
    let sealed = first.keyring.seal(b"", b"secret").unwrap();
    assert!(first.keyring.is_usable() && !second.keyring.is_usable());
    let file = first.only_key_file();
    let name = file.file_name().unwrap();
    let error = second.keyring.open_sealed(b"", &sealed).unwrap_err().to_string();
    assert!(error.contains(name.to_str().unwrap()), "{error}");
    assert!(
        second.keyring.new_root_key(RootKeyState::Active, None).await.is_err(),
        "it would replace a keyring that others use"
    );
    let dir = second.dir.path().join("keystore");
    fs::create_dir(&dir).unwrap();
    fs::copy(&file, dir.join(name)).unwrap();
    assert_eq!(second.keyring.open_sealed(b"", &sealed).unwrap(), b"secret");
}

#[tokio::test]
async fn a_key_encryption_key_can_be_handed_to_another_server_and_outlives_a_restart() {
    let store = store();
    let first = Server::new(&store);
    let second = Server::new(&store);
    // From before it joined this cluster.
    second.keyring.files.any_or_new().unwrap();
    rotate(&first).await;
    let sealed = first.keyring.seal(b"", b"secret").unwrap();
    assert_eq!(second.keyring.key_encryption_keys().len(), 0);
    for key in first.keyring.key_encryption_keys() {
        second.keyring.add_key_encryption_key(KeyEncryptionKey::parse(&key.to_text()).unwrap()).unwrap();
    }
    let again = second.again(&store, &KeyringConfig::default());
    assert_eq!(again.open_sealed(b"", &sealed).unwrap(), b"secret");
    assert_eq!(again.key_encryption_keys().len(), 1);
}

#[tokio::test]
async fn only_the_owner_can_read_the_key_file_and_a_damaged_one_stops_no_server() {
    let store = store();
    let server = Server::new(&store);
    rotate(&server).await;
    let sealed = server.keyring.seal(b"", b"secret").unwrap();
    let file = server.only_key_file();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::metadata(file.parent().unwrap()).unwrap().permissions().mode() & 0o777, 0o700);
    let text = fs::read_to_string(&file).unwrap();
    for damage in ["", "zz", &"é".repeat(32), &text[..63], &text.replace(&text[..4], "0000")] {
        fs::write(&file, damage).unwrap();
        let again = server.again(&store, &KeyringConfig::default());
        assert!(matches!(again.open_sealed(b"", &sealed), Err(KeyringError::NoKeyEncryptionKey { .. })), "{damage:?}");
    }
}

#[tokio::test]
async fn debug_output_holds_no_key() {
    let server = Server::new(&store());
    rotate(&server).await;
    server.keyring.seal(b"", b"secret").unwrap();
    let shown = format!("{:?} {:?}", server.keyring, server.keyring.key_encryption_keys());
    let text = fs::read_to_string(server.only_key_file()).unwrap();
    assert!(shown.contains("KeyEncryptionKey(") && !shown.contains(text.trim()), "{shown}");
}

/// Root keys that are encrypted with keys of services.
fn by(services: &[(&TransitDouble, &str)]) -> KeyringConfig {
    let service =
        |(double, key): &(&TransitDouble, &str)| KmsConfig { settings: double.settings(key), is_active: true };
    KeyringConfig { uses_files: false, services: services.iter().map(service).collect(), ..KeyringConfig::default() }
}

fn forms(store: &Store) -> Vec<String> {
    let state = store.snapshot();
    state.active_root_key().unwrap().wrapped.iter().map(|wrapped| wrapped.wrapped_by.clone()).collect()
}

async fn rewrap(keyring: &Arc<Keyring>) -> Wrapping {
    let key = Arc::clone(keyring.store.snapshot().active_root_key().unwrap());
    assert!(keyring.needs_wrapping(&key));
    let Wrapping { wrapped, failure } = keyring.rewrap(&key).await.unwrap();
    let command = ChangeRootKeys::Rewrap { id: key.id, wrapped: wrapped.clone(), check_index: key.modify_index };
    change(&keyring.store, command);
    Wrapping { wrapped, failure }
}

#[tokio::test]
async fn any_one_of_several_services_opens_a_root_key() {
    let store = store();
    let first = TransitDouble::start().await.unwrap();
    let second = TransitDouble::start().await.unwrap();
    let server = Server::with(&store, &by(&[(&first, "a"), (&second, "b")]));
    rotate(&server).await;
    assert_eq!(forms(&store), ["transit:transit/a", "transit:transit/b"]);
    assert!(!server.dir.path().join("keystore").exists());
    first.seal(true);
    let other = Server::with(&store, &by(&[(&first, "a"), (&second, "b")]));
    other.keyring.open_missing(&store.snapshot()).await.unwrap();
    let sealed = server.keyring.seal(b"", b"secret").unwrap();
    assert_eq!(other.keyring.open_sealed(b"", &sealed).unwrap(), b"secret");
}

#[tokio::test]
async fn a_service_that_is_away_stops_only_servers_that_start_and_these_keep_trying() {
    let store = store();
    let service = TransitDouble::start().await.unwrap();
    let server = Server::with(&store, &by(&[(&service, "a")]));
    rotate(&server).await;
    service.seal(true);
    let sealed = server.keyring.seal(b"", b"secret").unwrap();
    assert!(matches!(server.keyring.new_root_key(RootKeyState::Active, None).await, Err(KeyringError::Service(_))));
    let started = Server::with(&store, &by(&[(&service, "a")])).keyring;
    assert!(started.open_missing(&store.snapshot()).await.is_err());
    let error = started.open_sealed(b"", &sealed).unwrap_err();
    assert!(matches!(error, KeyringError::Waiting { .. }), "{error}");
    let ended = CancellationToken::new();
    let retries = tokio::spawn(Arc::clone(&started).use_services(ended.clone()));
    let added = started.added.notified();
    service.seal(false);
    added.await;
    assert_eq!(started.open_sealed(b"", &sealed).unwrap(), b"secret");
    ended.cancel();
    retries.await.unwrap();
}

#[tokio::test]
async fn a_switch_to_another_provider_encrypts_the_root_keys_anew() {
    let store = store();
    let service = TransitDouble::start().await.unwrap();
    let server = Server::new(&store);
    rotate(&server).await;
    let file = forms(&store);
    let sealed = server.keyring.seal(b"", b"secret").unwrap();
    let to_service = server.again(&store, &by(&[(&service, "a")]));
    service.seal(true);
    assert!(rewrap(&to_service).await.failure.is_some());
    assert_eq!(forms(&store), file, "the old form is kept until there is a new one");
    service.seal(false);
    assert!(rewrap(&to_service).await.failure.is_none());
    assert_eq!(forms(&store), ["transit:transit/a"]);
    let error = Server::new(&store).keyring.open_sealed(b"", &sealed).unwrap_err().to_string();
    assert!(error.contains("is encrypted by transit:transit/a: add that `keyring` block"), "{error}");

    let mut both = by(&[(&service, "a")]);
    (both.uses_files, both.services[0].is_active) = (true, false);
    let to_files = server.again(&store, &both);
    to_files.open_missing(&store.snapshot()).await.unwrap();
    rewrap(&to_files).await;
    assert_eq!(forms(&store), file);
    assert_eq!(server.again(&store, &KeyringConfig::default()).open_sealed(b"", &sealed).unwrap(), b"secret");
}
