//! Messages between the agent and its server, and their conversion to and from frames.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_failure::ErrorChain;
use orch_model::allocation::AllocUpdate;
use orch_model::{AllocId, Allocation, Job, JobVersionKey, StateIndex, document};
use orch_proto::v1;
use tracing::error;
use uuid::Uuid;

use crate::config::ShutdownDrain;

/// An event for the agent's loop.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// A server accepted the client.
    Opened { cluster_id: String },
    /// The servers have announced a change of the CAs, or of whether requests need a token.
    Security,
    /// RPC addresses of the servers.
    Servers(Vec<String>),
    /// All allocations of this node, each with the index at which its desired state last changed.
    Inventory {
        index: StateIndex,
        items: BTreeMap<AllocId, StateIndex>,
        /// Allocations whose status the servers don't know, because the node was disconnected.
        unknown: Vec<AllocId>,
    },
    /// Allocations have changed.
    Delta(AllocDelta),
    /// The servers have committed all updates up to this sequence number.
    Committed(u64),
    /// The servers have begun to drain this node, as the agent asked.
    Draining,
    /// The connection was lost.
    Closed,
}

/// Changes of this node's allocations, up to `index`.
#[derive(Debug, Default)]
pub(crate) struct AllocDelta {
    pub(crate) index: StateIndex,
    /// New and changed allocations, without their jobs.
    pub(crate) allocs: Vec<Allocation<JobVersionKey>>,
    /// Job versions that were not sent in this session before.
    pub(crate) jobs: Vec<Arc<Job>>,
    pub(crate) removed: Vec<AllocId>,
    /// Job versions that the server sends again if an allocation needs them.
    pub(crate) released_jobs: Vec<JobVersionKey>,
}

/// A message of the agent to the server. Lost if the connection changes before it is sent.
#[derive(Debug)]
pub(crate) enum ClientMessage {
    /// Requests allocations of the inventory.
    Need(Vec<AllocId>),
    /// Reports the status of allocations.
    Updates(UpdateBatch),
    /// Asks for a drain of this node.
    Drain(ShutdownDrain),
}

/// Status updates, which the servers commit together.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UpdateBatch {
    pub(crate) sequence: u64,
    pub(crate) updates: BTreeMap<AllocId, AllocUpdate>,
}

impl ClientMessage {
    pub(super) fn into_frame(self) -> v1::client_frame::Frame {
        match self {
            Self::Need(allocs) => {
                v1::client_frame::Frame::Need(v1::Need { alloc_ids: allocs.into_iter().map(alloc_bytes).collect() })
            }
            Self::Updates(batch) => v1::client_frame::Frame::Updates(v1::Updates {
                sequence: batch.sequence,
                updates: batch.updates.values().filter_map(encode::<AllocUpdate>).collect(),
            }),
            Self::Drain(drain) => v1::client_frame::Frame::Drain(v1::Drain {
                deadline_ns: drain.deadline.to_nanos().0,
                ignore_system_jobs: drain.ignore_system_jobs,
            }),
        }
    }
}

/// Encodes a document. Failures are logged, and the document is not sent.
pub(super) fn encode<T: serde::Serialize>(value: &T) -> Option<Vec<u8>> {
    document::encode(value)
        .inspect_err(|failure| error!(error = ErrorChain(failure).to_string(), "cannot encode a message to the server"))
        .ok()
}

pub(super) fn inventory(frame: &v1::Inventory) -> SessionEvent {
    let items = frame.items.iter().filter_map(|item| {
        let id = alloc_id(&item.alloc_id)?;
        Some((id, StateIndex(item.alloc_modify_index)))
    });
    let unknown = frame.unknown.iter().filter_map(|bytes| alloc_id(bytes)).collect();
    SessionEvent::Inventory { index: StateIndex(frame.index), items: items.collect(), unknown }
}

pub(super) fn delta(frame: &v1::Allocs) -> SessionEvent {
    let v1::Allocs { index, allocs, jobs, removed, released_jobs } = frame;
    SessionEvent::Delta(AllocDelta {
        index: StateIndex(*index),
        allocs: allocs.iter().filter_map(|bytes| decode(bytes)).collect(),
        jobs: jobs.iter().filter_map(|bytes| decode(bytes).map(Arc::new)).collect(),
        removed: removed.iter().filter_map(|bytes| alloc_id(bytes)).collect(),
        released_jobs: released_jobs.iter().filter_map(|bytes| decode(bytes)).collect(),
    })
}

pub(super) fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    document::decode(bytes)
        .inspect_err(|failure| {
            error!(error = ErrorChain(failure).to_string(), "cannot decode a message from the server")
        })
        .ok()
}

pub(super) fn alloc_id(bytes: &[u8]) -> Option<AllocId> {
    match Uuid::from_slice(bytes) {
        Ok(id) => Some(AllocId::from_uuid(id)),
        Err(error) => {
            error!(%error, "server sent an invalid allocation ID");
            None
        }
    }
}

pub(super) fn alloc_bytes(id: AllocId) -> Vec<u8> {
    id.as_uuid().as_bytes().to_vec()
}
