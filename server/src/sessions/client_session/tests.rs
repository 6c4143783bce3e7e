use orch_model::{EvalId, testing};
use orch_proto::v1::clients_client::ClientsClient;
use orch_proto::v1::clients_server::ClientsServer;
use orch_proto::v1::{Beat, Hello, ServerFrame};
use orch_scheduler::what_if::commit;
use orch_state::commands::{RegisterJob, RestoreState};
use tokio::net::TcpListener;
use tokio::sync::OnceCell;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::config::KeyringConfig;
use crate::consensus::Consensus as _;
use crate::consensus::testing::SoleServer;
use crate::data_dir::Identity;
use crate::enrolment::SecurityAnnouncement;
use crate::keyring::Keyring;
use crate::rpc::clients_service::ClientsService;
use crate::sessions::Sessions;
use crate::sessions::alloc_updates::AllocUpdateQueue;
use crate::sessions::job_documents::JobDocuments;
use crate::sessions::metered::MeteredFeed;
use crate::sessions::services::ServiceFeed;

/// Starts a server for clients. Returns its address and sessions.
async fn start_server(consensus: Arc<SoleServer>, dir: &std::path::Path) -> (String, Arc<Sessions>) {
    let identity = Identity::open(dir).unwrap();
    identity.record_join(Uuid::from_u128(1).to_string().parse().unwrap()).unwrap();
    let (updates, batcher) = AllocUpdateQueue::new(Arc::clone(&consensus) as _);
    tokio::spawn(batcher.run(CancellationToken::new()));
    let sessions = Arc::<Sessions>::default();
    let context = SessionContext {
        identity: Arc::new(identity),
        store: Arc::clone(&consensus.store),
        keyring: Arc::new(Keyring::open(dir, Arc::clone(&consensus.store), &KeyringConfig::default()).unwrap()),
        consensus,
        sessions: Arc::clone(&sessions),
        updates,
        services: ServiceFeed::default(),
        metered: MeteredFeed::default(),
        load: Arc::default(),
        job_documents: JobDocuments::default(),
        routers: Arc::new(OnceCell::new()),
        beat_interval: Duration::from_secs(3),
        security: Arc::new(SecurityAnnouncement::new(&State::default(), Arc::new(crate::leader::testing::config(dir)))),
        tasks: TaskTracker::new(),
        shutdown: CancellationToken::new(),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let service = ClientsServer::new(ClientsService { context: Arc::new(context) });
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (format!("http://{addr}"), sessions)
}

async fn next(incoming: &mut Streaming<ServerFrame>) -> Frame {
    let frame = tokio::time::timeout(Duration::from_secs(10), incoming.message()).await;
    frame.expect("no frame from the server").unwrap().unwrap().frame.unwrap()
}

/// Asks for a session of node 1.
async fn say_hello(addr: String, description: &NodeDescription) -> (mpsc::Sender<ClientFrame>, Streaming<ServerFrame>) {
    let hello = Hello {
        node_id: testing::node(1).build().id.as_uuid().as_bytes().to_vec(),
        description: document::encode(description).unwrap(),
        ..Hello::default()
    };
    let (frames, outgoing) = mpsc::channel(8);
    frames.try_send(ClientFrame { frame: Some(client_frame::Frame::Hello(hello)) }).unwrap();
    let mut client = ClientsClient::connect(addr).await.unwrap();
    (frames, client.session(ReceiverStream::new(outgoing)).await.unwrap().into_inner())
}

/// Opens a session for node 1, and reads the frames with which it begins.
async fn connect(addr: String) -> (mpsc::Sender<ClientFrame>, Streaming<ServerFrame>) {
    let (frames, mut incoming) = say_hello(addr, &testing::node(1).description()).await;
    assert!(matches!(next(&mut incoming).await, Frame::Welcome(_)));
    assert!(matches!(next(&mut incoming).await, Frame::Inventory(_)));
    assert!(matches!(next(&mut incoming).await, Frame::Security(_)));
    (frames, incoming)
}

#[tokio::test]
async fn clients_get_a_new_inventory_after_the_server_has_installed_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = Arc::new(SoleServer::new(1, None));
    let store = Arc::clone(&consensus.store);
    let (addr, sessions) = start_server(consensus, dir.path()).await;
    let follower = (Arc::clone(&sessions), Arc::clone(&store));
    tokio::spawn(async move { follower.0.follow_changes(&follower.1, CancellationToken::new()).await });
    let (_frames, mut incoming) = connect(addr).await;
    store.replace((*store.snapshot()).clone(), 100);
    assert!(matches!(next(&mut incoming).await, Frame::Inventory(_)));
}

