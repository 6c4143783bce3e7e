//! The session: the client's connection to one of the servers.
//!
//! The client opens it, so it works from behind NAT. It carries registration, heartbeats and status updates to the
//! server, changes of allocations and services to the client, and byte streams in both directions.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use orch_catalog::Catalog;
use orch_failure::{Backoff, ErrorChain};
use orch_model::load::Load;
use orch_model::node::NodeDescription;
use orch_node_api::AccessMode;
use orch_proto::heartbeat::Preamble;
use orch_proto::v1;
use orch_proto::v1::client_frame::Frame as ClientFrame;
use orch_proto::v1::clients_client::ClientsClient;
use orch_proto::v1::server_frame::Frame as ServerFrame;
use rand::seq::SliceRandom;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use tracing::{debug, error, info, warn};

mod beats;
mod contact;
mod frames;
mod grpc_io;
mod heartbeat;
mod link;
mod local_addresses;
mod mesh;
mod rendezvous;
mod services;
mod streams;
mod traffic;
mod transport;

pub(crate) use self::contact::{SentAt, ServerContact};
pub(crate) use self::frames::{AllocDelta, ClientMessage, SessionEvent, UpdateBatch};
pub(crate) use self::link::{ServerError, ServerLink};
pub(crate) use self::local_addresses::LocalAddressFilter;
pub(crate) use self::streams::{TunnelError, tunnel};
pub(crate) use self::transport::Transport;

use self::beats::{Beats, Due};
use self::heartbeat::{Heartbeat, HeartbeatServer};
use self::mesh::CertificateRequests;
use self::services::Subscription;
use self::transport::ConnectError;
use crate::metrics;
use crate::networks::Networks;
use crate::node::copies::Instance;

const FIRST_RECONNECT_DELAY: Duration = Duration::from_millis(25);
const LONGEST_RECONNECT_DELAY: Duration = Duration::from_secs(3);
/// The longest delay with a `heartbeat_interval`. Attempts cost traffic, and a fleet must not return all at once.
const FAR_RECONNECT_DELAY: Duration = Duration::from_secs(30);
/// Timeout of each step of opening a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The same with a `heartbeat_interval`.
const FAR_OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of queueing a frame while the connection is congested.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a frame from the server, in bytes.
const FRAME_BYTES: usize = 64 << 20;
/// Capacity of the queue of outgoing frames.
const FRAMES: usize = 16;
/// Default heartbeat interval, if the server announces none.
const BEAT_INTERVAL: Duration = Duration::from_secs(3);
/// A session that lasted this long resets the backoff.
const STEADY: Duration = Duration::from_secs(5);
/// Time without a server after which the reason is logged.
const OUTAGE: Duration = Duration::from_secs(10);
/// Number of consecutive short sessions after which a duplicate node ID is suspected, and logged once.
const SHORT_SESSIONS: u32 = 5;
/// How long a stopping agent waits for the server to read its last message.
const RESTART_TIMEOUT: Duration = Duration::from_millis(500);
/// The same if the node leaves, which the servers have to commit first.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The advice if a server's certificate is not from the client's cluster.
const UNKNOWN_BUILT_IN_CA: &str = "the server's certificate is not from this client's cluster. If a backup of the cluster was \
                                   restored into a new one, copy the saved `keystore` to a server. If that is lost, remove the \
                                   directory `tls` in the client's state directory";

/// The advice if the agent uses an external CA, which has not signed the server's certificate.
const UNKNOWN_EXTERNAL_CA: &str = "the server's certificate is not signed by an authority in the `ca_file` of this agent's \
                                   `tls` block";

/// The advice if the server is not of the cluster that has made the join token.
const OTHER_TOKEN: &str = "the server belongs to another cluster than the join token, or has not joined yet: make a token \
                           there with `orch node join-token`, or correct the addresses of the servers";

/// State of the agent that the session reports to the server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AgentStatus {
    /// The cluster that the node belongs to; empty before first contact.
    pub(crate) cluster_id: String,
    /// Highest state index whose changes were applied.
    pub(crate) seen_index: u64,
    /// Number of running allocations, for heartbeats.
    pub(crate) running: u32,
}

