//! The task of a simulated node: keeps a session with a server and reports allocations.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::ids::Secret;
use orch_model::node::{
    DriverInfo, HEARTBEAT_INTERVAL_ATTRIBUTE, NodeAddress, NodeDescription, NodeNetwork, NodeResources,
};
use orch_model::{AllocId, Allocation, JobVersionKey, MebiBytes, Mhz, Nanos, StateIndex, document};
use orch_proto::heartbeat::{self, Preamble};
use orch_proto::v1::client_frame::Frame as ClientMessage;
use orch_proto::v1::clients_client::ClientsClient;
use orch_proto::v1::server_frame::Frame as ServerMessage;
use orch_proto::v1::{Beat, ClientFrame, Hello, Need, ServerFrame, Updates};
use orch_tls::{AgentConnector, AgentTls, EnrolmentReply, EnrolmentRequest, Role, Trust};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;
use uuid::Uuid;

use crate::state::NodeState;

/// Interval of heartbeats in the session, as client agents have it.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Pause before the next attempt after a lost connection.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the queue of outgoing frames. When it is full, the node waits.
const QUEUED_FRAMES: usize = 16;
const MAX_FRAME_BYTES: usize = 64 << 20;

/// Command to the task of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeCommand {
    /// End this number of running allocations: those of services fail, or those of batch jobs complete.
    EndAllocs(ClientStatus, usize),
    Disconnect,
    Reconnect,
}

pub(crate) struct Node {
    id: Uuid,
    description: NodeDescription,
    /// The first is the one to connect to.
    servers: Vec<String>,
    /// Empty until the first session.
    cluster_id: String,
    state: Arc<NodeState>,
    tls: Arc<AgentTls>,
}

/// An open session with a server.
struct Session {
    server: String,
    tls: Arc<AgentTls>,
    outgoing: mpsc::Sender<ClientFrame>,
    /// Updates to send when the message before them is acknowledged.
    pending: BTreeMap<AllocId, AllocUpdate>,
    is_awaiting_ack: bool,
    sequence: u64,
    /// The task that sends heartbeats over a separate connection. Ends with the session.
    heartbeats: JoinSet<()>,
    /// Whether that connection works. Until then, heartbeats are messages of the session.
    has_heartbeat_connection: Arc<AtomicBool>,
}

enum SessionEnd {
    /// By [`NodeCommand::Disconnect`].
    Disconnected,
    ClosedByServer,
}

impl Node {
    pub(crate) fn new(
        id: Uuid,
        number: usize,
        servers: Vec<String>,
        cpu: u32,
        memory: u64,
        state: Arc<NodeState>,
    ) -> Result<Self> {
        let network = NodeNetwork {
            mode: "host".into(),
            device: "sim0".into(),
            addresses: vec![NodeAddress {
                alias: "default".into(),
                address: format!("10.{}.{}.{}", number >> 16 & 255, number >> 8 & 255, number & 255),
                ..NodeAddress::default()
            }],
            ..NodeNetwork::default()
        };
        let resources = NodeResources {
            cpu: Mhz(cpu),
            total_cores: 64,
            memory: MebiBytes(memory),
            disk: MebiBytes(100_000_000),
            networks: vec![network],
            ..NodeResources::default()
        };
        let driver = DriverInfo { detected: true, healthy: true, ..DriverInfo::default() };
        let attributes = [("kernel.name", "linux"), ("cpu.arch", "amd64"), ("driver.mock_driver", "1")];
        let description = NodeDescription {
            secret_id: Secret::new(format!("secret of {id}")),
            name: format!("sim-{number}"),
            datacenter: "dc1".into(),
            node_pool: "default".into(),
            version: env!("CARGO_PKG_VERSION").into(),
            attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            meta: BTreeMap::from([("rack".into(), format!("r{}", number % 25))]),
            resources,
            drivers: BTreeMap::from([("mock_driver".into(), driver)]),
            ..NodeDescription::default()
        };
        let tls = Arc::new(AgentTls::open(None, Role::Client, "global", None)?);
        Ok(Self { id, description, servers, cluster_id: String::new(), state, tls })
    }

    /// The same node with a `heartbeat_interval`.
    pub(crate) fn with_interval(mut self, interval: Option<Duration>) -> Self {
        let attribute = |interval| (HEARTBEAT_INTERVAL_ATTRIBUTE.to_owned(), Nanos::from(interval).to_string());
        self.description.attributes.extend(interval.map(attribute));
        self
    }

