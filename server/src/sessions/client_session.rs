//! Serves one open client session: stores what the client reports, and sends it changed allocations and services.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::load::LoadReport;
use orch_model::node::{DrainDeadline, NodeDescription, NodeStatus};
use orch_model::{AllocId, Allocation, Nanos, NodeId, StateIndex, document};
use orch_proto::v1::server_frame::Frame;
use orch_proto::v1::{
    Allocs, ClientFrame, Close, Drain, Empty, Inventory, InventoryItem, Need, Security, Updates, client_frame,
};
use orch_state::commands::{DescribeNode, DrainRequest, NodeTransition, NodeTransitions, SetDrain};
use orch_state::{Command, State};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, mpsc, watch};
use tonic::Streaming;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::mesh::CertificateRequests;
use super::reporter::is_given_up;
use super::sent_jobs::SentJobs;
use super::services::Subscription;
use super::{Session, SessionContext, UnsentChanges, withheld};

/// Received frames that wait to be processed; when full, reading pauses.
const QUEUED_FRAMES: usize = 256;

/// Time for a client to receive the reason why its session ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Approximate size limit of a frame with allocations.
const FRAME_BYTES: usize = 1 << 20;

pub(crate) struct ServedSession<'a> {
    context: &'a SessionContext,
    session: Arc<Session>,
    /// Index of the last inventory. The client requests the changes until then itself.
    inventory_index: StateIndex,
    jobs: SentJobs,
    frames: mpsc::Receiver<client_frame::Frame>,
    /// A frame that was taken from `frames` but not processed yet.
    next: Option<client_frame::Frame>,
    /// Rules that all servers must know before this node's reports are stored whole; 0 if nothing was left out.
    withheld_until: u16,
    security: watch::Receiver<Security>,
}

