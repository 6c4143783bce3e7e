//! The parts of a backup while they arrive, and the record of past restores.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;

use orch_model::Timestamp;
use orch_model::document::binary;
use orch_model::ids::ClusterId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Size of a part in bytes; only the last part is smaller.
pub const PART_BYTES: usize = 1 << 20;

/// One part of a backup's `state.bin`. The last part restores the backup.
///
/// Other commands still apply between the parts, but the last part takes back what they have asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// ID of the restore.
    pub id: Uuid,
    /// Position of the part, from 0.
    pub part: u32,
    /// Number of parts.
    pub parts: u32,
    #[serde(with = "binary")]
    pub data: Arc<[u8]>,
}

/// An unfinished restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingRestore {
    /// Time of the last part.
    pub(crate) touched: Timestamp,
    /// The parts received so far: consecutive, from the first on.
    pub(crate) parts: Vec<RestoreState>,
}

/// Record of the backups that have replaced the state of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// ID of the last completed restore.
    pub id: Uuid,
    /// Other clusters whose backups were restored here. Their clients belong to this cluster now.
    pub clusters: BTreeSet<ClusterId>,
    /// The index of the newest restored backup of each of them. Since rules 10.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub known_until: BTreeMap<ClusterId, orch_model::StateIndex>,
    /// Nodes that may have mounted a CSI volume after the backup was made, and have not said otherwise.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed: BTreeSet<orch_model::NodeId>,
}

/// Reads the parts of a backup as one stream.
pub(crate) struct BackupReader<'a> {
    rest: &'a [u8],
    next: std::slice::Iter<'a, RestoreState>,
}

impl<'a> BackupReader<'a> {
    pub(crate) fn of(parts: &'a [RestoreState]) -> Self {
        Self { rest: &[], next: parts.iter() }
    }
}

impl Read for BackupReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(part) = self.next.next() else { return Ok(0) };
            self.rest = &part.data;
        }
        self.rest.read(buffer)
    }
}
