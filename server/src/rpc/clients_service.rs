//! The gRPC service for clients: opens their sessions, and byte streams in both directions.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::Stream;
use orch_http::Routers;
use orch_model::node::NodeDescription;
use orch_model::{NodeId, StateIndex, document};
use orch_proto::v1::clients_server::Clients;
use orch_proto::v1::server_frame::Frame;
use orch_proto::v1::{Bytes, ClientFrame, Close, Hello, ServerFrame, Welcome, client_frame};
use orch_state::commands::RegisterNode;
use orch_state::{Command, RejectionKind, Reply};
use orch_tls::{Peer, Role};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::consensus::ConsensusError;
use crate::sessions::client_session::{ServedSession, inventory};
use crate::sessions::{Session, SessionContext};
use crate::transport::{byte_stream, http_tunnel};

/// Frames queued for a client; when full, the session waits.
const QUEUED_FRAMES: usize = 64;

/// Time until a leader must be known. Otherwise the client is sent to another server.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub struct ClientsService {
    pub context: Arc<SessionContext>,
}

type FrameStream = Pin<Box<dyn Stream<Item = Result<ServerFrame, Status>> + Send>>;
pub(super) type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

#[tonic::async_trait]
impl Clients for ClientsService {
    type SessionStream = FrameStream;
    type TunnelStream = ByteStream;
    type AnswerStream = ByteStream;

    async fn session(&self, request: Request<Streaming<ClientFrame>>) -> Result<Response<FrameStream>, Status> {
        let (sender, receiver) = mpsc::channel(QUEUED_FRAMES);
        let context = Arc::clone(&self.context);
        let peer = request.extensions().get().cloned().unwrap_or(Peer::Anyone);
        self.context.tasks.spawn(async move {
            context.serve(request.into_inner(), sender, &peer).await;
        });
        let frames = tokio_stream::StreamExt::map(ReceiverStream::new(receiver), Ok);
        Ok(Response::new(Box::pin(frames)))
    }

    async fn tunnel(&self, request: Request<Streaming<Bytes>>) -> Result<Response<ByteStream>, Status> {
        tunnel(&self.context, request, |routers| routers.clients.clone())
    }

    async fn answer(&self, request: Request<Streaming<Bytes>>) -> Result<Response<ByteStream>, Status> {
        let id = request
            .metadata()
            .get("orch-stream-id")
            .and_then(|id| id.to_str().ok())
            .map(str::to_owned)
            .ok_or_else(|| Status::invalid_argument("the metadata entry orch-stream-id is missing"))?;
        let (sender, outbound) = byte_stream::channel();
        let connection = byte_stream::connection(request.into_inner(), sender);
        if !self.context.sessions.accept_stream(&id, connection) {
            return Err(Status::not_found("this stream was not requested, or the request has timed out"));
        }
        Ok(Response::new(Box::pin(tokio_stream::StreamExt::map(outbound, Ok))))
    }
}

/// Serves the router that `select` returns on a byte stream.
pub(super) fn tunnel(
    context: &SessionContext,
    request: Request<Streaming<Bytes>>,
    select: impl FnOnce(&Routers) -> Router,
) -> Result<Response<ByteStream>, Status> {
    let routers = context.routers.get().ok_or_else(|| Status::unavailable("this server is still starting"))?;
    let router = select(routers);
    let (sender, outbound) = byte_stream::channel();
    let connection = byte_stream::connection(request.into_inner(), sender);
    let shutdown = context.shutdown.clone();
    context.tasks.spawn(async move {
        tokio::select! {
            () = http_tunnel::serve(connection, router) => {}
            () = shutdown.cancelled() => {}
        }
    });
    Ok(Response::new(Box::pin(tokio_stream::StreamExt::map(outbound, Ok))))
}

impl SessionContext {
    /// Serves one session from its first frame to its end.
    async fn serve(&self, mut incoming: Streaming<ClientFrame>, frames: mpsc::Sender<ServerFrame>, peer: &Peer) {
        let hello = match incoming.message().await {
            Ok(Some(ClientFrame { frame: Some(client_frame::Frame::Hello(hello)) })) => hello,
            Ok(_) | Err(_) => return,
        };
        match self.open(hello, &frames, peer).await {
            Ok((session, inventory_index)) => {
                ServedSession::serve(self, &session, inventory_index, incoming).await;
                self.sessions.record_disconnect(&session);
                debug!(node_id = %session.node_id, "client session ended");
            }
            Err(reason) => {
                // Fails if the client has already disconnected.
                drop(frames.send(ServerFrame { frame: Some(Frame::Close(reason)) }).await);
            }
        }
    }