impl ServedSession<'_> {
    /// Serves the session until it ends.
    ///
    /// Frames are read even while an earlier one waits for its commit. So a client never seems silent because this
    /// server is busy.
    pub(crate) async fn serve(
        context: &SessionContext,
        session: &Arc<Session>,
        inventory_index: StateIndex,
        incoming: Streaming<ClientFrame>,
    ) {
        let (queue, frames) = mpsc::channel(QUEUED_FRAMES);
        let mut open = ServedSession {
            context,
            session: Arc::clone(session),
            inventory_index,
            jobs: SentJobs::default(),
            frames,
            next: None,
            withheld_until: 0,
            security: context.security.subscribe(),
        };
        let services = Subscription::new(&context.services, session.node_id);
        let follows_metered = Notify::new();
        let certificates = CertificateRequests::default();
        let read = async {
            read(incoming, context, session, &services, &follows_metered, &certificates, queue).await;
            // Frames that were queued before the client closed its stream are still processed.
            std::future::pending::<()>().await;
        };
        let reason = tokio::select! {
            // In this order, so that a leaving client gets its confirmation before its session counts as replaced.
            biased;
            () = open.process_frames() => return,
            () = read => return,
            () = send_services(&services, session) => return,
            () = send_metered(context, session, &follows_metered) => return,
            () = certificates.serve(context, session) => return,
            () = session.ended.cancelled() => "the session was replaced, or this server cannot reach the leader",
            () = context.shutdown.cancelled() => "this server is stopping",
        };
        // If the client does not read in time, its stream just ends.
        drop(tokio::time::timeout(CLOSE_TIMEOUT, open.close(reason)).await);
    }

    async fn process_frames(&mut self) {
        let session = Arc::clone(&self.session);
        let store = &self.context.store;
        loop {
            let is_open = tokio::select! {
                frame = next_frame(&mut self.next, &mut self.frames) => match frame {
                    Some(frame) => self.process(frame).await,
                    None => false,
                },
                () = session.changed() => self.send_changes().await,
                security = next_security(&mut self.security) => session.send(Frame::Security(security)).await,
                () = store.wait_rules(self.withheld_until), if self.withheld_until > 0 => {
                    self.close("all servers can store now what this node reports, so it reports again").await;
                    false
                }
            };
            if !is_open {
                return;
            }
        }
    }

    async fn close(&self, reason: &str) {
        let close = Close { reason: reason.into(), go_elsewhere: true, refused: false, is_copy: false };
        self.session.send(Frame::Close(close)).await;
    }

    /// Returns `false` if the session has ended.
    async fn process(&mut self, frame: client_frame::Frame) -> bool {
        match frame {
            client_frame::Frame::Need(need) => self.send_needed(&need).await,
            client_frame::Frame::Updates(updates) => self.store_updates(updates).await,
            client_frame::Frame::Description(bytes) => self.store_description(&bytes).await,
            client_frame::Frame::Leaving(_) => self.mark_left().await,
            client_frame::Frame::Drain(drain) => self.drain_node(drain).await,
            client_frame::Frame::Restarting(_)
            | client_frame::Frame::Beat(_)
            | client_frame::Frame::Follow(_)
            | client_frame::Frame::FollowMetered(_)
            | client_frame::Frame::Mesh(_)
            | client_frame::Frame::Load(_)
            | client_frame::Frame::Hello(_) => true,
        }
    }

    /// Drains the node, because its agent is about to leave. It stays ineligible afterwards.
    async fn drain_node(&self, drain: Drain) -> bool {
        let node_id = self.session.node_id;
        let request = DrainRequest {
            deadline: DrainDeadline::from_nanos(Nanos(drain.deadline_ns)),
            ignore_system_jobs: drain.ignore_system_jobs,
        };
        let meta = [("message".to_owned(), "its agent is shutting down".to_owned())].into();
        let command = Command::SetDrain(SetDrain { node_id, drain: Some(request), mark_eligible: false, meta });
        match self.context.consensus.propose(command).await {
            Ok(_) => self.session.send(Frame::Draining(Empty {})).await,
            Err(error) => {
                // The client asks again in its next session.
                debug!(%node_id, %error, "cannot drain the node of a leaving client");
                self.close(&error.to_string()).await;
                false
            }
        }
    }

    /// Marks the node as down without the brake, which only guards against mistaken silence.
    async fn mark_left(&self) -> bool {
        let node_id = self.session.node_id;
        let transition = NodeTransition {
            node_id,
            epoch: self.session.epoch,
            status: NodeStatus::Down,
            description: "its agent left".into(),
            left: true,
        };
        let seed = Uuid::new_v4().as_u64_pair().0;
        let command = Command::NodeTransitions(NodeTransitions { transitions: vec![transition], seed });
        let reason = match self.context.consensus.propose(command).await {
            Ok(_) => {
                info!(%node_id, "client left");
                "the node has left".to_owned()
            }
            Err(error) => {
                warn!(%node_id, %error, "cannot store that a client left: it is given up after missed heartbeats");
                error.to_string()
            }
        };
        self.session.send(Frame::Close(Close { reason, go_elsewhere: false, refused: false, is_copy: false })).await;
        false
    }

    /// Stores updates, together with those that are already queued behind them.
    async fn store_updates(&mut self, mut updates: Updates) -> bool {
        while let Ok(frame) = self.frames.try_recv() {
            match frame {
                client_frame::Frame::Updates(more) => {
                    updates.sequence = more.sequence;
                    updates.updates.extend(more.updates);
                }
                other => {
                    self.next = Some(other);
                    break;
                }
            }
        }
        let decoded: Result<Vec<AllocUpdate>, _> = updates.updates.iter().map(|bytes| decode(bytes)).collect();
        let mut decoded = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                warn!(node_id = %self.session.node_id, %error, "invalid allocation update from a client");
                return false;
            }
        };
        let rules = self.context.store.snapshot().rules();
        for update in &mut decoded {
            self.withheld_until = self.withheld_until.max(withheld::remove_unknown(update, rules));
        }
        let committed = self.context.updates.submit(self.session.node_id, decoded).await;
        match committed {
            Ok(()) => self.session.send(Frame::Acked(updates.sequence)).await,
            Err(error) => {
                // The client sends updates again in its next session until they are acknowledged.
                debug!(node_id = %self.session.node_id, %error, "cannot store the allocation updates of a client");
                self.close(&error.to_string()).await;
                false
            }
        }
    }

    async fn store_description(&mut self, bytes: &[u8]) -> bool {
        let mut description: NodeDescription = match decode(bytes) {
            Ok(description) => description,
            Err(error) => {
                warn!(node_id = %self.session.node_id, %error, "invalid node description from a client");
                return false;
            }
        };
        self.context.prepare_description(&mut description);
        let command = Command::DescribeNode(DescribeNode {
            node_id: self.session.node_id,
            epoch: self.session.epoch,
            description: Arc::new(description),
        });
        match self.context.consensus.propose(command).await {
            Ok(_) => true,
            Err(error) => {
                debug!(node_id = %self.session.node_id, %error, "cannot store the node description of a client");
                self.close(&error.to_string()).await;
                false
            }
        }
    }

    async fn send_needed(&mut self, need: &Need) -> bool {
        let state = self.context.store.snapshot();
        let allocs: Vec<_> = need
            .alloc_ids
            .iter()
            .filter_map(|bytes| state.alloc(&alloc_id(bytes)?))
            .filter(|alloc| alloc.node_id == self.session.node_id)
            .cloned()
            .collect();
        self.send_allocs(&state, allocs, Vec::new()).await
    }

    /// Sends unsent changes.
    async fn send_changes(&mut self) -> bool {
        let unsent = self.session.take_unsent();
        let state = self.context.store.snapshot();
        // Changes do not name the allocations that a restore has removed. The client would start those of the backup
        // beside them, and without their data.
        let was_restored = state.meta().index_base > self.inventory_index.0;
        let ids = match unsent {
            UnsentChanges::Allocs(ids) if !was_restored => ids.into_iter().collect::<BTreeSet<_>>(),
            UnsentChanges::Allocs(_) | UnsentChanges::Everything => {
                self.inventory_index = state.last_index();
                return self.session.send(Frame::Inventory(inventory(&state, &self.session.node_id))).await;
            }
        };
        let mut changed = Vec::new();
        let mut removed = Vec::new();
        for id in ids {
            match state.alloc(&id) {
                Some(alloc) if alloc.alloc_modify_index > self.inventory_index => changed.push(Arc::clone(alloc)),
                Some(_) => {}
                None => removed.push(id),
            }
        }
        if changed.is_empty() && removed.is_empty() {
            return true;
        }
        self.send_allocs(&state, changed, removed).await
    }

    async fn send_allocs(&mut self, state: &State, allocs: Vec<Arc<Allocation>>, removed: Vec<AllocId>) -> bool {
        let node = state.node(&self.session.node_id).filter(|node| node.session.epoch >= self.session.epoch);
        if node.is_some_and(|node| is_given_up(node.status)) {
            // A client that hangs would read the stops of its lost allocations later, although its return takes them back.
            self.close("the node was given up, so it opens a new session").await;
            return false;
        }
        let mut frame = Allocs { index: state.last_index().0, ..Allocs::default() };
        frame.removed.extend(removed.iter().map(|id| id.as_uuid().as_bytes().to_vec()));
        let released = self.jobs.release_unused(state, &self.session.node_id);
        frame.released_jobs.extend(released.iter().filter_map(|version| document::encode(version).ok()));
        let mut size = 0;
        for alloc in allocs {
            let key = alloc.job.version_key();
            if !self.jobs.contains(&key) {
                match self.context.job_documents.get(&key, &alloc.job) {
                    Ok(job) => {
                        size += job.len();
                        frame.jobs.push(job);
                        self.jobs.insert(key);
                    }
                    Err(error) => warn!(alloc_id = %alloc.id, %error, "cannot encode a job for a client"),
                }
            }
            match document::encode(&alloc.to_record()) {
                Ok(alloc) => {
                    size += alloc.len();
                    frame.allocs.push(alloc);
                }
                Err(error) => warn!(alloc_id = %alloc.id, %error, "cannot encode an allocation for a client"),
            }
            if size >= FRAME_BYTES {
                let full = std::mem::replace(&mut frame, Allocs { index: state.last_index().0, ..Allocs::default() });
                size = 0;
                if !self.session.send(Frame::Allocs(full)).await {
                    return false;
                }
            }
        }
        self.session.send(Frame::Allocs(frame)).await
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, document::Error> {
    document::decode(bytes)
}

/// All allocations of a node, for its client to compare with its own.
pub(crate) fn inventory(state: &State, node: &NodeId) -> Inventory {
    let bytes = |alloc: &Allocation| alloc.id.as_uuid().as_bytes().to_vec();
    let items = state
        .allocs_of_node(node)
        .map(|alloc| InventoryItem { alloc_id: bytes(alloc), alloc_modify_index: alloc.alloc_modify_index.0 })
        .collect();
    let is_unknown =
        |alloc: &&Arc<Allocation>| alloc.client_status == ClientStatus::Unknown || withheld::may_be_incomplete(alloc);
    let unknown = state.allocs_of_node(node).filter(is_unknown);
    Inventory { index: state.last_index().0, items, unknown: unknown.map(|alloc| bytes(alloc)).collect() }
}

pub(super) fn alloc_id(bytes: &[u8]) -> Option<AllocId> {
    Uuid::from_slice(bytes).ok().map(AllocId::from_uuid)
}

/// Queues frames until the client closes its stream. Heartbeats, restarts, load and subscriptions bypass the queue.
async fn read(
    mut incoming: Streaming<ClientFrame>,
    SessionContext { sessions, load, store, .. }: &SessionContext,
    session: &Session,
    services: &Subscription<'_>,
    follows_metered: &Notify,
    certificates: &CertificateRequests,
    queue: mpsc::Sender<client_frame::Frame>,
) {
    while let Ok(Some(frame)) = incoming.message().await {
        sessions.record_frame(session);
        let Some(frame) = frame.frame else { continue };
        let is_open = match frame {
            client_frame::Frame::Beat(beat) => {
                session.reply_to_heartbeat(&beat);
                true
            }
            client_frame::Frame::Restarting(_) => {
                sessions.record_restart(session);
                true
            }
            client_frame::Frame::Follow(request) => {
                services.follow(request);
                true
            }
            client_frame::Frame::FollowMetered(_) => {
                follows_metered.notify_one();
                true
            }
            client_frame::Frame::Mesh(request) => {
                certificates.add(request, session.node_id, &store.snapshot());
                true
            }
            client_frame::Frame::Load(bytes) => {
                // A newer client may report kinds of load that this server does not know.
                decode(&bytes)
                    .into_iter()
                    .for_each(|report| load.put(LoadReport { node: session.node_id, load: report }));
                true
            }
            other => queue.send(other).await.is_ok(),
        };
        if !is_open {
            return;
        }
    }
}

/// Sends changes of the followed services. Never returns: frames that the client has sent are processed even if its
/// connection is closed.
async fn send_services(services: &Subscription<'_>, session: &Session) {
    loop {
        for frame in services.next_frames().await {
            session.send(Frame::Services(frame)).await;
        }
    }
}

/// Sends the metered services once the client asks for them. Never returns.
async fn send_metered(context: &SessionContext, session: &Session, asked: &Notify) {
    asked.notified().await;
    let mut list = context.metered.subscribe();
    while list.changed().await.is_ok() {
        let newest = list.borrow_and_update().clone();
        if let Some(newest) = newest {
            session.send(Frame::Metered(newest.to_vec())).await;
        }
    }
    std::future::pending().await
}

async fn next_frame(
    next: &mut Option<client_frame::Frame>,
    frames: &mut mpsc::Receiver<client_frame::Frame>,
) -> Option<client_frame::Frame> {
    match next.take() {
        Some(frame) => Some(frame),
        None => frames.recv().await,
    }
}

/// Waits for an announcement that the client has not received.
async fn next_security(announced: &mut watch::Receiver<Security>) -> Security {
    if announced.changed().await.is_ok() {
        return announced.borrow_and_update().clone();
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
