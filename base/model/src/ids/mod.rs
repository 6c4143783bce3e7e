//! Ids, each with a type of its own, so that they cannot be confused.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

mod namespace_name;

use namespace_name::NamespaceName;

/// A text is not a valid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {what}: expected a UUID such as 5f0c7a1e-9b3d-4c55-8f0a-2d7b1c6e4a90")]
pub struct InvalidId {
    what: &'static str,
    text: String,
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Uuid);

        // The order of the bytes, without a call of `memcmp` for each step of a search. `Uuid::as_u128` would be
        // a call too: its crate is optimised for size.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                u128::from_be_bytes(*self.0.as_bytes()).cmp(&u128::from_be_bytes(*other.0.as_bytes()))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            pub const fn from_uuid(uuid: Uuid) -> Self {
                Self(uuid)
            }

            pub const fn as_uuid(&self) -> Uuid {
                self.0
            }

            /// The first eight hexadecimal digits, for lists.
            pub fn short(&self) -> String {
                let mut text = self.0.to_string();
                text.truncate(8);
                text
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                Uuid::try_parse(text).map(Self).map_err(|_| InvalidId { what: $what, text: text.to_owned() })
            }
        }
    };
}

uuid_id!(
    /// Id of an allocation.
    AllocId, "allocation id"
);
uuid_id!(
    /// Id of an evaluation.
    EvalId, "evaluation id"
);
uuid_id!(
    /// Id of a deployment.
    DeploymentId, "deployment id"
);
uuid_id!(
    /// Id of a client node. Generated with its data directory.
    NodeId, "node id"
);
uuid_id!(
    /// Id of a cluster. Generated when the cluster is formed, and checked by every RPC.
    ClusterId, "cluster id"
);
uuid_id!(
    /// Public id of an ACL token.
    AclTokenId, "accessor ID"
);
uuid_id!(
    /// Id of an ACL role.
    AclRoleId, "role ID"
);
uuid_id!(
    /// Id of a dynamic host volume.
    HostVolumeId, "host volume id"
);
uuid_id!(
    /// Id of a volume claim.
    VolumeClaimId, "volume claim id"
);
uuid_id!(
    /// Id of a root key.
    RootKeyId, "root key id"
);
uuid_id!(
    /// Id of a rule for logins.
    AclBindingRuleId, "ACL binding rule id"
);
uuid_id!(
    /// Id of a key that signs workload identities.
    SigningKeyId, "signing key id"
);
uuid_id!(
    /// Id of a plan. A plan that is sent again keeps its id.
    PlanId, "plan id"
);

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident($text:ty)) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(#[schemars(with = "String")] $text);

        impl $name {
            /// Creates the id without validation, which is part of admission.
            pub fn new(text: &str) -> Self {
                Self(text.into())
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }

            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::new("")
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self::new(text)
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self::new(&text)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }
    };
}

text_id!(
    /// ID of a job, unique in its namespace.
    JobId(Arc<str>)
);
text_id!(
    /// Name of a namespace.
    Namespace(NamespaceName)
);

impl Namespace {
    /// The namespace that always exists.
    pub const DEFAULT: &'static str = "default";
}

/// Identifies a job: its namespace and id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct JobKey {
    pub namespace: Namespace,
    pub job_id: JobId,
}

impl JobKey {
    pub fn new(namespace: &Namespace, job_id: &JobId) -> Self {
        Self { namespace: namespace.clone(), job_id: job_id.clone() }
    }
}

impl fmt::Display for JobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.job_id, self.namespace)
    }
}

/// Identifies one version of a job. A job that is purged and registered again counts its versions from 0 again, so the
/// key includes the index of its creation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct JobVersionKey {
    pub job: JobKey,
    /// The `create_index` of the job.
    pub created: StateIndex,
    pub version: u64,
}

/// Index of a change to the state of the cluster. Later changes have a higher index.
// The sum of a replicated base and the Raft log index. Restoring a backup raises the base, so the index never
// decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct StateIndex(pub u64);

impl StateIndex {
    /// Whether it is not set.
    pub const fn is_zero(&self) -> bool {
        self.0 == 0
    }
}

impl fmt::Display for StateIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Id of a server in Raft. Generated with its data directory and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftId(pub u64);

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A secret value, which `Debug` does not print.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret<T>(T);

impl<T> Secret<T> {
    pub const fn new(value: T) -> Self {
        Self(value)
    }

    /// The secret value.
    pub const fn reveal(&self) -> &T {
        &self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_id_is_an_error_that_shows_the_format() {
        let error = "xyz".parse::<AllocId>().unwrap_err();
        assert!(error.to_string().starts_with("\"xyz\" is not a valid allocation id"), "{error}");
    }

    #[test]
    fn debug_output_does_not_show_secrets() {
        assert_eq!(format!("{:?}", Secret::new("hunter2")), "<redacted>");
    }

    #[test]
    fn ids_are_compact_in_documents_and_text_in_json() {
        let id = NodeId::from_uuid(Uuid::from_u128(7));
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"00000000-0000-0000-0000-000000000007\"");
        assert_eq!(rmp_serde::to_vec_named(&id).unwrap().len(), 18);
    }
}
