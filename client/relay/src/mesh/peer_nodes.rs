//! What the servers say about the nodes at the other ends of links.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_catalog::{Catalog, Interest};
use orch_model::NodeId;
use orch_model::mesh::{MeshNode, MeshRecord, MeshTopic};
use parking_lot::Mutex;
use tokio::sync::watch;

/// `None` until a server has answered.
pub(super) type NodeReceiver = watch::Receiver<Option<MeshNode>>;
type NodeSender = watch::Sender<Option<MeshNode>>;

#[derive(Debug)]
pub(crate) struct PeerNodes {
    catalog: Arc<Catalog>,
    /// Each node has a channel of its own, so that a change wakes only its links.
    followed: Mutex<BTreeMap<NodeId, (Interest, NodeSender)>>,
}

impl PeerNodes {
    pub(super) fn new(catalog: Arc<Catalog>) -> Self {
        Self { catalog, followed: Mutex::default() }
    }

    pub(super) fn follow(&self, node: NodeId) -> NodeReceiver {
        let mut followed = self.followed.lock();
        let (_, record) = followed.entry(node).or_insert_with(|| {
            let interest = self.catalog.follow(&MeshTopic::Node(node).key());
            (interest, watch::Sender::new(self.record_of(node)))
        });
        record.subscribe()
    }

    /// Passes the changes of the catalogue on, and forgets the nodes without links.
    pub(crate) fn refresh(&self) {
        let mut followed = self.followed.lock();
        followed.retain(|_, (_, record)| !record.is_closed());
        for (node, (_, record)) in followed.iter() {
            let current = self.record_of(*node);
            record.send_if_modified(|known| std::mem::replace(known, current) != current);
        }
    }

    fn record_of(&self, node: NodeId) -> Option<MeshNode> {
        let record = self.catalog.mesh_record(&MeshTopic::Node(node).key())?;
        if let MeshRecord::Node(node) = *record { Some(node) } else { None }
    }
}
