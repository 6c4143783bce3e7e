//! Heartbeats on connections of their own.

use std::time::Duration;

use orch_model::node::NodeStatus;
use orch_model::{NodeId, document};
use orch_proto::heartbeat::Preamble;
use orch_proto::v1::client_frame::Frame;
use orch_proto::v1::{ClientFrame, Hello, ServerFrame, Welcome, server_frame};
use orch_tls::AgentStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::cluster::{servers_with, stale, wait_for, wait_for_leader};

/// A session whose client sends no frame after its hello.
struct SilentClient {
    node: NodeId,
    welcome: Welcome,
    _frames: mpsc::Sender<ClientFrame>,
    _incoming: tonic::Streaming<ServerFrame>,
}

impl SilentClient {
    async fn open(number: u32, addr: &str) -> Self {
        let node = orch_model::testing::node(number);
        let id = node.clone().build().id;
        let hello = Hello {
            node_id: id.as_uuid().as_bytes().to_vec(),
            description: document::encode(&node.description()).unwrap(),
            boot: 1,
            ..Hello::default()
        };
        let (frames, outgoing) = mpsc::channel(1);
        frames.send(ClientFrame { frame: Some(Frame::Hello(hello)) }).await.unwrap();
        let mut client = crate::node::connect(number, addr).await;
        let mut incoming = client.session(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
        let Some(server_frame::Frame::Welcome(welcome)) = incoming.message().await.unwrap().unwrap().frame else {
            panic!("the server refused the node");
        };
        Self { node: id, welcome, _frames: frames, _incoming: incoming }
    }

    fn preamble(&self) -> Preamble {
        let token = self.welcome.heartbeat_token.as_slice().try_into().unwrap();
        Preamble { node_id: *self.node.as_uuid().as_bytes(), token }
    }
}

/// Opens a heartbeat connection and sends one heartbeat. Returns the number of bytes in the reply.
async fn send_heartbeat(addr: &str, preamble: Preamble) -> (AgentStream, usize) {
    // The token identifies the session, so the certificate of any client will do.
    let tls = crate::node::enrol(9, addr).await.unwrap();
    let mut stream = tls.connect(addr, &orch_proto::heartbeat::ENCRYPTED).await.unwrap();
    stream.write_all(&preamble.to_bytes()).await.unwrap();
    stream.write_all(&[1]).await.unwrap();
    // The connection is reset if the server closes it before it has read the heartbeat.
    let reply_bytes = stream.read(&mut [0]).await.unwrap_or(0);
    (stream, reply_bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_on_their_own_connection_keep_a_node_alive() {
    let members = servers_with(1, |config| config.detection.silence = Duration::from_secs(1)).await;
    let plane = members[0].plane();
    let addr = &members[0].config.rpc_advertise;
    wait_for_leader(&plane).await;
    let beating = SilentClient::open(1, addr).await;
    let silent = SilentClient::open(2, addr).await;
    let every = Duration::from_millis(beating.welcome.beat_interval_ms.into());
    assert!(every <= Duration::from_secs(1) / 3, "{every:?}");
    let (mut stream, reply_bytes) = send_heartbeat(addr, beating.preamble()).await;
    assert_eq!(reply_bytes, 1);
    let beats = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(every);
        loop {
            ticks.tick().await;
            stream.write_all(&[1]).await.unwrap();
            stream.read_exact(&mut [0]).await.unwrap();
        }
    });
    let status = |node| {
        let plane = &plane;
        async move { stale(plane).await.node(&node).map(|node| node.status) }
    };
    wait_for("the silent node is given up", || async { status(silent.node).await == Some(NodeStatus::Down) }).await;
    assert_eq!(status(beating.node).await, Some(NodeStatus::Ready));
    beats.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_with_an_unknown_token_are_refused() {
    let members = servers_with(1, |_| {}).await;
    let addr = &members[0].config.rpc_advertise;
    wait_for_leader(&members[0].plane()).await;
    let session = SilentClient::open(1, addr).await;
    let (_, reply_bytes) = send_heartbeat(addr, Preamble { token: [7; 16], ..session.preamble() }).await;
    assert_eq!(reply_bytes, 0);
}
