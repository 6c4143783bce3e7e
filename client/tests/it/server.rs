//! A fake server: it sends allocations to clients and records their messages.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::Stream;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use orch_model::allocation::{AllocUpdate, ClientStatus, DesiredStatus};
use orch_model::node::NodeDescription;
use orch_model::{AllocId, Allocation, StateIndex, document};
use orch_proto::v1::clients_server::{Clients, ClientsServer};
use orch_proto::v1::{
    Allocs, Bytes, ClientFrame, Close, Empty, Hello, Inventory, InventoryItem, ServerFrame, Welcome, client_frame,
    server_frame,
};
use orch_tls::testing::TestAuthority;
use orch_tls::{Accepted, AgentTls, Enrolled, EnrolmentReply, Role};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

/// Timeout of waiting for a state.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

type Frames = mpsc::Sender<Result<ServerFrame, Status>>;

/// State of the server.
#[derive(Debug, Default)]
pub(crate) struct ServerState {
    pub(crate) index: u64,
    pub(crate) allocs: BTreeMap<AllocId, Arc<Allocation>>,
    /// Status updates of clients, in order.
    pub(crate) updates: Vec<AllocUpdate>,
    pub(crate) hellos: Vec<Hello>,
    pub(crate) description: NodeDescription,
    pub(crate) restarting: u32,
    /// Placed while the client's next request for allocations is under way, so that it overtakes the answer.
    pub(crate) overtaking: Option<Allocation>,
    frames: Option<Frames>,
    answers: BTreeMap<String, DuplexStream>,
}

impl ServerState {
    /// The last reported status of an allocation.
    pub(crate) fn status(&self, id: AllocId) -> Option<ClientStatus> {
        self.last(id).map(|update| update.client_status)
    }

    pub(crate) fn last(&self, id: AllocId) -> Option<&AllocUpdate> {
        self.updates.iter().rev().find(|update| update.id == id)
    }
}

/// The server; clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    state: Arc<Mutex<ServerState>>,
    changed: watch::Sender<u64>,
    pub(crate) address: SocketAddr,
    router: Router,
}

