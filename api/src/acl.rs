//! Policies, tokens and roles of access control.

use std::borrow::Cow;

use orch_go_json::GoJson;
use orch_model::acl::{AclPolicy as StoredPolicy, AclRole as StoredRole, AclToken as StoredToken, WorkloadScope};
use orch_model::ids::Secret;
use orch_model::{Nanos, StateIndex};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::json::{Blob, Time};

/// A duration that is written as a text such as `1h0m0s`, or as an empty text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TextDuration(pub Nanos);

impl Serialize for TextDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 == Nanos::ZERO { serializer.serialize_str("") } else { serializer.collect_str(&self.0) }
    }
}

impl<'de> Deserialize<'de> for TextDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        if value == "" {
            return Ok(Self::default());
        }
        serde_json::from_value(value).map(Self).map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for TextDuration {
    fn schema_name() -> Cow<'static, str> {
        "TextDuration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Duration such as \"1h30m0s\". Requests may also contain nanoseconds.",
            "type": ["string", "integer"],
        })
    }
}

orch_go_json::plain_fields!(TextDuration);

/// A policy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclPolicy {
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its text, in HCL or JSON.
    pub rules: String,
    /// Its rules as JSON.
    #[json(rename = "RulesJSON")]
    pub rules_json: Option<Value>,
    /// The workloads that have it without a token.
    #[json(rename = "JobACL")]
    pub job_acl: Option<JobAcl>,
    /// Hash of its content.
    pub hash: Blob,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A policy in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclPolicyListStub {
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// The workloads that have it without a token.
    #[json(rename = "JobACL")]
    pub job_acl: Option<JobAcl>,
    /// Hash of its content.
    pub hash: Blob,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// Tasks: all of a namespace, a job, a group, or one.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobAcl {
    /// Their namespace.
    pub namespace: String,
    /// ID of their job; empty for all.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Their group; empty for all.
    pub group: String,
    /// Name of the task; empty for all.
    pub task: String,
}

/// A token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclToken {
    /// Its public ID.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
    /// The secret to send with requests.
    #[json(rename = "SecretID")]
    pub secret_id: Secret<String>,
    /// Its name.
    pub name: String,
    /// `client` or `management`.
    pub r#type: String,
    /// Names of its policies.
    pub policies: Vec<String>,
    /// Its roles.
    pub roles: Vec<AclTokenRoleLink>,
    /// Whether it is valid in all regions.
    pub global: bool,
    /// Hash of its content.
    pub hash: Blob,
    /// When it was created.
    pub create_time: Time,
    /// When it expires.
    pub expiration_time: Time,
    /// Time until it expires, in requests.
    #[json(rename = "ExpirationTTL")]
    pub expiration_ttl: TextDuration,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A token in a list, without its secret.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclTokenListStub {
    /// Its public ID.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
    /// Its name.
    pub name: String,
    /// `client` or `management`.
    pub r#type: String,
    /// Names of its policies.
    pub policies: Vec<String>,
    /// Its roles.
    pub roles: Vec<AclTokenRoleLink>,
    /// Whether it is valid in all regions.
    pub global: bool,
    /// Hash of its content.
    pub hash: Blob,
    /// When it was created.
    pub create_time: Time,
    /// When it expires.
    pub expiration_time: Time,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A role of a token. Requests name it by ID or name.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclTokenRoleLink {
    /// ID of the role.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
}

/// A role: a named set of policies.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclRole {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its policies.
    pub policies: Vec<AclRolePolicyLink>,
    /// Hash of its content.
    pub hash: Blob,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A policy of a role.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclRolePolicyLink {
    /// Its name.
    pub name: String,
}

/// A request for the first token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AclBootstrapRequest {
    /// The secret of the new token, a UUID; default: a random one.
    pub bootstrap_secret: Secret<String>,
}