    /// Keeps a session open and executes commands. Returns when the sender of commands is dropped while the node is
    /// disconnected.
    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<NodeCommand>) {
        loop {
            let end = self.session(&mut commands).await;
            self.state.set_connected(false);
            match end {
                Ok(SessionEnd::Disconnected) => loop {
                    match commands.recv().await {
                        Some(NodeCommand::Reconnect) => break,
                        Some(NodeCommand::EndAllocs(..) | NodeCommand::Disconnect) => {}
                        None => return,
                    }
                },
                Ok(SessionEnd::ClosedByServer) | Err(_) => {
                    self.servers.rotate_left(1);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn enrol(&self, server: &str) -> Result<()> {
        let request = EnrolmentRequest {
            role: Role::Client,
            region: "global".into(),
            id: self.id.to_string(),
            name: self.description.name.clone(),
            node_pool: self.description.node_pool.clone(),
            node_secret: self.description.secret_id.reveal().clone(),
            join_token: String::new(),
            machine_secret: String::new(),
            hosts: Vec::new(),
        };
        match self.tls.enrol(server, Trust::SecretOrFirst, &request).await? {
            EnrolmentReply::Enrolled(enrolled) => Ok(self.tls.install(enrolled.membership)?),
            reply => bail!("no certificate: {reply:?}"),
        }
    }

    /// Connects to the first server and runs a session until it ends.
    async fn session(&mut self, commands: &mut mpsc::Receiver<NodeCommand>) -> Result<SessionEnd> {
        let server = self.servers.first().context("there are no servers")?;
        if self.tls.membership().is_none() {
            self.enrol(server).await?;
        }
        let endpoint = Endpoint::from_shared(format!("http://{server}"))?.connect_timeout(CONNECT_TIMEOUT);
        let channel = endpoint.connect_with_connector(AgentConnector(Arc::clone(&self.tls))).await?;
        let (outgoing, receiver) = mpsc::channel(QUEUED_FRAMES);
        let hello = Hello {
            cluster_id: self.cluster_id.clone(),
            node_id: self.id.as_bytes().to_vec(),
            description: document::encode(&self.description)?,
            boot: 1,
            ..Hello::default()
        };
        send(&outgoing, ClientMessage::Hello(hello)).await?;
        let mut client = ClientsClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES);
        let mut incoming = client.session(ReceiverStream::new(receiver)).await?.into_inner();
        let long_interval = self.description.heartbeat_interval();
        let next_ms = u32::try_from(long_interval.unwrap_or_default().as_millis())?;
        let interval = long_interval.unwrap_or(HEARTBEAT_INTERVAL);
        let mut heartbeats = interval_at(Instant::now() + interval, interval);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut session = Session {
            server: server.clone(),
            tls: Arc::clone(&self.tls),
            outgoing,
            pending: BTreeMap::new(),
            is_awaiting_ack: false,
            sequence: 0,
            heartbeats: JoinSet::new(),
            has_heartbeat_connection: Arc::default(),
        };
        loop {
            let updates = tokio::select! {
                message = receive(&mut incoming) => match self.handle(message?, &mut session).await? {
                    Some(updates) => updates,
                    None => return Ok(SessionEnd::ClosedByServer),
                },
                _ = heartbeats.tick(), if !session.has_heartbeat_connection.load(Ordering::Relaxed) => {
                    let running = u32::try_from(self.state.running()).unwrap_or(u32::MAX);
                    send(&session.outgoing, ClientMessage::Beat(Beat { running, next_ms, ..Beat::default() })).await?;
                    Vec::new()
                }
                command = commands.recv() => match command {
                    Some(NodeCommand::EndAllocs(status, count)) => self.state.allocs().end(status, count),
                    Some(NodeCommand::Disconnect) => return Ok(SessionEnd::Disconnected),
                    Some(NodeCommand::Reconnect) => Vec::new(),
                    // The process is exiting and aborts this task.
                    None => std::future::pending().await,
                },
            };
            session.send_updates(updates).await?;
        }
    }

    /// Handles a message of the server. Returns the updates to report, or `None` if the server has closed the session.
    async fn handle(&mut self, message: ServerMessage, session: &mut Session) -> Result<Option<Vec<AllocUpdate>>> {
        match message {
            ServerMessage::Welcome(welcome) => {
                self.cluster_id = welcome.cluster_id;
                self.state.set_connected(true);
                if let Ok(token) = welcome.heartbeat_token.as_slice().try_into()
                    && !welcome.long_interval
                {
                    let preamble = Preamble { node_id: *self.id.as_bytes(), token };
                    session.start_heartbeats(preamble, Duration::from_millis(welcome.beat_interval_ms.into()));
                }
                Ok(Some(Vec::new()))
            }
            ServerMessage::Inventory(inventory) => {
                let inventory: BTreeMap<AllocId, StateIndex> = inventory
                    .items
                    .iter()
                    .filter_map(|item| Some((alloc_id(&item.alloc_id)?, StateIndex(item.alloc_modify_index))))
                    .collect();
                let needed = self.state.allocs().reconcile(&inventory);
                let alloc_ids = needed.iter().map(|id| id.as_uuid().as_bytes().to_vec()).collect();
                send(&session.outgoing, ClientMessage::Need(Need { alloc_ids })).await?;
                Ok(Some(self.state.allocs().updates()))
            }
            ServerMessage::Allocs(message) => {
                let mut allocs = self.state.allocs();
                for job in &message.jobs {
                    allocs.add_job(job)?;
                }
                message.removed.iter().filter_map(|id| alloc_id(id)).for_each(|id| allocs.remove(&id));
                let mut updates = Vec::new();
                for alloc in &message.allocs {
                    updates.extend(allocs.apply(&document::decode::<Allocation<JobVersionKey>>(alloc)?));
                }
                Ok(Some(updates))
            }
            ServerMessage::Acked(_) => {
                session.is_awaiting_ack = false;
                Ok(Some(Vec::new()))
            }
            ServerMessage::Close(close) if close.refused => bail!("the server refuses this node: {}", close.reason),
            ServerMessage::Close(_) => Ok(None),
            ServerMessage::Draining(_)
            | ServerMessage::Security(_)
            | ServerMessage::Services(_)
            | ServerMessage::Open(_)
            | ServerMessage::Servers(_)
            | ServerMessage::Metered(_)
            | ServerMessage::Mesh(_)
            | ServerMessage::TimeNs(_)
            | ServerMessage::Beat(_) => Ok(Some(Vec::new())),
        }
    }
}

impl Session {
    /// Starts heartbeats over a separate connection, which is reopened when it fails.
    fn start_heartbeats(&mut self, preamble: Preamble, interval: Duration) {
        let server = self.server.clone();
        let tls = Arc::clone(&self.tls);
        let is_working = Arc::clone(&self.has_heartbeat_connection);
        self.heartbeats.spawn(async move {
            while send_heartbeats(&server, &tls, preamble, interval, &is_working).await.is_err() {
                is_working.store(false, Ordering::Relaxed);
                sleep(RETRY_DELAY).await;
            }
        });
    }

    /// Sends updates, together with the pending ones. At most one message is unacknowledged at a time, as with client
    /// agents.
    async fn send_updates(&mut self, updates: Vec<AllocUpdate>) -> Result<()> {
        self.pending.extend(updates.into_iter().map(|update| (update.id, update)));
        if self.is_awaiting_ack || self.pending.is_empty() {
            return Ok(());
        }
        self.is_awaiting_ack = true;
        self.sequence += 1;
        let updates = std::mem::take(&mut self.pending);
        let updates = updates.values().map(document::encode).collect::<Result<_, _>>()?;
        send(&self.outgoing, ClientMessage::Updates(Updates { sequence: self.sequence, updates })).await
    }
}

/// Sends heartbeats over a new connection until it fails. Sets `is_working` when the server acknowledges one.
async fn send_heartbeats(
    server: &str,
    tls: &AgentTls,
    preamble: Preamble,
    interval: Duration,
    is_working: &AtomicBool,
) -> Result<Infallible> {
    let mut stream = tls.connect(server, &heartbeat::ENCRYPTED).await?;
    stream.write_all(&preamble.to_bytes()).await?;
    let mut ticks = interval_at(Instant::now(), interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        stream.write_all(&[1]).await?;
        stream.flush().await?;
        stream.read_exact(&mut [0]).await?;
        is_working.store(true, Ordering::Relaxed);
    }
}

async fn send(outgoing: &mpsc::Sender<ClientFrame>, message: ClientMessage) -> Result<()> {
    outgoing.send(ClientFrame { frame: Some(message) }).await.context("the session is closed")
}

async fn receive(incoming: &mut Streaming<ServerFrame>) -> Result<ServerMessage> {
    let frame = incoming.message().await?.context("the server closed the session")?;
    frame.frame.context("the server sent a message of an unknown type")
}

fn alloc_id(bytes: &[u8]) -> Option<AllocId> {
    Uuid::from_slice(bytes).ok().map(AllocId::from_uuid)
}
