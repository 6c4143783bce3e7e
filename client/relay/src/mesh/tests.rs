//! Two relays in one network namespace.

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use orch_model::mesh::{Intention, IntentionAction, MeshIdentity, MeshName, MeshPolicy, MeshRecord, RendezvousOrder};
use orch_tls::{Authority, WorkloadCertificate, WorkloadName, generate_relay_key, relay_public_key};
use socket2::SockRef;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::link::RENEWAL_GRACE;
use super::member::SidecarPort;
use super::rendezvous::{ServerRequest, Way};
use super::*;

const PORT: u16 = 5432;

#[derive(Debug)]
struct OwnNamespace;

#[async_trait]
impl SocketSource for OwnNamespace {
    async fn socket_in(&self, _: Arc<OwnedFd>) -> io::Result<TcpSocket> {
        TcpSocket::new_v4()
    }
}

/// A relay with 800 descriptors, and its requests to the servers.
pub(crate) fn new_mesh() -> (Arc<Mesh>, mpsc::Receiver<ServerRequest>) {
    let (servers, requests) = mpsc::channel(8);
    (Arc::new(Mesh::new(Box::new(OwnNamespace), Rendezvous::new(servers), 800, Duration::ZERO)), requests)
}

pub(crate) fn alloc_id(number: usize) -> AllocId {
    format!("00000000-0000-0000-0000-{number:012}").parse().unwrap()
}

pub(crate) fn identity(name: &str) -> MeshIdentity {
    MeshIdentity {
        namespace: "default".into(),
        job: name.into(),
        services: vec![name.into()],
        ..MeshIdentity::default()
    }
}

pub(crate) fn deny(source: &str, destination: &str) -> MeshPolicy {
    let [source, destination] = [source, destination].map(|name| MeshName::new("default", name));
    MeshPolicy { intentions: vec![Intention::new(IntentionAction::Deny, source, destination)], ..MeshPolicy::default() }
}

/// Adds an allocation whose `port` leads to `task`. It has no rules yet.
pub(crate) fn add_member(mesh: &Mesh, alloc: AllocId, name: &str, port: u16, task: SocketAddr) -> Arc<LocalMember> {
    let sidecars = [(port, SidecarPort { task, services: vec![name.into()] })].into();
    let spec = MemberSpec { identity: identity(name), sidecars, ..MemberSpec::default() };
    mesh.put_member(alloc, Some(File::open("/dev/null").unwrap().into()), Arc::new(spec))
}

/// A node with one allocation, whose task listens.
struct Node {
    name: &'static str,
    alloc: AllocId,
    key: String,
    mesh: Arc<Mesh>,
    member: Arc<LocalMember>,
    task: TcpListener,
    endpoint: SocketAddr,
    /// The number of links that were opened to it.
    links: Arc<AtomicUsize>,
    port_closed: Arc<Mutex<CancellationToken>>,
}

pub(crate) async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

impl Node {
    async fn without_certificate(number: usize, name: &'static str) -> Self {
        Self::with_mesh(new_mesh().0, number, name).await
    }

    async fn with_mesh(mesh: Arc<Mesh>, number: usize, name: &'static str) -> Self {
        let alloc = alloc_id(number);
        let task = listen().await;
        let member = add_member(&mesh, alloc, name, PORT, task.local_addr().unwrap());
        member.set_rules(Vec::new());
        let port = listen().await;
        let node = Self {
            name,
            alloc,
            key: generate_relay_key().unwrap(),
            mesh: Arc::clone(&mesh),
            member,
            task,
            endpoint: port.local_addr().unwrap(),
            links: Arc::default(),
            port_closed: Arc::default(),
        };
        let links = Arc::clone(&node.links);
        let port_closed = Arc::clone(&node.port_closed);
        tokio::spawn(async move {
            while let Ok((stream, _)) = port.accept().await {
                links.fetch_add(1, Ordering::Relaxed);
                let mesh = Arc::clone(&mesh);
                let port_closed = port_closed.lock().clone();
                tokio::spawn(async move { mesh.serve(stream, port_closed).await });
            }
        });
        node
    }

    /// The caller `web` and the callee `db`.
    async fn pair(authority: &Authority) -> [Self; 2] {
        let nodes = [Self::without_certificate(1, "web").await, Self::without_certificate(2, "db").await];
        for node in &nodes {
            node.certify(authority, node.alloc);
            node.trust(authority, &[]);
        }
        nodes
    }

