//! Two relays in one network namespace.

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use orch_tls::{Authority, WorkloadName, generate_relay_key, relay_public_key};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};

use super::link::RENEWAL_GRACE;
use super::*;

const PORT: u16 = 5432;

pub(crate) struct OwnNamespace;

#[async_trait]
impl SocketSource for OwnNamespace {
    async fn socket_in(&self, _: Arc<OwnedFd>) -> io::Result<TcpSocket> {
        TcpSocket::new_v4()
    }
}

/// A node with one allocation, whose task listens.
struct Node {
    name: &'static str,
    alloc: AllocId,
    key: String,
    mesh: Arc<Mesh>,
    task: TcpListener,
    endpoint: SocketAddr,
    /// The number of links that were opened to it.
    links: Arc<AtomicUsize>,
    port_closed: Arc<Mutex<CancellationToken>>,
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

impl Node {
    async fn without_certificate(number: u8, name: &'static str) -> Self {
        let alloc = format!("00000000-0000-0000-0000-{number:012}").parse().unwrap();
        let mesh = Arc::new(Mesh::new(Box::new(OwnNamespace)));
        let task = listen().await;
        mesh.put_member(alloc, File::open("/dev/null").unwrap().into(), [(PORT, task.local_addr().unwrap())].into());
        let port = listen().await;
        let node = Self {
            name,
            alloc,
            key: generate_relay_key().unwrap(),
            mesh: Arc::clone(&mesh),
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
        let name = WorkloadName { cluster, namespace, job, alloc: as_alloc.to_string(), node };
        let chain = authority.issue_for_workload(&name, &relay_public_key(&self.key).unwrap()).unwrap();
        self.mesh.set_certificate(self.alloc, WorkloadCertificate::new(&self.key, chain.into()).unwrap());
    }

    fn trust(&self, authority: &Authority, revoked: &[&str]) {
        let revoked_nodes = revoked.iter().map(|node| (*node).to_owned()).collect();
        self.mesh.set_trust(MeshTrust { roots: authority.root().to_owned(), revoked_nodes, heard_at: 0 }).unwrap();
    }

    async fn connect(&self, other: &Self, port: u16) -> io::Result<Connection> {
        self.mesh.connect(self.alloc, &Callee { alloc: other.alloc, port, endpoint: Some(other.endpoint) }).await
    }

    async fn call(&self, other: &Self) -> Call {
        let connection = self.connect(other, PORT).await.unwrap();
        let upstream = listen().await;
        let caller = TcpStream::connect(upstream.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = upstream.accept().await.unwrap();
        let mesh = Arc::clone(&self.mesh);
        let carried = tokio::spawn(async move { mesh.carry(accepted, connection).await });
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
    assert!(connect::is_tls_failure(&web.connect(&db, PORT).await.unwrap_err()));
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
