//! The root keys, which encrypt variables and other secrets.

use orch_acl::OperatorCapability;
use orch_api::variable::{KeyringDeleteResponse, KeyringRotateResponse, RecoveredKeys, RecoveryKey, RootKeyMeta};
use orch_model::Timestamp;
use orch_model::ids::Secret;
use orch_state::Command;
use orch_state::commands::ChangeRootKeys;

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::protocol::ids;
use crate::route::{Access, Prerequisite, Route, flag, number, text};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/operator/keyring/keys",
            Access::Operation(OperatorCapability::KeyringRead),
            "List the root keys, which encrypt variables",
            keys,
        )
        .needs(Prerequisite::RootKey)
        .reads::<Vec<RootKeyMeta>>(),
        Route::put(
            "/v1/operator/keyring/rotate",
            Access::Operation(OperatorCapability::KeyringRotate),
            "Create a root key and encrypt new secrets with it",
            rotate,
        )
        .params(&[
            flag("full", "Also encrypt all existing secrets again"),
            number("publish_time", "When it becomes active, in nanoseconds since 1970; default: now"),
            text("algorithm", "Must be `aes256-gcm`"),
        ])
        .answers::<KeyringRotateResponse>(),
        Route::put(
            "/v1/orch/keyring/recovery-key",
            Access::Management,
            "Create the recovery key, which opens the secrets in backups and is shown only now",
            create_recovery_key,
        )
        .params(&[flag("replace", "Create another one if there is one already")])
        .answers::<RecoveryKey>(),
        Route::put(
            "/v1/orch/keyring/recover",
            Access::Management,
            "Recover the key-encryption key that all servers have lost",
            recover,
        )
        .takes::<RecoveryKey>()
        .answers::<RecoveredKeys>(),
        Route::delete(
            "/v1/operator/keyring/key/{key_id}",
            Access::Operation(OperatorCapability::KeyringDelete),
            "Delete a root key that encrypts nothing",
            delete,
        )
        .params(&[flag("force", "Delete it anyway: what it encrypts is lost")])
        .answers::<KeyringDeleteResponse>(),
    ]
}

async fn keys(call: Call) -> Result<Response, Error> {
    query::object(&call, &[Scope::Table(Table::RootKeys)], |view| {
        let mut keys: Vec<_> = view.root_keys().map(|key| RootKeyMeta::of(key)).collect();
        keys.sort_by_key(|key| (key.create_index, key.key_id.clone()));
        Ok(keys)
    })
    .await
}

async fn rotate(call: Call) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let algorithm = call.params.get("algorithm");
    if !["", "aes256-gcm"].contains(&algorithm) {
        return Err(Error::invalid(format!("unknown algorithm {algorithm:?}: use aes256-gcm")));
    }
    let publish_at = call.params.number("publish_time")?.filter(|at| *at > 0).map(Timestamp);
    let full = call.params.flag("full")?.unwrap_or(false);
    if full && publish_at.is_some() {
        return Err(Error::invalid("full and publish_time exclude each other"));
    }
    let control = call.agent.control()?;
    let (id, index) = control.rotate_root_key(full, publish_at).await?;
    let view = control.view(Consistency::Stale).await?;
    let key = view.root_key(&id).map(|key| RootKeyMeta::of(key)).unwrap_or_default();
    call.written(&KeyringRotateResponse { key, index: index.0 }, index)
}

async fn create_recovery_key(call: Call) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let replace = call.params.flag("replace")?.unwrap_or(false);
    let key = call.agent.control()?.new_recovery_key(replace).await?;
    call.answer(&RecoveryKey { recovery_key: key.reveal().clone() })
}

async fn recover(mut call: Call) -> Result<Response, Error> {
    let given: RecoveryKey = call.json().await?;
    let key_ids = call.agent.control()?.recover_keys(Secret::new(given.recovery_key)).await?;
    call.answer(&RecoveredKeys { key_ids })
}

async fn delete(call: Call, id: String) -> Result<Response, Error> {
    let id = ids::parse(&id, "root key not found")?;
    let force = call.params.flag("force")?.unwrap_or(false);
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    let is_active = control.view(Consistency::Linearizable).await?.active_root_key().is_some_and(|key| key.id == id);
    // `force` is for lost keys, not for one that still encrypts.
    if is_active && control.seal(b"", b"").is_ok() {
        return Err(Error::invalid("the active root key cannot be removed: rotate the keyring first"));
    }
    let index = call.propose(Command::ChangeRootKeys(ChangeRootKeys::Delete { id, force })).await?.index;
    call.written(&KeyringDeleteResponse { index: index.0 }, index)
}
