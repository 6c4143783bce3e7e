//! Variables and root keys.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::variable::{Variable as StoredVariable, VariableLock as StoredLock};
use orch_model::{Nanos, keyring};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

/// A variable. Lists leave out its items.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Variable {
    /// Its namespace.
    pub namespace: String,
    /// Its path.
    pub path: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// When it was created, in nanoseconds since 1970.
    pub create_time: i64,
    /// When it was last changed, in nanoseconds since 1970.
    pub modify_time: i64,
    /// Its lock, while it is held.
    #[json(omit_empty)]
    pub lock: Option<VariableLock>,
    /// Keys and values, at most 64 KiB in all.
    #[json(omit_empty)]
    pub items: BTreeMap<String, String>,
    /// IDs of the jobs in its namespace that may read it without a policy. A write without the field keeps them.
    #[json(omit_empty)]
    pub readers: Option<Vec<String>>,
}

/// The variables that a task has asked for.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskVariables {
    /// The existing variables, with their items.
    pub variables: Vec<Variable>,
    /// Variables that the task may not read: `path@namespace`.
    pub denied: Vec<String>,
    /// The variables below the requested prefixes that the task may list, without their items. Absent if no prefix was
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listed: Option<Vec<Variable>>,
    /// The values of the requested keys. Absent if none was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<std::collections::BTreeMap<String, String>>,
}

/// A lock on a variable.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VariableLock {
    /// ID of the lock, which only its holder is told: whoever knows it can change the variable.
    #[serde(rename = "ID")]
    pub id: String,
    /// How long it is valid without being renewed, such as `15s`.
    #[serde(rename = "TTL", serialize_with = "as_text", deserialize_with = "empty_as_zero")]
    pub ttl: Nanos,
    /// How long nobody can acquire it after it has expired, such as `15s`.
    #[serde(rename = "LockDelay", serialize_with = "as_text", deserialize_with = "empty_as_zero")]
    pub lock_delay: Nanos,
}

/// Reads a duration. Go's client sends `""` for one that is not set.
fn empty_as_zero<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Nanos, D::Error> {
    match serde_json::Value::deserialize(from)? {
        given if given.is_null() || given == "" => Ok(Nanos::ZERO),
        given => Nanos::deserialize(given).map_err(serde::de::Error::custom),
    }
}

fn as_text<S: Serializer>(duration: &Nanos, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(duration)
}

impl Variable {
    /// Converts a stored variable, without its items.
    pub fn of(stored: &StoredVariable) -> Self {
        let StoredVariable {
            namespace,
            path,
            items: _,
            lock,
            create_time,
            modify_time,
            create_index,
            modify_index,
            items_index: _,
            readers,
        } = stored;
        Self {
            namespace: namespace.to_string(),
            path: path.clone(),
            create_index: create_index.0,
            modify_index: modify_index.0,
            create_time: create_time.0,
            modify_time: modify_time.0,
            lock: lock.as_ref().map(VariableLock::of),
            items: BTreeMap::new(),
            readers: (!readers.is_empty()).then(|| readers.iter().cloned().collect()),
        }
    }
}

impl VariableLock {
    /// Converts a stored lock, without its ID.
    pub fn of(stored: &StoredLock) -> Self {
        Self { id: String::new(), ttl: stored.ttl, lock_delay: stored.delay }
    }
}

/// A root key, without the key itself.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RootKeyMeta {
    /// Its ID.
    #[json(rename = "KeyID")]
    pub key_id: String,
    /// Always `aes256-gcm`.
    pub algorithm: String,
    /// `active`, `inactive`, `prepublished` or `rekeying`.
    pub state: String,
    /// When it was created, in nanoseconds since 1970.
    pub create_time: i64,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// When it becomes or became active, in nanoseconds since 1970; 0 for one that was not published before.
    pub publish_time: i64,
}

/// Answer to a rotation of the root keys.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct KeyringRotateResponse {
    /// The new root key.
    pub key: RootKeyMeta,
    /// Index of the write.
    pub index: u64,
}

/// The key that opens the secrets in backups.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RecoveryKey {
    /// The key itself.
    pub recovery_key: String,
}

/// The keys that a recovery key has opened.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RecoveredKeys {
    /// IDs of the key-encryption keys.
    pub key_ids: Vec<String>,
}

/// Answer to the removal of a root key.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct KeyringDeleteResponse {
    /// Index of the write.
    pub index: u64,
}

impl RootKeyMeta {
    /// Converts a stored root key.
    pub fn of(key: &keyring::RootKey) -> Self {
        Self {
            key_id: key.id.to_string(),
            algorithm: "aes256-gcm".into(),
            state: key.state.to_string(),
            create_time: key.created.0,
            create_index: key.create_index.0,
            modify_index: key.modify_index.0,
            publish_time: key.publish_at.map_or(0, |at| at.0),
        }
    }
}

/// The tasks and policies that concern the path of a variable.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VariableUse {
    /// At most 100 tasks of readable jobs: first tasks that reference the path, then tasks with implicit access to it.
    pub tasks: Vec<VariableTask>,
    /// Number of further tasks.
    pub more_tasks: u64,
    /// The policies that grant something for the path; `null` without access control or a management token.
    pub policies: Option<Vec<VariablePolicy>>,
}

/// A task that names a variable, or that may read it by its identity alone.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VariableTask {
    /// Namespace of its job.
    pub namespace: String,
    /// ID of its job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of its group.
    pub group: String,
    /// Its name.
    pub task: String,
    /// Whether a template or a `secret` block has the path written out.
    pub reads: bool,
    /// Whether access control lets it read the variable.
    pub allowed: bool,
}

/// A policy that grants something for a variable.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VariablePolicy {
    /// Name of the policy.
    pub name: String,
    /// Some of `list`, `read`, `write` and `destroy`.
    pub capabilities: Vec<String>,
}