#[tokio::test]
async fn a_session_from_before_a_restore_sends_an_inventory_instead_of_single_changes() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = Arc::new(SoleServer::new(1, None));
    let (addr, sessions) = start_server(Arc::clone(&consensus), dir.path()).await;
    let (_frames, mut incoming) = connect(addr).await;
    // The server is behind the backup, so it loads all of it.
    let mut backup = orch_state::State::clone(&consensus.store.snapshot());
    for name in ["one", "two"] {
        commit(&mut backup, Command::RegisterJob(Box::new(RegisterJob::new(testing::job(name, 1), EvalId::default()))));
    }
    let mut data = Vec::new();
    orch_state::snapshot::write(&backup, &mut data).unwrap();
    let restore = RestoreState { id: Uuid::nil(), part: 0, parts: 1, data: data.into() };
    consensus.propose(Command::RestoreState(restore)).await.unwrap();
    let node = testing::node(1).build().id;
    sessions.sessions.lock().get(&node).unwrap().mark_changed(AllocId::default());
    assert!(matches!(next(&mut incoming).await, Frame::Inventory(_)));
}

#[tokio::test]
async fn a_client_of_an_early_release_is_told_to_upgrade_and_asked_to_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = Arc::new(SoleServer::new(1, None));
    let (addr, _sessions) = start_server(Arc::clone(&consensus), dir.path()).await;
    let description = NodeDescription { version: "0.2.0".into(), ..testing::node(1).description() };
    let (_frames, mut incoming) = say_hello(addr, &description).await;
    let Frame::Close(close) = next(&mut incoming).await else { panic!("the session is open") };
    assert!(close.reason.contains("upgrade orch") && !close.refused, "{close:?}");
    assert_eq!(consensus.store.snapshot().nodes().count(), 0);
}

#[tokio::test]
async fn an_uncommitted_update_delays_neither_heartbeats_nor_the_end_of_the_session() {
    let dir = tempfile::tempdir().unwrap();
    let (addr, sessions) = start_server(Arc::new(SoleServer::new(1, Some("update_allocs"))), dir.path()).await;
    let (frames, mut incoming) = connect(addr).await;
    let send = |frame| frames.try_send(ClientFrame { frame: Some(frame) }).unwrap();
    let update = AllocUpdate {
        id: AllocId::from_uuid(Uuid::from_u128(1)),
        client_status: ClientStatus::Running,
        tasks: Arc::default(),
        health: None,
        services: None,
    };
    let updates = vec![document::encode(&update).unwrap()];
    send(client_frame::Frame::Updates(Updates { sequence: 1, updates }));
    send(client_frame::Frame::Beat(Beat { running: 1, ..Default::default() }));
    assert!(matches!(next(&mut incoming).await, Frame::Beat(_)));
    sessions.close_all();
    assert!(matches!(next(&mut incoming).await, Frame::Close(_)));
}

#[tokio::test]
async fn a_leaving_client_can_have_its_node_drained() {
    let dir = tempfile::tempdir().unwrap();
    let consensus = Arc::new(SoleServer::new(1, None));
    let raise = orch_state::commands::RaiseVersion { version: orch_state::RULES };
    consensus.propose(Command::RaiseVersion(raise)).await.unwrap();
    let store = Arc::clone(&consensus.store);
    let (addr, _sessions) = start_server(consensus, dir.path()).await;
    let (frames, mut incoming) = connect(addr).await;
    let drain = client_frame::Frame::Drain(Drain { deadline_ns: -1, ignore_system_jobs: true });
    frames.try_send(ClientFrame { frame: Some(drain) }).unwrap();
    assert!(matches!(next(&mut incoming).await, Frame::Draining(_)));
    let state = store.snapshot();
    let drain = state.nodes().next().unwrap().drain.unwrap();
    assert_eq!((drain.deadline, drain.ignore_system_jobs), (DrainDeadline::Immediate, true));
}
