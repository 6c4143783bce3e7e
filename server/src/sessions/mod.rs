//! Client sessions of this server: the open connections, which changes they still have to send, and when each client
//! was last heard.
//!
//! A session sends only the allocations that have changed. It begins with the client's inventory, which settles what
//! runs there, so a node is `ready` as soon as its session is registered.
//!
//! Silence is measured with a clock that stands still while this server is paused, so a server that was stopped or
//! overloaded does not take its clients for lost. A client with a `heartbeat_interval` announces its next heartbeat in
//! each one, and the server allows for that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use orch_api::fleet::NodeContact;
use orch_model::Timestamp;
use orch_model::node::{MAX_HEARTBEAT_INTERVAL, silence_allowance};
use orch_model::{AllocId, NodeId};
use orch_proto::heartbeat::Preamble;
use orch_proto::v1::{Beat, Empty, ServerFrame, server_frame::Frame};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::clock::AwakeClock;
use crate::consensus::Store;
use crate::metrics;
use crate::transport::byte_stream::Connection;

pub mod alloc_updates;
pub(crate) mod client_session;
mod context;
mod copies;
pub mod heartbeats;
pub mod job_documents;
mod leader_clock;
pub mod load;
mod mesh;
pub mod metered;
pub mod reporter;
pub mod reports;
mod sent_jobs;
pub mod services;
mod withheld;

pub use context::SessionContext;

const CLOCK_TICK: Duration = Duration::from_secs(1);

/// Time for a client to open a requested byte stream.
const OPEN_STREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to open it for a client with a `heartbeat_interval`, whose link may be slow and full of a download.
const FAR_OPEN_STREAM_TIMEOUT: Duration = Duration::from_secs(20);

/// The client sessions of this server, at most one per node.
#[derive(Debug, Default)]
pub struct Sessions {
    /// Clock for heartbeats on connections of their own. The heartbeat thread ticks it.
    pub heartbeat_clock: AwakeClock,
    /// Clock for frames. The main runtime, which reads them, ticks it.
    frame_clock: AwakeClock,
    sessions: Mutex<BTreeMap<NodeId, Arc<Session>>>,
    /// Byte streams that clients were asked to open, by stream id.
    pending_streams: Mutex<BTreeMap<String, PendingStream>>,
}

struct PendingStream(oneshot::Sender<Box<dyn Connection>>);

impl std::fmt::Debug for PendingStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PendingStream")
    }
}

/// Removes a pending stream when its caller stops waiting, also if that is cancelled.
struct AwaitedStream<'a> {
    sessions: &'a Sessions,
    id: &'a str,
}

impl Drop for AwaitedStream<'_> {
    fn drop(&mut self) {
        self.sessions.pending_streams.lock().remove(self.id);
    }
}

/// The session of one client.
#[derive(Debug)]
pub struct Session {
    pub node_id: NodeId,
    /// Number of this session, counted per node.
    pub epoch: u64,
    /// Weak, so that the client's stream closes when the task that serves the session ends.
    frames: mpsc::WeakSender<ServerFrame>,
    /// Identifies the session on the client's heartbeat connection.
    pub token: Uuid,
    /// Time of the last heartbeat on that connection, in milliseconds of [`Sessions::heartbeat_clock`].
    heartbeat_ms: AtomicU64,
    /// Time of the last frame, in milliseconds of the frame clock.
    frame_ms: AtomicU64,
    /// See [`SilentSession::allowance`]; in milliseconds.
    allowance_ms: AtomicU64,
    /// The client's traffic as of its last heartbeat frame: bytes, and the seconds in which it has counted them.
    traffic: Mutex<(u64, u32)>,
    restarting: AtomicBool,
    dropped: AtomicBool,
    unsent: Mutex<UnsentChanges>,
    /// Notified when `unsent` is extended.
    changed: Notify,
    /// Cancelled to end the session.
    pub ended: CancellationToken,
}