/// Returns the connection of a session. A client that asks for a certificate gets one.
async fn accept(
    stream: TcpStream,
    tls: Arc<AgentTls>,
    authority: Arc<TestAuthority>,
) -> io::Result<Option<DuplexStream>> {
    // Otherwise responses wait for delayed acknowledgements of the client.
    stream.set_nodelay(true)?;
    let mut enrolment = match tls.accept(stream).await? {
        Accepted::Enrolment(enrolment) => enrolment,
        Accepted::Agent { mut stream, .. } => {
            // tonic takes no TLS stream of ours.
            let (served, mut pipe) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut pipe).await });
            return Ok(Some(served));
        }
    };
    let request = enrolment.request().await?;
    let membership = authority.membership(request.role, &request.id, &enrolment.public_key).unwrap();
    let enrolled = Enrolled { cluster_id: String::new(), membership, key_encryption_keys: Vec::new() };
    enrolment.reply(&EnrolmentReply::Enrolled(Box::new(enrolled))).await?;
    Ok(None)
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::with(Router::new().route("/v1/status/leader", axum::routing::get(|| async { "the leader" }))).await
    }

    /// A server that answers API requests with `router`.
    pub(crate) async fn with(router: Router) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            state: Arc::default(),
            changed: watch::Sender::new(0),
            address: listener.local_addr().unwrap(),
            router,
        };
        let service = ClientsServer::new(server.clone());
        let authority = Arc::new(TestAuthority::new("test").unwrap());
        let tls = Arc::new(authority.agent(Role::Server).unwrap());
        let accepted = TcpListenerStream::new(listener)
            .map(move |stream| accept(stream.unwrap(), Arc::clone(&tls), Arc::clone(&authority)));
        let incoming = futures::StreamExt::buffer_unordered(accepted, usize::MAX).filter_map(Result::transpose);
        // The task ends with the runtime of the test.
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        server
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ServerState> {
        self.state.lock()
    }

    fn change<T>(&self, change: impl FnOnce(&mut ServerState) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.send_modify(|count| *count += 1);
        result
    }

    /// Waits until `reached`. After a timeout, the test fails and prints the state.
    pub(crate) async fn wait(&self, what: &str, reached: impl Fn(&ServerState) -> bool) {
        let mut changes = self.changed.subscribe();
        let wait = async {
            loop {
                if reached(&self.state()) {
                    return;
                }
                changes.changed().await.unwrap();
            }
        };
        if tokio::time::timeout(DEADLINE, wait).await.is_err() {
            panic!("{what} was not reached: {:#?}", self.state());
        }
    }

    pub(crate) async fn wait_status(&self, id: AllocId, status: ClientStatus) {
        self.wait(&format!("{id} {status}"), |state| state.status(id) == Some(status)).await;
    }

    /// Adds or replaces an allocation, and sends it to a connected client.
    pub(crate) async fn put(&self, alloc: Allocation) {
        self.put_all(vec![alloc]).await;
    }

    /// Adds or replaces allocations, and sends them to a connected client in one frame.
    pub(crate) async fn put_all(&self, allocs: Vec<Allocation>) {
        let (frames, allocs) = self.change(|state| {
            state.index += 1;
            let stamped = |alloc| Arc::new(Allocation { alloc_modify_index: StateIndex(state.index), ..alloc });
            let allocs: Vec<_> = allocs.into_iter().map(stamped).collect();
            state.allocs.extend(allocs.iter().map(|alloc| (alloc.id, Arc::clone(alloc))));
            (state.frames.clone(), allocs)
        });
        if let Some(frames) = frames {
            // A disconnected client receives them with the next inventory.
            let _away = frames.send(Ok(self.allocs(allocs, Vec::new()))).await;
        }
    }

    /// Modifies an allocation.
    pub(crate) async fn modify(&self, id: AllocId, change: impl FnOnce(&mut Allocation)) {
        let mut alloc = Allocation::clone(&self.state().allocs[&id]);
        change(&mut alloc);
        self.put(alloc).await;
    }

    /// Stops all allocations, perhaps except those of system jobs.
    async fn stop_all(&self, ignore_system_jobs: bool) {
        let stays = |alloc: &Allocation| ignore_system_jobs && alloc.job.r#type == "system";
        let stopping: Vec<_> =
            self.state().allocs.values().filter(|alloc| !stays(alloc)).map(|alloc| alloc.id).collect();
        for id in stopping {
            self.modify(id, |alloc| alloc.desired = DesiredStatus::Stop).await;
        }
    }

    /// Ends the client's session, and marks its allocations as unknown, as after a lost connection.
    pub(crate) async fn disconnect(&self) {
        let frames = self.change(|state| {
            for alloc in state.allocs.values_mut() {
                Arc::make_mut(alloc).client_status = ClientStatus::Unknown;
            }
            state.frames.clone()
        });
        let close =
            Close { reason: "the test ends the session".into(), go_elsewhere: true, refused: false, is_copy: false };
        frames.unwrap().send(Ok(ServerFrame { frame: Some(server_frame::Frame::Close(close)) })).await.unwrap();
    }

    /// Removes an allocation, and notifies a connected client.
    pub(crate) async fn remove(&self, id: AllocId) {
        let frames = self.change(|state| {
            state.index += 1;
            state.allocs.remove(&id);
            state.frames.clone()
        });
        if let Some(frames) = frames {
            let _away = frames.send(Ok(self.allocs(Vec::new(), vec![id]))).await;
        }
    }

    /// Sends a request to the client's HTTP API.
    pub(crate) async fn get_from_client(&self, path: &str) -> String {
        let frames = self.state().frames.clone().unwrap();
        let open = server_frame::Frame::Open("stream-1".into());
        frames.send(Ok(ServerFrame { frame: Some(open) })).await.unwrap();
        self.wait("the client's stream", |state| state.answers.contains_key("stream-1")).await;
        let stream = self.state().answers.remove("stream-1").unwrap();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::get(path).header("host", "client").body(axum::body::Body::empty()).unwrap();
        let answer = sender.send_request(request).await.unwrap();
        let bytes = axum::body::to_bytes(axum::body::Body::new(answer.into_body()), 1 << 20).await.unwrap();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    fn allocs(&self, allocs: Vec<Arc<Allocation>>, removed: Vec<AllocId>) -> ServerFrame {
        let frame = Allocs {
            index: self.state().index,
            allocs: allocs.iter().map(|alloc| document::encode(&alloc.to_record()).unwrap()).collect(),
            jobs: allocs.iter().map(|alloc| document::encode(&*alloc.job).unwrap().into()).collect(),
            removed: removed.into_iter().map(|id| id.as_uuid().as_bytes().to_vec()).collect(),
            released_jobs: Vec::new(),
        };
        ServerFrame { frame: Some(server_frame::Frame::Allocs(frame)) }
    }

    async fn serve(self, mut incoming: Streaming<ClientFrame>, frames: Frames) {
        let send = async |frame| frames.send(Ok(ServerFrame { frame: Some(frame) })).await.is_ok();
        while let Ok(Some(ClientFrame { frame: Some(frame) })) = incoming.message().await {
            match frame {
                client_frame::Frame::Hello(hello) => {
                    let inventory = self.change(|state| {
                        state.description = document::decode(&hello.description).unwrap();
                        state.hellos.push(hello);
                        state.frames = Some(frames.clone());
                        let items = state.allocs.values().map(|alloc| InventoryItem {
                            alloc_id: alloc.id.as_uuid().as_bytes().to_vec(),
                            alloc_modify_index: alloc.alloc_modify_index.0,
                        });
                        let unknown =
                            state.allocs.values().filter(|alloc| alloc.client_status == ClientStatus::Unknown);
                        let unknown = unknown.map(|alloc| alloc.id.as_uuid().as_bytes().to_vec()).collect();
                        Inventory { index: state.index, items: items.collect(), unknown }
                    });
                    let cluster_id = Uuid::from_u128(99).to_string();
                    let welcome = Welcome { cluster_id, epoch: 1, beat_interval_ms: 1000, ..Welcome::default() };
                    send(server_frame::Frame::Welcome(welcome)).await;
                    send(server_frame::Frame::Inventory(inventory)).await;
                }
                client_frame::Frame::Need(need) => {
                    if let Some(alloc) = self.change(|state| state.overtaking.take()) {
                        self.put(alloc).await;
                    }
                    let ids: Vec<_> =
                        need.alloc_ids.iter().map(|id| AllocId::from_uuid(Uuid::from_slice(id).unwrap())).collect();
                    let needed = ids.iter().map(|id| Arc::clone(&self.state().allocs[id])).collect();
                    let allocs = self.allocs(needed, Vec::new());
                    let _gone = frames.send(Ok(allocs)).await;
                }
                client_frame::Frame::Updates(updates) => {
                    let decoded = updates.updates.iter().map(|update| document::decode(update).unwrap());
                    self.change(|state| state.updates.extend(decoded));
                    send(server_frame::Frame::Acked(updates.sequence)).await;
                }
                client_frame::Frame::Description(bytes) => {
                    self.change(|state| state.description = document::decode(&bytes).unwrap());
                }
                client_frame::Frame::Beat(_) => {
                    send(server_frame::Frame::Beat(Empty {})).await;
                }
                client_frame::Frame::Restarting(_) => self.change(|state| state.restarting += 1),
                client_frame::Frame::Leaving(_)
                | client_frame::Frame::Follow(_)
                | client_frame::Frame::FollowMetered(_)
                | client_frame::Frame::Mesh(_)
                | client_frame::Frame::Load(_) => {}
                client_frame::Frame::Drain(drain) => {
                    send(server_frame::Frame::Draining(Empty {})).await;
                    self.stop_all(drain.ignore_system_jobs).await;
                }
            }
        }
        self.change(|state| state.frames = None);
    }
}

type BytesStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

#[tonic::async_trait]
impl Clients for Server {
    type SessionStream = ReceiverStream<Result<ServerFrame, Status>>;
    type TunnelStream = BytesStream;
    type AnswerStream = BytesStream;

    async fn session(&self, request: Request<Streaming<ClientFrame>>) -> Result<Response<Self::SessionStream>, Status> {
        let (frames, receiver) = mpsc::channel(64);
        tokio::spawn(self.clone().serve(request.into_inner(), frames));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn tunnel(&self, request: Request<Streaming<Bytes>>) -> Result<Response<BytesStream>, Status> {
        let (stream, outgoing) = bridge(request.into_inner());
        let service = TowerToHyperService::new(self.router.clone());
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        Ok(Response::new(outgoing))
    }

    async fn answer(&self, request: Request<Streaming<Bytes>>) -> Result<Response<BytesStream>, Status> {
        let id = request.metadata().get("orch-stream-id").unwrap().to_str().unwrap().to_owned();
        let (stream, outgoing) = bridge(request.into_inner());
        self.change(|state| state.answers.insert(id, stream));
        Ok(Response::new(outgoing))
    }
}

/// Converts a gRPC stream to a reader and writer.
fn bridge(mut incoming: Streaming<Bytes>) -> (DuplexStream, BytesStream) {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let (mut reader, mut writer) = tokio::io::split(far);
    let (sender, receiver) = mpsc::channel(4);
    tokio::spawn(async move {
        while let Some(Ok(piece)) = incoming.next().await {
            writer.write_all(&piece.data).await.unwrap();
        }
        writer.shutdown().await.unwrap();
    });
    tokio::spawn(async move {
        let mut buffer = vec![0; 4096];
        while let Ok(read @ 1..) = reader.read(&mut buffer).await {
            if sender.send(Ok(Bytes { data: buffer[..read].to_vec() })).await.is_err() {
                return;
            }
        }
    });
    (near, Box::pin(ReceiverStream::new(receiver)))
}