/// Keeps a session with one of the servers.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) link: Arc<ServerLink>,
    pub(crate) boot: u64,
    pub(crate) instance: Instance,
    /// The epoch of the last session; 0 before the first.
    pub(crate) epoch: u64,
    pub(crate) transport: Transport,
    pub(crate) description: watch::Receiver<Arc<NodeDescription>>,
    pub(crate) status: watch::Receiver<AgentStatus>,
    /// RPC addresses of the servers. The agent's loop updates them.
    pub(crate) servers: watch::Receiver<Vec<String>>,
    /// Further servers, which a registry such as Consul lists.
    pub(crate) discovered: watch::Receiver<Vec<String>>,
    /// Events for the agent's loop. While the queue is full, no frames are read.
    pub(crate) events: mpsc::Sender<SessionEvent>,
    pub(crate) messages: mpsc::Receiver<ClientMessage>,
    /// Reports for the leader.
    pub(crate) load: mpsc::Receiver<Load>,
    /// The shortest `stop_on_client_after` of the running allocations.
    pub(crate) offline_limit: watch::Receiver<Option<Duration>>,
    /// Records answered heartbeats.
    pub(crate) contact: Arc<ServerContact>,
    pub(crate) clock: crate::clock::Clock,
    pub(crate) filter: LocalAddressFilter,
    /// Publishes the connection for other requests to the server.
    pub(crate) connected: watch::Sender<Option<Channel>>,
    /// Gets the services that it follows.
    pub(crate) catalog: Arc<Catalog>,
    /// Gets the certificates of allocations in the mesh.
    pub(crate) networks: Arc<Networks>,
    /// The HTTP API of this agent, once it is set.
    pub(crate) router: Arc<OnceLock<Router>>,
    /// Whether the node leaves the cluster when the agent stops.
    pub(crate) leaving: Arc<AtomicBool>,
    /// Why the servers last refused this client.
    pub(crate) refusal: String,
}

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionEnd {
    /// The agent is stopping.
    Shutdown,
    /// The connection could not be opened, or was lost.
    Failed,
    /// The client should connect to another server now.
    Redirected,
    /// The servers reject this client permanently.
    Rejected,
}

/// An open connection to a server.
struct ServerConnection {
    frames: mpsc::Sender<v1::ClientFrame>,
    incoming: Streaming<v1::ServerFrame>,
    channel: Channel,
}

impl ServerConnection {
    /// Queues a frame. Returns `false` if the connection is closed or congested.
    async fn send(&self, frame: ClientFrame) -> bool {
        let frame = v1::ClientFrame { frame: Some(frame) };
        matches!(timeout(SEND_TIMEOUT, self.frames.send(frame)).await, Ok(Ok(())))
    }
}