/// Changes that were not sent to the client yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnsentChanges {
    /// Changed or deleted allocations, possibly with duplicates.
    Allocs(Vec<AllocId>),
    /// This server has missed changes. The client must compare all of its allocations.
    Everything,
}

impl Default for UnsentChanges {
    fn default() -> Self {
        Self::Allocs(Vec::new())
    }
}

/// A session that is silent or has lost its connection, as reported to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SilentSession {
    pub node_id: NodeId,
    pub epoch: u64,
    /// Time since the client was last heard.
    pub silent: Duration,
    /// How much longer than other clients it may be silent, because of its `heartbeat_interval`.
    pub allowance: Duration,
    /// Whether the agent has announced a restart.
    pub restarting: bool,
    /// Whether the connection was lost.
    pub dropped: bool,
}

impl Sessions {
    /// Adds a session. An earlier one of the same node ends.
    pub fn open(&self, node_id: NodeId, epoch: u64, frames: &mpsc::Sender<ServerFrame>) -> Arc<Session> {
        let session = Arc::new(Session {
            node_id,
            epoch,
            frames: frames.downgrade(),
            token: Uuid::new_v4(),
            heartbeat_ms: AtomicU64::new(millis(self.heartbeat_clock.now())),
            frame_ms: AtomicU64::new(millis(self.frame_clock.now())),
            allowance_ms: AtomicU64::new(0),
            traffic: Mutex::default(),
            restarting: AtomicBool::new(false),
            dropped: AtomicBool::new(false),
            unsent: Mutex::default(),
            changed: Notify::new(),
            ended: CancellationToken::new(),
        });
        let mut sessions = self.sessions.lock();
        if let Some(old) = sessions.insert(node_id, Arc::clone(&session)) {
            old.ended.cancel();
        }
        metrics::sessions(sessions.len());
        session
    }

    /// Records a lost connection. The session stays until the leader gives the node up or the client returns.
    pub fn record_disconnect(&self, session: &Session) {
        session.dropped.store(true, Ordering::Relaxed);
    }

    /// Records a frame from the client.
    pub fn record_frame(&self, session: &Session) {
        session.frame_ms.store(millis(self.frame_clock.now()), Ordering::Relaxed);
    }

    /// Records a heartbeat from a heartbeat connection. Returns `false` if the session has ended.
    pub fn record_heartbeat(&self, session: &Session) -> bool {
        session.heartbeat_ms.store(millis(self.heartbeat_clock.now()), Ordering::Relaxed);
        !session.dropped.load(Ordering::Relaxed) && !session.ended.is_cancelled()
    }

    /// Records that the client's agent has announced a restart.
    pub fn record_restart(&self, session: &Session) {
        session.restarting.store(true, Ordering::Relaxed);
    }

    /// The session that a heartbeat connection belongs to.
    pub fn find(&self, preamble: &Preamble) -> Option<Arc<Session>> {
        let node = NodeId::from_uuid(Uuid::from_bytes(preamble.node_id));
        self.get(&node).filter(|session| *session.token.as_bytes() == preamble.token)
    }

    /// The session of a node, if it is connected to this server.
    pub fn get(&self, node: &NodeId) -> Option<Arc<Session>> {
        self.sessions.lock().get(node).filter(|session| !session.dropped.load(Ordering::Relaxed)).cloned()
    }

    /// Sessions that have been silent for at least `limit` and their allowance, or have lost their connection. Pauses of
    /// this server do not count.
    pub fn silent(&self, limit: Duration) -> Vec<SilentSession> {
        let is_silent = |silence: &SilentSession| silence.silent >= limit + silence.allowance || silence.dropped;
        self.sessions.lock().values().map(self.silence()).filter(is_silent).collect()
    }

    /// When each client was last heard, and its traffic.
    pub fn contacts(&self) -> Vec<NodeContact> {
        let silence = self.silence();
        let contact = |session: &Arc<Session>| {
            let (bytes, seconds) = *session.traffic.lock();
            let silent_seconds = silence(session).silent.as_secs();
            NodeContact { id: session.node_id.to_string(), silent_seconds, bytes, metered_seconds: seconds.into() }
        };
        self.sessions.lock().values().map(contact).collect()
    }

