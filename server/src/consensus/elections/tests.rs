use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::TryStreamExt as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use orch_model::ids::ClusterId;
use orch_proto::v1::raft_server::RaftServer;
use orch_tls::testing::TestAuthority;
use orch_tls::{Accepted, AgentTls, Role};
use orch_wal::{DiskFile, LogDisk, RealDisk};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::config::{RaftOptions, RpcLimits};
use crate::consensus::{Member, RaftNode, RaftService};
use crate::data_dir::Identity;
use crate::transport::listener::{self, AcceptedSocket, RpcConnection};
use crate::transport::{Channels, OpenConnections};

/// A disk or a file whose syncs take longer than the shortest election timeout, once the flag is set.
#[derive(Debug)]
struct Slow<T>(T, Arc<AtomicBool>);

impl LogDisk for Slow<RealDisk> {
    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Slow(self.0.open(name)?, Arc::clone(&self.1))))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Slow(self.0.create(name)?, Arc::clone(&self.1))))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }
}

impl DiskFile for Slow<Arc<dyn DiskFile>> {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.1.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(400));
        }
        self.0.sync_data()
    }
}

async fn handshake(tls: Arc<AgentTls>, socket: AcceptedSocket) -> io::Result<RpcConnection> {
    let Accepted::Agent { stream, peer } = tls.accept(socket.stream).await? else { panic!("an enrolment") };
    let entry = Arc::new(OpenConnections::default()).register(peer.clone());
    Ok(RpcConnection::new(stream, peer, None, entry, socket.permit))
}

/// Starts a server that serves only Raft.
async fn start(dir: &TempDir, authority: &TestAuthority, is_slow: &Arc<AtomicBool>) -> (Arc<RaftNode>, Member) {
    let identity = Arc::new(Identity::open(dir.path()).unwrap());
    identity.record_join(ClusterId::from_uuid(Uuid::max())).unwrap();
    let disk = Arc::new(Slow(RealDisk::open(dir.path().join("raft")).unwrap(), Arc::clone(is_slow)));
    let tls = Arc::new(authority.agent(Role::Server).unwrap());
    let channels = Arc::new(Channels::new(Arc::clone(&tls)));
    let never = CancellationToken::new;
    let node = RaftNode::start(disk, dir.path(), &RaftOptions::default(), identity.clone(), channels, never()).await;
    let node = node.unwrap();
    let socket = listener::listen(([127, 0, 0, 1], 0).into()).unwrap();
    let member = Member { rpc_addr: socket.local_addr().unwrap().to_string(), ..Member::default() };
    let limits = RpcLimits { conns_per_client: 0, for_loopback: false, handshake_timeout: Duration::from_secs(60) };
    let incoming = listener::accept(socket, limits).and_then(move |socket| handshake(Arc::clone(&tls), socket));
    let service = RaftServer::new(RaftService::new(node.clone(), identity, dir.path().join("snapshots"), never()));
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
    let running = Arc::clone(&node);
    tokio::spawn(async move { running.run(never()).await });
    (node, member)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_with_slow_disks_replace_their_leader() {
    let is_slow = Arc::new(AtomicBool::new(false));
    let dirs = [(); 3].map(|()| TempDir::new().unwrap());
    let authority = TestAuthority::new("cluster").unwrap();
    let mut nodes = BTreeMap::new();
    let mut members = BTreeMap::new();
    for dir in &dirs {
        let (node, member) = start(dir, &authority, &is_slow).await;
        members.insert(node.identity.raft_id().0, member);
        nodes.insert(node.identity.raft_id().0, node);
    }
    let deadline = Some(Duration::from_secs(60));
    let first = nodes.values().next().unwrap();
    first.initialise(members).await.unwrap();
    let mut leader = None;
    for node in nodes.values() {
        let wait = node.raft.wait(deadline);
        let has_leader = |now: &super::RaftMetrics<_>| super::applied_term(now) > 0 && now.current_leader.is_some();
        leader = wait.metrics(has_leader, "a first leader").await.unwrap().current_leader;
    }
    is_slow.store(true, Ordering::Relaxed);
    let lost = nodes.remove(&leader.unwrap()).unwrap();
    let term = super::applied_term(&lost.raft.metrics().borrow_watched());
    lost.stop().await;
    for node in nodes.values() {
        node.raft.wait(deadline).metrics(|now| super::applied_term(now) > term, "a second leader").await.unwrap();
    }
}
