//! The codes of failed requests. Programs decide by these, and the text of an error is only for users.

use serde::{Deserialize, Serialize};

/// The header of a response that has the code.
pub const HEADER: &str = "x-orch-error";

macro_rules! error_codes {
    ($($variant:ident $name:literal $meaning:literal,)*) => {
        /// Why a request has failed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $(#[doc = $meaning] #[serde(rename = $name)] $variant,)*
            /// The response has no code, or one of a newer version.
            #[serde(other)]
            Unknown,
        }

        impl ErrorCode {
            /// Each code with its name and its meaning.
            pub const ALL: &[(Self, &str, &str)] = &[$((Self::$variant, $name, $meaning),)*];

            /// The value of the header.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Unknown => "unknown",
                }
            }
        }
    };
}

error_codes! {
    Invalid "invalid" "The request is wrong, and fails again if it is repeated",
    NotFound "not_found" "The object does not exist",
    Conflict "conflict" "The object is not in the state that the request expects",
    Forbidden "forbidden" "A quota or a setting forbids the request",
    RateLimited "rate_limited" "A limit is reached; the request may succeed later",
    NotImplemented "not_implemented" "The agent or its driver does not support the request",
    NoLeader "no_leader" "The cluster has no leader; nothing was changed",
    OutcomeUnknown "outcome_unknown" "The write may have been applied",
    Unavailable "unavailable" "A server, node or task does not respond",
    Internal "internal" "The agent has failed",
    PermissionDenied "permission_denied" "The token is missing, or lacks a capability",
    NeedsOwner "needs_owner" "The cluster is private, and the caller is not its owner",
    InvalidToken "invalid_token" "The token is unknown, or has expired",
    NeedsLocalToken "needs_local_token" "The client has no server, and accepts only its local token",
    NeedsHttps "needs_https" "The agent takes no plain HTTP from this machine",
    NeedsUpgrade "needs_upgrade" "The path speaks another protocol, such as websocket",
    AclDisabled "acl_disabled" "Access control is off",
    UnknownRoute "unknown_route" "The agent has no such path; it may be too old",
    UnknownRegion "unknown_region" "The region is not joined to this one",
    NoServer "no_server" "The client has no connection to a server",
    NoPathToNode "no_path_to_node" "The node has no connection to a server",
    NothingToRetry "nothing_to_retry" "The job has no failed or skipped group",
    VolumeNameTaken "volume_name_taken" "No node can hold the volume, and one has another of its name",
    VolumeConstraint "volume_constraint" "No node can hold the volume, and one fails its constraints",
}

impl ErrorCode {
    /// The code with this name in the header.
    pub fn of_name(name: &[u8]) -> Self {
        let found = Self::ALL.iter().find(|(_, known, _)| known.as_bytes() == name);
        found.map_or(Self::Unknown, |(code, ..)| *code)
    }
}