    /// Measures the silence of sessions as of now.
    fn silence(&self) -> impl Fn(&Arc<Session>) -> SilentSession + use<> {
        let heartbeat_now = self.heartbeat_clock.now();
        let frame_now = self.frame_clock.now();
        let since =
            |now: Duration, heard: &AtomicU64| now.saturating_sub(Duration::from_millis(heard.load(Ordering::Relaxed)));
        move |session| SilentSession {
            allowance: Duration::from_millis(session.allowance_ms.load(Ordering::Relaxed)),
            node_id: session.node_id,
            epoch: session.epoch,
            silent: since(heartbeat_now, &session.heartbeat_ms).min(since(frame_now, &session.frame_ms)),
            restarting: session.restarting.load(Ordering::Relaxed),
            dropped: session.dropped.load(Ordering::Relaxed),
        }
    }

    /// The epoch of each node's session.
    pub fn epochs(&self) -> BTreeMap<NodeId, u64> {
        self.sessions.lock().values().map(|session| (session.node_id, session.epoch)).collect()
    }

    /// Ends and removes sessions that are no longer current, because the node has a newer one or was given up.
    pub fn retain_current(&self, is_current: impl Fn(&NodeId, u64) -> bool) {
        let mut sessions = self.sessions.lock();
        sessions.retain(|node, session| {
            let keep = is_current(node, session.epoch);
            if !keep {
                session.ended.cancel();
            }
            keep
        });
        metrics::sessions(sessions.len());
    }

    /// Ends all sessions, so that the clients connect to other servers.
    pub fn close_all(&self) {
        for session in self.sessions.lock().values() {
            session.ended.cancel();
        }
    }

    /// Tells all clients the cluster's time.
    fn tell_time(&self, now: Timestamp) {
        for session in self.sessions.lock().values() {
            let session = Arc::clone(session);
            // Its queue may be full.
            tokio::spawn(async move { session.send(Frame::TimeNs(now.0)).await });
        }
    }

    /// Ends all sessions up to an epoch.
    fn close_until(&self, epoch: u64) {
        let sessions = self.sessions.lock();
        sessions.values().filter(|session| session.epoch <= epoch).for_each(|session| session.ended.cancel());
    }

    /// Number of connected sessions.
    pub fn connected(&self) -> usize {
        self.sessions.lock().values().filter(|session| !session.dropped.load(Ordering::Relaxed)).count()
    }

    /// Asks a client to open a byte stream, and waits for it.
    pub async fn open_stream(&self, session: &Session) -> Option<Box<dyn Connection>> {
        let id = Uuid::new_v4().to_string();
        let (opened, stream) = oneshot::channel();
        self.pending_streams.lock().insert(id.clone(), PendingStream(opened));
        let _awaited = AwaitedStream { sessions: self, id: &id };
        if !session.send(Frame::Open(id.clone())).await {
            return None;
        }
        let is_far = session.allowance_ms.load(Ordering::Relaxed) > 0;
        tokio::time::timeout(if is_far { FAR_OPEN_STREAM_TIMEOUT } else { OPEN_STREAM_TIMEOUT }, stream)
            .await
            .ok()?
            .ok()
    }

    /// Passes a byte stream from a client to the caller of [`Sessions::open_stream`]. Returns `false` if nobody waits
    /// for it.
    pub fn accept_stream(&self, id: &str, connection: Box<dyn Connection>) -> bool {
        let pending = self.pending_streams.lock().remove(id);
        pending.is_some_and(|pending| pending.0.send(connection).is_ok())
    }

