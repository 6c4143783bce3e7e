//! A simulated node: it opens a client session and reports a chosen status for its allocations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::{AllocId, Allocation, JobVersionKey, NodeId, document};
use orch_proto::v1::client_frame::Frame;
use orch_proto::v1::clients_client::ClientsClient;
use orch_proto::v1::{Allocs, Beat, ClientFrame, Empty, Hello, Need, Updates, server_frame};
use orch_tls::{AgentConnector, AgentTls, EnrolmentReply, EnrolmentRequest, Role, Trust};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

use crate::cluster::wait_for;

/// Status that a node reports for a running allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportedStatus {
    Healthy,
    /// Running, without a health report.
    Running,
    Failed,
}

/// Chooses the status of an allocation.
type StatusFn = Box<dyn Fn(&Allocation<JobVersionKey>) -> ReportedStatus + Send>;

struct NodeControl {
    status_of: Mutex<StatusFn>,
    changed: Notify,
    leaves: Notify,
}

/// Connects node `number` to a server, from which it gets its certificate.
pub(crate) async fn connect(number: u32, addr: &str) -> ClientsClient<Channel> {
    ClientsClient::new(channel(number, addr).await)
}

/// The connection of node `number` to a server, for any service.
pub(crate) async fn channel(number: u32, addr: &str) -> Channel {
    let tls = enrol(number, addr).await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).unwrap();
    endpoint.connect_with_connector(AgentConnector(tls)).await.unwrap()
}

/// Asks a server for the certificate of node `number`, without a token. The error is the reason of its refusal.
pub(crate) async fn enrol(number: u32, addr: &str) -> Result<Arc<AgentTls>, String> {
    let node = orch_model::testing::node(number);
    let id = node.clone().build().id;
    let description = node.description();
    let request = EnrolmentRequest {
        role: Role::Client,
        region: "global".into(),
        id: id.to_string(),
        name: description.name.clone(),
        node_pool: String::new(),
        node_secret: description.secret_id.reveal().clone(),
        join_token: String::new(),
        machine_secret: String::new(),
        hosts: Vec::new(),
    };
    let tls = Arc::new(AgentTls::open(None, Role::Client, "global", None).unwrap());
    let refusal = Mutex::new(None);
    wait_for("the node has a certificate or is refused", || async {
        match tls.enrol(addr, Trust::SecretOrFirst, &request).await {
            Ok(EnrolmentReply::Enrolled(enrolled)) => {
                tls.install(enrolled.membership).unwrap();
                true
            }
            Ok(EnrolmentReply::Refused { reason }) => {
                *refusal.lock() = Some(reason);
                true
            }
            Ok(EnrolmentReply::NotReady { .. }) | Err(_) => false,
        }
    })
    .await;
    refusal.into_inner().map_or(Ok(tls), Err)
}

/// Sends the hello of node `number`, which belongs to cluster `cluster_id`. Returns the first frame of the server.
pub(crate) async fn send_hello(number: u32, addr: &str, cluster_id: &str) -> server_frame::Frame {
    let node = orch_model::testing::node(number);
    let mut client = connect(number, addr).await;
    let hello = Hello {
        cluster_id: cluster_id.into(),
        node_id: node.clone().build().id.as_uuid().as_bytes().to_vec(),
        description: document::encode(&node.description()).unwrap(),
        boot: 1,
        ..Hello::default()
    };
    let (frames, outgoing) = mpsc::channel(1);
    frames.send(ClientFrame { frame: Some(Frame::Hello(hello)) }).await.unwrap();
    let mut incoming = client.session(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    incoming.message().await.unwrap().unwrap().frame.unwrap()
}

/// A node with an open session.
pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    shared: Arc<NodeControl>,
    task: JoinHandle<Option<String>>,
}