impl Session {
    /// Keeps a session open until `shutdown`, or until a server rejects the client permanently.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let longest = self.link.heartbeat_interval.unwrap_or_default() / 9;
        let mut backoff =
            Backoff::new(FIRST_RECONNECT_DELAY, longest.clamp(LONGEST_RECONNECT_DELAY, FAR_RECONNECT_DELAY));
        let mut disconnected_since = Instant::now();
        let mut last_server = None;
        // The outage that was logged last.
        let mut told = None;
        let mut short_sessions = 0;
        loop {
            let begun = Instant::now();
            let end = self.run_session(&mut disconnected_since, &mut last_server, &shutdown).await;
            if matches!(end, SessionEnd::Shutdown | SessionEnd::Rejected) || self.instance.is_copy.is_cancelled() {
                return;
            }
            if begun.elapsed() > STEADY {
                backoff.reset();
                short_sessions = 0;
            } else if end == SessionEnd::Redirected {
                short_sessions += 1;
                if short_sessions == SHORT_SESSIONS {
                    warn!(
                        node_id = %self.link.node_id,
                        "servers keep closing the sessions of this node: another agent may run with a copy of its data \
                         directory. Give one of them a new identity: stop it, and remove client-id, secret-id and their \
                         copies from the directory"
                    );
                }
            } else {
                // Servers that restart close sessions, too, but a duplicate's sessions never fail in between.
                short_sessions = 0;
            }
            if end == SessionEnd::Failed && disconnected_since.elapsed() > OUTAGE && told != Some(disconnected_since) {
                told = Some(disconnected_since);
                warn!(
                    error = self.transport.failure(),
                    "no server accepts a connection: retrying. If one refuses this client, its log tells why"
                );
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay().min(self.needed_interval())) => {}
                () = shutdown.cancelled() => return,
            }
        }
    }

    /// The configured interval, or a third of the time after which an allocation would stop.
    fn needed_interval(&self) -> Duration {
        let needed = self.offline_limit.borrow().map_or(Duration::MAX, |limit| (limit / 3).max(BEAT_INTERVAL));
        self.link.heartbeat_interval.map_or(needed, |configured| configured.min(needed))
    }

    /// Connects to the first server that accepts the client, trying all in random order, and serves the session until
    /// it ends.
    async fn run_session(
        &mut self,
        disconnected_since: &mut Instant,
        last_server: &mut Option<String>,
        shutdown: &CancellationToken,
    ) -> SessionEnd {
        let mut servers = self.servers.borrow_and_update().clone();
        servers.extend(self.discovered.borrow().iter().cloned());
        servers.sort();
        servers.dedup();
        servers.shuffle(&mut rand::rng());
        // The last server may hang, and waiting for its timeout could take longer than the node's heartbeat deadline.
        servers.sort_by_key(|address| Some(address) == last_server.as_ref());
        for address in servers {
            let opened = tokio::select! {
            opened = self.open(&address) => opened,
                () = shutdown.cancelled() => return SessionEnd::Shutdown,
            };
            match opened {
                Ok((connection, welcome)) => {
                    metrics::session_opened(disconnected_since.elapsed());
                    info!(server = address, "connected to server");
                    *last_server = Some(address.clone());
                    let end = self.serve(connection, &address, welcome, shutdown).await;
                    *self.link.lost_at.lock() = Instant::now();
                    self.connected.send_replace(None);
                    // The agent's loop runs until the session has ended.
                    let _agent_stopped = self.events.send(SessionEvent::Closed).await;
                    if end != SessionEnd::Shutdown {
                        metrics::session_lost();
                    }
                    *disconnected_since = Instant::now();
                    return end;
                }
                Err(SessionEnd::Rejected) => return SessionEnd::Rejected,
                Err(SessionEnd::Shutdown | SessionEnd::Failed | SessionEnd::Redirected) => metrics::session_failed(),
            }
        }
        SessionEnd::Failed
    }

    /// Connects, sends the hello and waits for the welcome.
    async fn open(&mut self, address: &str) -> Result<(ServerConnection, v1::Welcome), SessionEnd> {
        let transport = self.transport.clone();
        let failed = |error: String| {
            debug!(server = address, error, "cannot open a session");
            transport.record_failure(&error);
            SessionEnd::Failed
        };
        let channel = self.connect(address).await.map_err(failed)?;
        let (frames, receiver) = mpsc::channel(FRAMES);
        let status = self.status.borrow().clone();
        let hello = v1::Hello {
            cluster_id: status.cluster_id.clone(),
            node_id: self.link.node_id.as_uuid().as_bytes().to_vec(),
            description: frames::encode(&**self.description.borrow_and_update()).unwrap_or_default(),
            boot: self.boot,
            seen_index: status.seen_index,
            instance: self.instance.id.to_string(),
            resumed_epoch: self.epoch,
            has_moved: self.instance.has_moved,
        };
        let hello = v1::ClientFrame { frame: Some(ClientFrame::Hello(hello)) };
        let sent = SentAt::now();
        frames.send(hello).await.map_err(|error| failed(error.to_string()))?;
        let mut client = ClientsClient::new(channel.clone()).max_decoding_message_size(FRAME_BYTES);
        let open_timeout = if self.link.heartbeat_interval.is_some() { FAR_OPEN_TIMEOUT } else { OPEN_TIMEOUT };
        let opened = timeout(open_timeout, client.session(ReceiverStream::new(receiver))).await;
        let opened = opened.map_err(|elapsed| failed(elapsed.to_string()))?;
        if let Err(status) = &opened
            && status.code() == Code::Unauthenticated
        {
            self.log_refusal(address, status.message());
        }
        let incoming = opened.map_err(|status| failed(status.message().to_owned()))?.into_inner();
        let mut connection = ServerConnection { frames, incoming, channel };
        let first = timeout(open_timeout, connection.incoming.message()).await;
        let first = first.map_err(|elapsed| failed(elapsed.to_string()))?;
        match first.map_err(|status| failed(status.message().to_owned()))?.and_then(|frame| frame.frame) {
            Some(ServerFrame::Welcome(welcome)) => {
                if !status.cluster_id.is_empty() && status.cluster_id != welcome.cluster_id {
                    error!(
                        server = address,
                        theirs = welcome.cluster_id,
                        ours = status.cluster_id,
                        "ignoring a server of another cluster"
                    );
                    return Err(SessionEnd::Failed);
                }
                self.contact.answered(sent);
                self.compare_clocks(welcome.time_ns);
                self.epoch = welcome.epoch;
                Ok((connection, welcome))
            }
            Some(ServerFrame::Close(close)) if close.is_copy => {
                self.instance.is_copy.cancel();
                Err(SessionEnd::Rejected)
            }
            Some(ServerFrame::Close(close)) => Err(closed(&close)),
            Some(_) | None => Err(failed("the server did not send a welcome".to_owned())),
        }
    }

    async fn connect(&mut self, address: &str) -> Result<Channel, String> {
        let connected = self.transport.connect(address).await;
        if let Err(ConnectError::Refused(reason)) = &connected {
            self.log_refusal(address, reason);
        }
        if connected.as_ref().is_err_and(ConnectError::is_unknown_issuer) {
            let advice = match (self.transport.has_operator_certificate(), self.transport.relies_on_token()) {
                (true, _) => UNKNOWN_EXTERNAL_CA,
                (false, true) => OTHER_TOKEN,
                (false, false) => UNKNOWN_BUILT_IN_CA,
            };
            self.log_refusal(address, advice);
        }
        connected.map_err(|error| ErrorChain(&error).to_string())
    }

    /// Logs why servers refuse this client, unless they have said the same before.
    fn log_refusal(&mut self, address: &str, reason: &str) {
        if self.refusal != reason {
            error!(server = address, reason, "servers refuse this client");
            reason.clone_into(&mut self.refusal);
        }
    }

    /// Serves one session until it ends.
    async fn serve(
        &mut self,
        mut connection: ServerConnection,
        address: &str,
        welcome: v1::Welcome,
        shutdown: &CancellationToken,
    ) -> SessionEnd {
        // Messages of the previous session are outdated.
        while self.messages.try_recv().is_ok() || self.load.try_recv().is_ok() {}
        *self.link.access_mode.lock() = Some(AccessMode::from_flags(welcome.requires_tokens, welcome.is_private));
        self.connected.send_replace(Some(connection.channel.clone()));
        let every = match welcome.beat_interval_ms {
            0 => BEAT_INTERVAL,
            millis => Duration::from_millis(u64::from(millis)),
        };
        let is_long = welcome.long_interval && self.link.heartbeat_interval.is_some();
        let heartbeat = if is_long { None } else { self.heartbeat(address, &welcome, every) };
        let mut events = VecDeque::from([
            SessionEvent::Opened { cluster_id: welcome.cluster_id },
            SessionEvent::Servers(welcome.servers),
        ]);
        let mut beats = if is_long { Beats::long(self.needed_interval()) } else { Beats::every(every) };
        let mut offline_limit = self.offline_limit.clone();
        // The oldest unanswered heartbeat of this connection.
        let mut beat_sent: Option<SentAt> = None;
        let transport = self.transport.clone();
        let mut renewed = std::pin::pin!(transport.renewed(address));
        let mut server_hangs = std::pin::pin!(async {
            match &heartbeat {
                Some(heartbeat) => heartbeat.server_hangs().await,
                None => std::future::pending().await,
            }
        });
        let mut services = Subscription::new(Arc::clone(&self.catalog), self.filter.clone());
        let mut certificates = CertificateRequests::new(Arc::clone(&self.networks));
        loop {
            let frame = tokio::select! {
                () = &mut renewed => {
                    info!(server = address, "connecting again with a new certificate");
                    return SessionEnd::Redirected;
                }
                () = &mut server_hangs => {
                    warn!(server = address, "server does not answer heartbeats, but another responds");
                    return SessionEnd::Redirected;
                }
                // It must not report the end of allocations that the other machine runs on.
                () = self.instance.is_copy.cancelled() => return SessionEnd::Rejected,
                () = shutdown.cancelled() => return self.close(connection).await,
                frame = connection.incoming.message(), if events.is_empty() => {
                    beats.heard();
                    match frame {
                        Ok(Some(v1::ServerFrame { frame: Some(ServerFrame::Beat(_)) })) => {
                            if let Some(sent) = beat_sent.take() {
                                self.contact.answered(sent);
                                beats.answered(sent.elapsed());
                            }
                        }
                        Ok(Some(v1::ServerFrame { frame: Some(frame) })) => {
                            match self.receive(frame, &connection.channel, &mut services, &mut certificates) {
                                Ok(event) => events.extend(event),
                                Err(end) => return end,
                            }
                        }
                        Ok(Some(v1::ServerFrame { frame: None })) => debug!("ignoring an unknown frame"),
                        Ok(None) => return SessionEnd::Failed,
                        Err(status) => {
                            warn!(error = status.message(), "connection to the server lost");
                            return SessionEnd::Failed;
                        }
                    }
                    None
                }
                permit = self.events.reserve(), if !events.is_empty() => {
                    let Ok(permit) = permit else { return SessionEnd::Shutdown };
                    if let Some(event) = events.pop_front() {
                        permit.send(event);
                    }
                    beats.heard();
                    None
                }
                Some(message) = self.messages.recv() => Some(message.into_frame()),
                () = self.link.probe.notified(), if is_long => {
                    beats.probe();
                    None
                }
                Some(load) = self.load.recv() => frames::encode(&load).map(ClientFrame::Load),
                request = services.next_frame() => Some(request),
                request = certificates.next_frame() => Some(request),
                Ok(()) = self.description.changed() => {
                    let description = frames::encode(&**self.description.borrow_and_update());
                    description.map(ClientFrame::Description)
                }
                Ok(()) = offline_limit.changed(), if is_long => {
                    if beats.long_interval() != Some(self.needed_interval()) {
                        beats = Beats::long(self.needed_interval());
                    }
                    None
                }
                () = beats.tick() => match beats.due(heartbeat.as_ref().and_then(Heartbeat::state)) {
                    Due::Nothing => None,
                    Due::Beat => {
                        beat_sent.get_or_insert_with(SentAt::now);
                        Some(self.beat(beats.long_interval()))
                    }
                    Due::GiveUp => {
                        warn!(server = address, "server does not answer heartbeats");
                        return SessionEnd::Redirected;
                    }
                },
            };
            if let Some(frame) = frame
                && !connection.send(frame).await
            {
                return SessionEnd::Failed;
            }
        }
    }

    fn beat(&self, next: Option<Duration>) -> ClientFrame {
        let (wire_bytes, metered) = self.transport.traffic.total();
        ClientFrame::Beat(v1::Beat {
            running: self.status.borrow().running,
            next_ms: u32::try_from(next.unwrap_or_default().as_millis()).unwrap_or(u32::MAX),
            wire_bytes,
            metered_seconds: u32::try_from(metered.as_secs()).unwrap_or(u32::MAX),
        })
    }

    /// Starts heartbeats on their own connection, if the server supports them.
    fn heartbeat(&self, address: &str, welcome: &v1::Welcome, every: Duration) -> Option<Heartbeat> {
        let token = welcome.heartbeat_token.as_slice().try_into().ok()?;
        let preamble = Preamble { node_id: *self.link.node_id.as_uuid().as_bytes(), token };
        let tls = Arc::clone(self.transport.tls());
        let servers = self.servers.clone();
        let address = address.to_owned();
        let traffic = Arc::clone(&self.transport.traffic);
        let server = HeartbeatServer { address, preamble, tls, servers, near: heartbeat::NEAR, traffic };
        Heartbeat::start(server, every, Arc::clone(&self.contact))
    }

    /// Handles a frame. Returns the event for the agent, if there is one.
    fn receive(
        &self,
        frame: ServerFrame,
        channel: &Channel,
        services: &mut Subscription,
        certificates: &mut CertificateRequests,
    ) -> Result<Option<SessionEvent>, SessionEnd> {
        Ok(match frame {
            ServerFrame::Inventory(inventory) => Some(frames::inventory(&inventory)),
            ServerFrame::Allocs(allocs) => Some(frames::delta(&allocs)),
            ServerFrame::Acked(sequence) => Some(SessionEvent::Committed(sequence)),
            ServerFrame::Servers(servers) => Some(SessionEvent::Servers(servers.addrs)),
            ServerFrame::Draining(_) => Some(SessionEvent::Draining),
            ServerFrame::Services(changes) => {
                services.receive(changes);
                None
            }
            ServerFrame::Metered(list) => {
                frames::decode(&list).into_iter().for_each(|services| self.catalog.set_metered(services));
                None
            }
            ServerFrame::TimeNs(time_ns) => {
                self.compare_clocks(time_ns);
                certificates.follow_time(orch_model::Timestamp(time_ns));
                None
            }
            ServerFrame::Mesh(credentials) => {
                certificates.receive(credentials);
                None
            }
            ServerFrame::Open(id) => {
                self.link.streams.spawn(streams::serve(channel.clone(), id, Arc::clone(&self.router)));
                None
            }
            ServerFrame::Security(security) => {
                self.transport.compare(&security);
                let mode = AccessMode::from_flags(security.requires_tokens, security.is_private);
                *self.link.access_mode.lock() = Some(mode);
                Some(SessionEvent::Security)
            }
            ServerFrame::Close(close) => return Err(closed(&close)),
            ServerFrame::Beat(_) | ServerFrame::Welcome(_) => None,
        })
    }

    /// Tells the server whether the agent will return, and waits until it has read that.
    async fn close(&self, mut connection: ServerConnection) -> SessionEnd {
        let (frame, limit) = if self.leaving.load(Ordering::Relaxed) {
            (ClientFrame::Leaving(v1::Empty {}), LEAVE_TIMEOUT)
        } else {
            (ClientFrame::Restarting(v1::Empty {}), RESTART_TIMEOUT)
        };
        if connection.send(frame).await {
            let ServerConnection { frames, incoming, .. } = &mut connection;
            // The server closes its direction once it has read everything of ours.
            let (unused, _) = mpsc::channel(1);
            drop(std::mem::replace(frames, unused));
            let drained = timeout(limit, async { while let Ok(Some(_)) = incoming.message().await {} });
            if drained.await.is_err() {
                debug!("the server did not close the session in time");
            }
        }
        SessionEnd::Shutdown
    }
}

fn closed(close: &v1::Close) -> SessionEnd {
    if close.refused {
        error!(reason = close.reason, "servers reject this client: restart the agent after fixing the cause");
        SessionEnd::Rejected
    } else {
        info!(reason = close.reason, "server closed the session");
        if close.go_elsewhere { SessionEnd::Redirected } else { SessionEnd::Failed }
    }
}