/// What the token of a request permits.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CallerPermissions {
    /// Whether it permits everything.
    pub management: bool,
    /// Public ID of the token; empty without one.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
    /// When the token expires.
    pub expiration_time: Time,
    /// Its policies, those of its roles included.
    pub policies: Vec<PolicyText>,
    /// The task that the token identifies; `null` for ACL tokens.
    pub task: Option<CallerTask>,
}

/// A task that has sent a request.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CallerTask {
    /// Namespace of its job.
    pub namespace: String,
    /// ID of its job; of the parent for a dispatched or periodic one.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of its group.
    pub group: String,
    /// Its name.
    pub task: String,
}

/// The text of a policy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PolicyText {
    /// Name of the policy.
    pub name: String,
    /// Its rules, in HCL or JSON.
    pub rules: String,
}

impl JobAcl {
    fn of(scope: &WorkloadScope) -> Self {
        let WorkloadScope { namespace, job_id, group, task } = scope;
        Self { namespace: namespace.to_string(), job_id: job_id.to_string(), group: group.clone(), task: task.clone() }
    }

    fn to_model(&self) -> WorkloadScope {
        let Self { namespace, job_id, group, task } = self;
        WorkloadScope {
            namespace: namespace.as_str().into(),
            job_id: job_id.as_str().into(),
            group: group.clone(),
            task: task.clone(),
        }
    }
}

impl AclPolicy {
    /// A stored policy. Its hash and its rules as JSON are up to the caller.
    pub fn of(policy: &StoredPolicy) -> Self {
        let StoredPolicy { name, description, rules, workloads, create_index, modify_index } = policy;
        Self {
            name: name.clone(),
            description: description.clone(),
            rules: rules.clone(),
            job_acl: workloads.as_ref().map(JobAcl::of),
            create_index: create_index.0,
            modify_index: modify_index.0,
            ..Self::default()
        }
    }

    /// The policy to store.
    pub fn to_model(&self) -> StoredPolicy {
        let workloads = self.job_acl.as_ref().filter(|scope| **scope != JobAcl::default());
        StoredPolicy {
            name: self.name.clone(),
            description: self.description.clone(),
            rules: self.rules.clone(),
            workloads: workloads.map(JobAcl::to_model),
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        }
    }

    /// Its row in a list.
    pub fn stub(self) -> AclPolicyListStub {
        let Self { name, description, rules: _, rules_json: _, job_acl, hash, create_index, modify_index } = self;
        AclPolicyListStub { name, description, job_acl, hash, create_index, modify_index }
    }
}

impl AclToken {
    /// A stored token without its secret. Names of its roles are up to the caller.
    pub fn of(token: &StoredToken) -> Self {
        Self {
            accessor_id: token.accessor.to_string(),
            secret_id: Secret::default(),
            name: token.name.clone(),
            r#type: token.kind.as_str().to_owned(),
            policies: token.policies.clone(),
            roles: token.roles.iter().map(|id| AclTokenRoleLink { id: id.to_string(), name: String::new() }).collect(),
            global: token.global,
            hash: Blob::default(),
            create_time: token.created.into(),
            expiration_time: token.expires.unwrap_or_default().into(),
            expiration_ttl: TextDuration(token.expires.map_or(Nanos::ZERO, |expires| expires.since(token.created))),
            create_index: token.create_index.0,
            modify_index: token.modify_index.0,
        }
    }

    /// Its row in a list.
    pub fn stub(self) -> AclTokenListStub {
        AclTokenListStub {
            accessor_id: self.accessor_id,
            name: self.name,
            r#type: self.r#type,
            policies: self.policies,
            roles: self.roles,
            global: self.global,
            hash: self.hash,
            create_time: self.create_time,
            expiration_time: self.expiration_time,
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }
}

impl AclRole {
    /// A stored role. Its hash is up to the caller.
    pub fn of(role: &StoredRole) -> Self {
        let StoredRole { id, name, description, policies, create_index, modify_index } = role;
        Self {
            id: id.to_string(),
            name: name.clone(),
            description: description.clone(),
            policies: policies.iter().map(|name| AclRolePolicyLink { name: name.clone() }).collect(),
            hash: Blob::default(),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}