    fn certify(&self, authority: &Authority, as_alloc: AllocId) {
        let [cluster, namespace, job, node] = ["cluster", "default", "job", self.name].map(str::to_owned);
        let name = WorkloadName {
            cluster,
            namespace,
            job,
            alloc: as_alloc.to_string(),
            node,
            claims: identity(self.name).to_claims(),
        };
        let chain = authority.issue_for_workload(&name, &relay_public_key(&self.key).unwrap()).unwrap();
        self.member.set_certificate(WorkloadCertificate::new(&self.key, chain.into()).unwrap());
    }

    fn trust(&self, authority: &Authority, revoked: &[&str]) {
        let revoked_nodes = revoked.iter().map(|node| (*node).to_owned()).collect();
        self.mesh.set_trust(MeshTrust { roots: authority.root().to_owned(), revoked_nodes, heard_at: 0 }).unwrap();
    }

    async fn connect(&self, other: &Self, port: u16) -> Result<Connection, CallError> {
        let callee = Callee { alloc: other.alloc, node: Default::default(), port, endpoint: Some(other.endpoint) };
        self.mesh.connect(&self.member, &callee, STREAM_LOST_AFTER).await
    }

    async fn call(&self, other: &Self) -> Call {
        let connection = self.connect(other, PORT).await.unwrap();
        let upstream = listen().await;
        let caller = TcpStream::connect(upstream.local_addr().unwrap()).await.unwrap();
        let (mut accepted, _) = upstream.accept().await.unwrap();
        let mesh = Arc::clone(&self.mesh);
        let member = Arc::clone(&self.member);
        let carried =
            tokio::spawn(async move { mesh.carry(&member, &mut accepted, connection, &AtomicU64::default()).await });
        Call { caller, callee: other.task.accept().await.unwrap().0, carried }
    }
}

/// A connection as its two tasks see it.
struct Call {
    caller: TcpStream,
    callee: TcpStream,
    carried: tokio::task::JoinHandle<()>,
}

impl Call {
    async fn exchange(&mut self) {
        self.caller.write_u8(1).await.unwrap();
        assert_eq!(self.callee.read_u8().await.unwrap(), 1);
        self.callee.write_u8(2).await.unwrap();
        assert_eq!(self.caller.read_u8().await.unwrap(), 2);
    }

    async fn close(self) {
        drop((self.caller, self.callee));
        self.carried.await.unwrap();
    }
}