    /// Marks changed allocations as unsent in the sessions of their nodes, until `shutdown`.
    pub async fn follow_changes(&self, store: &Store, shutdown: CancellationToken) {
        let mut changes = store.subscribe();
        let mut restored = store.restored();
        let mut replaced = store.replaced();
        let mut ticks = tokio::time::interval(CLOCK_TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let change = tokio::select! {
                () = shutdown.cancelled() => return,
                Ok(()) = restored.changed() => {
                    // All clients must register in the restored state. Those that already have done so have higher
                    // epochs.
                    self.close_until(store.snapshot().meta().purged_epoch);
                    continue;
                }
                Ok(()) = replaced.changed() => {
                    self.mark_everything_changed();
                    continue;
                }
                _ = ticks.tick() => {
                    self.frame_clock.tick();
                    continue;
                }
                change = changes.recv() => change,
            };
            match change {
                Ok(change) => {
                    let sessions = self.sessions.lock();
                    for (node, alloc) in &change.allocs_to_send {
                        if let Some(session) = sessions.get(node) {
                            session.mark_changed(*alloc);
                        }
                    }
                }
                Err(broadcast::error::RecvError::Lagged(_)) => self.mark_everything_changed(),
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    fn mark_everything_changed(&self) {
        self.sessions.lock().values().for_each(|session| session.mark_everything_changed());
    }
}

impl Session {
    /// Waits for unsent changes.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    pub fn take_unsent(&self) -> UnsentChanges {
        std::mem::take(&mut *self.unsent.lock())
    }

    fn mark_changed(&self, alloc: AllocId) {
        if let UnsentChanges::Allocs(allocs) = &mut *self.unsent.lock() {
            allocs.push(alloc);
        }
        self.changed.notify_one();
    }

    fn mark_everything_changed(&self) {
        *self.unsent.lock() = UnsentChanges::Everything;
        self.changed.notify_one();
    }

    /// Allows for heartbeats at this interval from now on.
    pub fn allow_interval(&self, interval: Duration) {
        self.allowance_ms.store(millis(silence_allowance(interval.min(MAX_HEARTBEAT_INTERVAL))), Ordering::Relaxed);
    }

    /// Records a heartbeat frame and replies. If the queue is full, other frames already show the client that this
    /// server is alive.
    pub fn reply_to_heartbeat(&self, beat: &Beat) {
        *self.traffic.lock() = (beat.wire_bytes, beat.metered_seconds);
        if beat.next_ms > 0 {
            self.allow_interval(Duration::from_millis(beat.next_ms.into()));
        }
        if let Some(frames) = self.frames.upgrade()
            && let Ok(room) = frames.try_reserve()
        {
            room.send(ServerFrame { frame: Some(Frame::Beat(Empty {})) });
        }
    }

    /// Sends a frame. Returns `false` if the connection is closed.
    pub async fn send(&self, frame: Frame) -> bool {
        match self.frames.upgrade() {
            Some(frames) => frames.send(ServerFrame { frame: Some(frame) }).await.is_ok(),
            None => false,
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_session_is_silent_only_after_the_interval_that_its_client_has_announced() {
        let sessions = Sessions::default();
        let session = sessions.open(NodeId::from_uuid(Uuid::nil()), 1, &mpsc::channel(1).0);
        assert_eq!(sessions.silent(Duration::ZERO).len(), 1);
        session.reply_to_heartbeat(&Beat { next_ms: 270_000, ..Beat::default() });
        assert_eq!(sessions.silent(Duration::ZERO), []);
        sessions.record_disconnect(&session);
        assert_eq!(sessions.silent(Duration::ZERO)[0].allowance, Duration::from_secs(360));
    }

    #[tokio::test]
    async fn a_stream_is_forgotten_when_its_caller_is_cancelled() {
        let sessions = Sessions::default();
        let (frames, mut sent) = mpsc::channel(1);
        let session = sessions.open(NodeId::from_uuid(Uuid::nil()), 1, &frames);
        assert!(sessions.open_stream(&session).now_or_never().is_none());
        assert!(sent.try_recv().is_ok(), "the client was asked");
        assert!(sessions.pending_streams.lock().is_empty());
    }
}
