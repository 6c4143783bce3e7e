//! Records of access control: policies, tokens and roles.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{AclRoleId, AclTokenId, JobId, Namespace, StateIndex};
use crate::keyring::Sealed;
use crate::naming::{check_description, check_name};
use crate::time::Timestamp;

/// Name of the policy for requests without a token.
pub const ANONYMOUS: &str = "anonymous";

/// Accessor of the owner's token of a private cluster. Its digits spell `owner` in ASCII.
pub const OWNER: AclTokenId = AclTokenId::from_uuid(uuid::Uuid::from_u128(0x6f_776e_6572));

/// A policy: rules that grant capabilities.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AclPolicy {
    pub name: String,
    pub description: String,
    /// Its text, in HCL or JSON.
    pub rules: String,
    /// The workloads that have this policy without a token.
    pub workloads: Option<WorkloadScope>,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// Tasks: all of a namespace, a job, a group, or one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadScope {
    pub namespace: Namespace,
    /// Empty for all jobs.
    pub job_id: JobId,
    /// Empty for all groups.
    pub group: String,
    /// Empty for all tasks.
    pub task: String,
}

/// A token. Its secret is found by a hash, and sealed so that the API can show it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// Its public ID.
    pub accessor: AclTokenId,
    pub secret_hash: SecretHash,
    pub secret: Sealed,
    pub name: String,
    pub kind: AclTokenKind,
    /// Names of policies.
    pub policies: Vec<String>,
    pub roles: Vec<AclRoleId>,
    /// Whether the token is valid in all regions.
    pub global: bool,
    pub created: Timestamp,
    /// `None` for a token that does not expire.
    pub expires: Option<Timestamp>,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// The SHA-256 of a secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash(pub [u8; 32]);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AclTokenKind {
    /// Its policies and roles say what it may do.
    Client,
    /// The token may do everything.
    Management,
}

impl AclTokenKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Management => "management",
        }
    }
}

/// A role: a named set of policies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AclRole {
    pub id: AclRoleId,
    pub name: String,
    pub description: String,
    /// Names of policies.
    pub policies: Vec<String>,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

impl AclToken {
    /// Whether the token has expired at `now`.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-'
}

impl AclPolicy {
    /// Validates name, description and workloads. The rules are up to the author of their language.
    pub fn check(&self) -> Result<(), String> {
        check_name("policy", &self.name, is_plain, "letters, digits and -")?;
        check_description(&self.description)?;
        let Some(WorkloadScope { namespace, job_id, group, task }) = &self.workloads else { return Ok(()) };
        for (part, is_set, needed, has_needed) in [
            ("a job ID", !job_id.is_empty(), "a namespace", !namespace.is_empty()),
            ("a group", !group.is_empty(), "a job ID", !job_id.is_empty()),
            ("a task", !task.is_empty(), "a group", !group.is_empty()),
        ] {
            if is_set && !has_needed {
                return Err(format!("a policy for workloads that names {part} needs {needed}"));
            }
        }
        if namespace.is_empty() { Err("a policy for workloads needs a namespace".to_owned()) } else { Ok(()) }
    }
}

impl AclRole {
    /// Validates name, description and the number of policies.
    pub fn check(&self) -> Result<(), String> {
        check_name("role", &self.name, is_plain, "letters, digits and -")?;
        check_description(&self.description)?;
        if self.policies.is_empty() { Err("a role needs at least one policy".to_owned()) } else { Ok(()) }
    }
}