async fn assert_reset(task: &mut TcpStream) {
    assert_eq!(task.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

/// Lets the relays do all that they can, and then more than the time for a renewal pass.
///
/// The clock is paused only here: a handshake would time out while it waits for the network.
async fn let_time_pass() {
    tokio::time::pause();
    for _ in 0..100 {
        tokio::time::sleep(RENEWAL_GRACE / 50).await;
    }
    tokio::time::resume();
}

fn rules<const N: usize>(parts: [MeshPolicy; N]) -> Vec<Arc<MeshRecord>> {
    parts.map(|part| Arc::new(MeshRecord::Policy(part))).into()
}

fn authority(id: &str) -> Authority {
    Authority::generate(id).unwrap()
}

#[tokio::test]
async fn a_caller_that_has_closed_its_direction_gets_the_whole_answer() {
    let [web, db] = Node::pair(&authority("a")).await;
    let Call { mut caller, mut callee, .. } = web.call(&db).await;
    let sent: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let ask = async {
        caller.write_all(&sent).await.unwrap();
        caller.shutdown().await.unwrap();
        let mut answer = Vec::new();
        caller.read_to_end(&mut answer).await.unwrap();
        answer
    };
    let echo = async move {
        let mut request = Vec::new();
        callee.read_to_end(&mut request).await.unwrap();
        callee.write_all(&request).await.unwrap();
    };
    assert!(tokio::join!(ask, echo).0 == sent);
}

#[tokio::test]
async fn connections_in_a_row_share_a_link_also_after_a_refusal() {
    let [web, db] = Node::pair(&authority("a")).await;
    for _ in 0..20 {
        let mut call = web.call(&db).await;
        call.exchange().await;
        call.close().await;
        assert_eq!(web.connect(&db, 22).await.unwrap_err().to_string(), "port 22 has no sidecar");
    }
    assert_eq!(db.links.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_kept_link_that_the_callee_has_closed_is_replaced_silently() {
    let [web, db] = Node::pair(&authority("a")).await;
    web.call(&db).await.close().await;
    std::mem::take(&mut *db.port_closed.lock()).cancel();
    web.call(&db).await.exchange().await;
    assert_eq!(db.links.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_reset_arrives_as_a_reset() {
    let [web, db] = Node::pair(&authority("a")).await;
    let Call { mut caller, callee, .. } = web.call(&db).await;
    SockRef::from(&callee).set_linger(Some(Duration::ZERO)).unwrap();
    drop(callee);
    assert_reset(&mut caller).await;
}

#[tokio::test]
async fn a_slow_callee_gets_all_that_an_ended_caller_has_sent() {
    const BYTES: usize = 512 << 10;
    let [web, db] = Node::pair(&authority("a")).await;
    let Call { mut caller, mut callee, carried } = web.call(&db).await;
    caller.write_all(&vec![1; BYTES]).await.unwrap();
    caller.shutdown().await.unwrap();
    let_time_pass().await;
    carried.abort();
    let_time_pass().await;
    assert_eq!(callee.read_to_end(&mut Vec::new()).await.unwrap(), BYTES);
}

/// Writes until all buffers on the way are full, and returns the number of bytes.
async fn fill(task: &TcpStream) -> usize {
    let mut total = 0;
    while timeout(Duration::from_millis(100), task.writable()).await.is_ok() {
        total += task.try_write(&[1; 16 << 10]).unwrap_or(0);
    }
    total
}

#[tokio::test]
async fn bytes_that_wait_for_a_slow_callee_outlast_the_allocation_of_their_sender() {
    for is_local in [false, true] {
        let [web, mut db] = Node::pair(&authority("a")).await;
        if is_local {
            db = Node::with_mesh(Arc::clone(&web.mesh), 2, "db").await;
        }
        let Call { caller, mut callee, carried } = web.call(&db).await;
        let sent = fill(&caller).await;
        drop(caller);
        web.mesh.retain_members(&[db.alloc].into());
        let_time_pass().await;
        assert_eq!(callee.read_to_end(&mut Vec::new()).await.unwrap(), sent);
        let_time_pass().await;
        assert!(carried.is_finished());
    }
}

#[tokio::test]
async fn the_answer_of_a_callee_that_stops_an_upload_arrives_before_the_reset() {
    let [web, db] = Node::pair(&authority("a")).await;
    for other in [&web, &db] {
        let Call { mut caller, mut callee, .. } = web.call(other).await;
        fill(&caller).await;
        callee.write_u8(7).await.unwrap();
        drop(callee);
        assert_eq!(caller.read_u8().await.unwrap(), 7);
        assert_reset(&mut caller).await;
    }
}

#[tokio::test]
async fn a_call_on_one_node_needs_neither_link_nor_certificate() {
    let web = Node::without_certificate(1, "web").await;
    web.call(&web).await.exchange().await;
    assert_eq!(web.links.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_link_waits_for_the_certificates_of_both_sides() {
    let authority = authority("a");
    let web = Node::without_certificate(1, "web").await;
    let db = Node::without_certificate(2, "db").await;
    let certify = async {
        for node in [&web, &db] {
            node.certify(&authority, node.alloc);
            node.trust(&authority, &[]);
            while db.links.load(Ordering::Relaxed) == 0 {
                tokio::task::yield_now().await;
            }
        }
    };
    let (mut call, ()) = tokio::join!(biased; web.call(&db), certify);
    call.exchange().await;
}

#[tokio::test]
async fn a_caller_of_another_cluster_and_a_callee_with_another_name_are_refused() {
    let own = authority("a");
    let [web, db] = Node::pair(&own).await;
    web.certify(&authority("b"), web.alloc);
    assert!(web.connect(&db, PORT).await.is_err());
    web.certify(&own, web.alloc);
    db.certify(&own, web.alloc);
    assert!(web.connect(&db, PORT).await.unwrap_err().to_string().contains("invalid peer certificate"));
}

#[tokio::test]
async fn a_revoked_node_loses_its_connections_and_its_kept_links() {
    let authority = authority("a");
    let [web, db] = Node::pair(&authority).await;
    let mut open = web.call(&db).await;
    web.call(&db).await.close().await;
    db.trust(&authority, &["web"]);
    assert_reset(&mut open.callee).await;
    assert!(web.connect(&db, PORT).await.is_err());
}

#[tokio::test]
async fn a_connection_outlasts_its_authority_only_if_both_sides_get_a_new_certificate() {
    for is_caller_renewed in [true, false] {
        let [web, db] = Node::pair(&authority("a")).await;
        let mut call = web.call(&db).await;
        let next = authority("b");
        db.certify(&next, db.alloc);
        db.trust(&next, &[]);
        call.exchange().await;
        if is_caller_renewed {
            web.certify(&next, web.alloc);
            web.trust(&next, &[]);
        }
        // Twice, because data may overtake the certificate once.
        call.exchange().await;
        call.exchange().await;
        let_time_pass().await;
        if is_caller_renewed {
            call.exchange().await;
        } else {
            assert_reset(&mut call.callee).await;
        }
    }
}

#[tokio::test]
async fn a_connection_ends_when_its_caller_gets_a_name_that_is_denied() {
    let authority = authority("a");
    let [mut web, db] = Node::pair(&authority).await;
    db.member.set_rules(vec![Arc::new(MeshRecord::Policy(deny("renamed", "db")))]);
    let mut call = web.call(&db).await;
    call.exchange().await;
    web.name = "renamed";
    web.certify(&authority, web.alloc);
    assert_reset(&mut call.callee).await;
}

#[tokio::test]
async fn the_callee_names_the_rule_that_denies_a_call_and_ends_open_connections() {
    let [web, db] = Node::pair(&authority("a")).await;
    // Over a link, and on one node.
    for caller in [&web, &db] {
        let mut open = caller.call(&db).await;
        db.member.set_rules(rules([deny("other", "db")]));
        open.exchange().await;
        db.member.set_rules(rules([deny(caller.name, "db"), MeshPolicy::default()]));
        assert_reset(&mut open.caller).await;
        let Err(CallError::Denied(rule)) = caller.connect(&db, PORT).await else { panic!("not denied") };
        assert_eq!(rule, format!("denied by the intention default/{} => default/db (deny)", caller.name));
    }
}

#[tokio::test(start_paused = true)]
async fn an_allocation_admits_no_call_before_it_has_its_rules() {
    let (mesh, _) = new_mesh();
    let db = add_member(&mesh, alloc_id(1), "db", PORT, listen().await.local_addr().unwrap());
    let refusal = mesh.admit(&db, &identity("web"), PORT).await.unwrap_err();
    assert_eq!(refusal.to_string(), "no server has sent the callee's intentions yet");
}

#[test]
fn an_allocation_gets_a_quarter_of_the_descriptors_and_a_namespace_half() {
    let (mesh, _) = new_mesh();
    let held = [(1, "a"), (2, "a"), (3, "a"), (4, "b")].map(|(number, namespace)| {
        let identity = MeshIdentity { namespace: namespace.into(), ..MeshIdentity::default() };
        let member =
            mesh.put_member(alloc_id(number), None, Arc::new(MemberSpec { identity, ..MemberSpec::default() }));
        std::iter::from_fn(|| member.reserve_connection().ok()).collect::<Vec<_>>()
    });
    assert_eq!(held.map(|connections| connections.len() * 2), [200, 200, 0, 200]);
}

#[tokio::test]
async fn a_callee_whose_address_leads_to_another_machine_dials_back_or_meets_at_a_hub() {
    for way in [Way::DialledBack, Way::Hub] {
        let authority = authority("a");
        let [hub, mut db] = Node::pair(&authority).await;
        let (mesh, mut requests) = new_mesh();
        let web = Node::with_mesh(mesh, 3, "web").await;
        web.certify(&authority, web.alloc);
        web.trust(&authority, &[]);
        let stranger = Node::without_certificate(4, "stranger").await;
        db.endpoint = stranger.endpoint;
        let servers = async {
            let tasks = TaskTracker::new();
            let order = |node: &Node, order| Arc::clone(&node.mesh).obey(order, &tasks, CancellationToken::new());
            while let Some((request, reply)) = requests.recv().await {
                let token = request.token;
                if request.via_hub == (way == Way::Hub) {
                    let place = request.via_hub.then_some(hub.endpoint);
                    order(&hub, RendezvousOrder::Join { token, probes_often: false }).await.unwrap();
                    order(&db, RendezvousOrder::Dial { endpoint: place.unwrap_or(web.endpoint), token }).await.unwrap();
                    reply.send(Ok(place)).unwrap();
                }
            }
        };
        tokio::select! {
            () = servers => unreachable!("the relay has the sender"),
            mut call = web.call(&db) => call.exchange().await,
        }
        assert_eq!(web.mesh.rendezvous.way_to(Default::default()), way);
    }
}

#[tokio::test]
async fn a_connection_with_an_unknown_token_is_closed() {
    let hub = Node::without_certificate(1, "hub").await;
    let mut stream = rendezvous::dial_with_token(hub.endpoint, [7; 16]).await.unwrap();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn an_unfinished_handshake_is_closed() {
    let db = Node::without_certificate(1, "db").await;
    let mut silent = TcpStream::connect(db.endpoint).await.unwrap();
    let_time_pass().await;
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
}
