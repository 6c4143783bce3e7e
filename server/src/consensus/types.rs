//! The types with which openraft is instantiated.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use orch_state::entry::EntryError;
pub(crate) use orch_state::forwarded::EntryResult;
use orch_state::{Entry, State};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Proposal,
        R = EntryResult,
        NodeId = u64,
        Node = Member,
);

/// Membership of the cluster, as the log replicates it.
pub(super) type RaftMembership = openraft::Membership<u64, Member>;

/// Rules version assumed for members that predate the `rules` field.
const LEGACY_RULES: u16 = 4;

/// Description of a server in the replicated membership.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    pub name: String,
    pub rpc_addr: String,
    pub http_addr: String,
    pub datacenter: String,
    pub region: String,
    /// Version of orch.
    pub version: String,
    /// The newest supported rules version of the replicated state; 0 from servers that predate this field.
    pub rules: u16,
}

impl Member {
    /// The newest rules version that this server supports.
    pub fn supported_rules(&self) -> u16 {
        if self.rules == 0 { LEGACY_RULES } else { self.rules }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.rpc_addr)
    }
}

/// A log entry in encoded form, decoded at most once.
#[derive(Clone)]
pub(crate) struct Proposal {
    encoded: Bytes,
    entry: OnceLock<Arc<Entry>>,
}

impl Proposal {
    /// `encoded` must be the encoding of `entry`.
    pub(crate) fn new(entry: Arc<Entry>, encoded: Vec<u8>) -> Self {
        Self { encoded: encoded.into(), entry: OnceLock::from(entry) }
    }

    /// Size of the encoded entry in bytes.
    pub(super) fn len(&self) -> usize {
        self.encoded.len()
    }

    pub(crate) fn entry(&self) -> Result<Arc<Entry>, EntryError> {
        if let Some(entry) = self.entry.get() {
            return Ok(Arc::clone(entry));
        }
        let entry = Arc::new(Entry::decode(&self.encoded)?);
        Ok(Arc::clone(self.entry.get_or_init(|| entry)))
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.encoded.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.encoded.len())
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encoded)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { encoded: Bytes::deserialize(deserializer)?, entry: OnceLock::new() })
    }
}

/// A complete snapshot file.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub path: std::path::PathBuf,
    /// Content of the file, if it has already been read.
    pub state: Option<Arc<State>>,
}