    /// Registers the node, and sends the first inventory. Returns the session and the index of the inventory.
    async fn open(
        &self,
        hello: Hello,
        frames: &mpsc::Sender<ServerFrame>,
        peer: &Peer,
    ) -> Result<(Arc<Session>, StateIndex), Close> {
        let refused = |reason: String| Close { reason, go_elsewhere: false, refused: true, is_copy: false };
        let own = self.identity.cluster_id_text();
        if own.is_empty() {
            return Err(Close {
                reason: "this server belongs to no cluster yet".into(),
                go_elsewhere: true,
                refused: false,
                is_copy: false,
            });
        }
        let is_foreign = || {
            // After the backup of a client's cluster was restored here, the client keeps its old cluster id.
            let is_taken_over = self.store.snapshot().has_taken_over(&hello.cluster_id);
            !hello.cluster_id.is_empty() && hello.cluster_id != own && !is_taken_over
        };
        if is_foreign() {
            // After a start, the state here may be older than that backup.
            self.wait_for_leader().await?;
            drop(self.consensus.read_barrier().await);
        }
        if is_foreign() {
            let reason = format!(
                "the client belongs to cluster {}, this server to {own}: restore a backup of the client's cluster here, or stop \
                 the client's tasks and start it with an empty data directory",
                hello.cluster_id
            );
            // Not refused for good: the backup of its cluster may be restored here later.
            return Err(Close { reason, go_elsewhere: false, refused: false, is_copy: false });
        }
        let cluster_id = if hello.cluster_id.is_empty() { own } else { hello.cluster_id.clone() };
        let node_id = node_id(&hello.node_id).ok_or_else(|| refused("the node id is not a UUID".into()))?;
        if is_of_another_node(peer, node_id) {
            let reason = "the certificate belongs to another node".to_owned();
            return Err(Close { reason, go_elsewhere: false, refused: false, is_copy: false });
        }
        let description: NodeDescription =
            document::decode(&hello.description).map_err(|error| refused(error.to_string()))?;
        if description.needs_upgrade() {
            // Not refused for good: that would end the agent, and it has to look after its tasks until it is upgraded.
            let reason =
                "the servers work with clients from 0.4.0 on: upgrade orch here, the tasks keep running".to_owned();
            return Err(Close { reason, go_elsewhere: false, refused: false, is_copy: false });
        }
        self.wait_for_leader().await?;
        if self.is_copy(node_id, &hello, &description).await {
            warn!(%node_id, name = description.name, "two machines have one node ID: the copy takes a new identity");
            return Err(Close { is_copy: true, ..refused("another machine runs with this node's identity".into()) });
        }
        let long_interval = description.heartbeat_interval();
        let epoch = self.register(node_id, description).await?;
        if self.store.snapshot().node(&node_id).is_none_or(|node| node.session.epoch < epoch) {
            // The state here may be older than what the client has already seen.
            return Err(Close {
                reason: "this server has not applied the registration yet".into(),
                go_elsewhere: true,
                refused: false,
                is_copy: false,
            });
        }
        let session = self.sessions.open(node_id, epoch, frames);
        long_interval.into_iter().for_each(|interval| session.allow_interval(interval));
        info!(%node_id, epoch, "client session opened");
        let servers = self.consensus.members().into_iter().map(|status| status.member.rpc_addr).collect();
        let (requires_tokens, is_private) = self.security.access_mode(&self.store.snapshot()).flags();
        let welcome = Welcome {
            cluster_id,
            epoch,
            beat_interval_ms: u32::try_from(self.beat_interval.as_millis()).unwrap_or(u32::MAX),
            servers,
            long_interval: long_interval.is_some(),
            heartbeat_token: session.token.as_bytes().to_vec(),
            requires_tokens,
            is_private,
            time_ns: crate::clock::wall_clock().0,
        };
        let state = self.store.snapshot();
        session.send(Frame::Welcome(welcome)).await;
        session.send(Frame::Inventory(inventory(&state, &node_id))).await;
        Ok((session, state.last_index()))
    }

    /// Fails if this server cannot reach a leader. Another server may still belong to a quorum.
    async fn wait_for_leader(&self) -> Result<(), Close> {
        let own = self.identity.raft_id();
        let mut leadership = self.consensus.leadership();
        let known = leadership.wait_for(|now| now.is_self || now.leader.is_some_and(|leader| leader != own));
        let is_known = matches!(tokio::time::timeout(LEADER_TIMEOUT, known).await, Ok(Ok(_)));
        if is_known && self.consensus.has_leader_contact() {
            return Ok(());
        }
        Err(Close {
            reason: "this server cannot reach a leader".into(),
            go_elsewhere: true,
            refused: false,
            is_copy: false,
        })
    }

    async fn register(&self, node_id: NodeId, mut description: NodeDescription) -> Result<u64, Close> {
        self.prepare_description(&mut description);
        let command = Command::RegisterNode(RegisterNode {
            node_id,
            description: Arc::new(description),
            server: self.identity.raft_id(),
            seed: Uuid::new_v4().as_u64_pair().0,
        });
        match self.consensus.propose(command).await {
            Ok(committed) => match committed.reply {
                Reply::Session { epoch } => Ok(epoch),
                other => Err(Close {
                    reason: format!("unexpected reply to the registration: {other:?}"),
                    go_elsewhere: true,
                    refused: false,
                    is_copy: false,
                }),
            },
            Err(ConsensusError::Rejected(rejection)) => Err(Close {
                refused: rejection.kind == RejectionKind::Forbidden,
                is_copy: false,
                reason: rejection.message,
                go_elsewhere: false,
            }),
            Err(error) => Err(Close { reason: error.to_string(), go_elsewhere: true, refused: false, is_copy: false }),
        }
    }
}

/// Whether a client shows a certificate that was issued to another node than `id`.
fn is_of_another_node(peer: &Peer, id: NodeId) -> bool {
    let Peer::Member(member) = peer else { return false };
    // Certificates that operators make by hand name no node: its secret decides.
    let certified = member.name.id.as_ref().filter(|_| member.name.role == Role::Client);
    certified.is_some_and(|certified| *certified != id.to_string())
}

fn node_id(bytes: &[u8]) -> Option<NodeId> {
    Uuid::from_slice(bytes).ok().map(NodeId::from_uuid)
}