impl TestNode {
    /// Opens a session of node `number` with the server at `addr`.
    pub(crate) async fn start(
        number: u32,
        addr: &str,
        status_of: impl Fn(&Allocation<JobVersionKey>) -> ReportedStatus + Send + 'static,
    ) -> Self {
        let node = orch_model::testing::node(number);
        let id = node.clone().build().id;
        let description = node.description();
        let mut client = connect(number, addr).await;
        let (frames, outgoing) = mpsc::channel(64);
        let hello = Hello {
            node_id: id.as_uuid().as_bytes().to_vec(),
            description: document::encode(&description).unwrap(),
            boot: 1,
            ..Hello::default()
        };
        send(&frames, Frame::Hello(hello)).await;
        let incoming = client.session(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
        let shared = Arc::new(NodeControl {
            status_of: Mutex::new(Box::new(status_of)),
            changed: Notify::new(),
            leaves: Notify::new(),
        });
        let session = Session {
            shared: Arc::clone(&shared),
            frames,
            held: BTreeMap::new(),
            reported: BTreeMap::new(),
            sequence: 0,
        };
        Self { id, shared, task: tokio::spawn(session.run(incoming)) }
    }

    /// Changes the reported status, also for allocations that already run.
    pub(crate) fn set_status(&self, status_of: impl Fn(&Allocation<JobVersionKey>) -> ReportedStatus + Send + 'static) {
        *self.shared.status_of.lock() = Box::new(status_of);
        self.shared.changed.notify_one();
    }

    /// Leaves the cluster. Returns the reason in the server's last frame.
    pub(crate) async fn leave(self) -> Option<String> {
        self.shared.leaves.notify_one();
        self.task.await.unwrap()
    }
}

struct Session {
    shared: Arc<NodeControl>,
    frames: mpsc::Sender<ClientFrame>,
    held: BTreeMap<AllocId, Allocation<JobVersionKey>>,
    /// The last reported status and health of each allocation.
    reported: BTreeMap<AllocId, (ClientStatus, Option<bool>)>,
    sequence: u64,
}

impl Session {
    async fn run(mut self, mut incoming: tonic::Streaming<orch_proto::v1::ServerFrame>) -> Option<String> {
        let mut beats = tokio::time::interval(Duration::from_secs(1));
        let shared = Arc::clone(&self.shared);
        loop {
            tokio::select! {
                frame = incoming.message() => match frame.ok()??.frame? {
                    server_frame::Frame::Inventory(inventory) => {
                        let alloc_ids = inventory.items.into_iter().map(|item| item.alloc_id).collect();
                        send(&self.frames, Frame::Need(Need { alloc_ids })).await;
                    }
                    server_frame::Frame::Allocs(allocs) => self.take(&allocs).await,
                    server_frame::Frame::Close(close) => return Some(close.reason),
                    _ => {}
                },
                () = shared.changed.notified() => self.report().await,
                () = shared.leaves.notified() => send(&self.frames, Frame::Leaving(Empty {})).await,
                _ = beats.tick() => send(&self.frames, Frame::Beat(Beat { running: 0, ..Default::default() })).await,
            }
        }
    }

    async fn take(&mut self, allocs: &Allocs) {
        for bytes in &allocs.allocs {
            let alloc: Allocation<JobVersionKey> = document::decode(bytes).unwrap();
            self.held.insert(alloc.id, alloc);
        }
        for id in allocs.removed.iter().map(|id| AllocId::from_uuid(Uuid::from_slice(id).unwrap())) {
            self.held.remove(&id);
        }
        self.report().await;
    }

    /// Reports changes since the last report.
    async fn report(&mut self) {
        let mut updates = Vec::new();
        for alloc in self.held.values() {
            let (client_status, health) = if alloc.desired.is_stop() {
                (ClientStatus::Complete, None)
            } else {
                match self.shared.status_of.lock()(alloc) {
                    ReportedStatus::Healthy => (ClientStatus::Running, Some(true)),
                    ReportedStatus::Running => (ClientStatus::Running, None),
                    ReportedStatus::Failed => (ClientStatus::Failed, Some(false)),
                }
            };
            if self.reported.insert(alloc.id, (client_status, health)) != Some((client_status, health)) {
                let update = AllocUpdate { id: alloc.id, client_status, tasks: Arc::default(), health, services: None };
                updates.push(document::encode(&update).unwrap());
            }
        }
        if !updates.is_empty() {
            self.sequence += 1;
            send(&self.frames, Frame::Updates(Updates { sequence: self.sequence, updates })).await;
        }
    }
}

async fn send(frames: &mpsc::Sender<ClientFrame>, frame: Frame) {
    // Fails if the server has ended the session.
    drop(frames.send(ClientFrame { frame: Some(frame) }).await);
}
