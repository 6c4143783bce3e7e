//! Starts the parts of a server, connects them, and stops them in order.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use orch_host::local_secret::Announcement;
use orch_http::control::ClusterSecurity as _;
use orch_http::{ControlPlane, Routers};
use orch_model::ids::Secret;
use orch_proto::v1::clients_server::ClientsServer;
use orch_proto::v1::peers_server::PeersServer;
use orch_proto::v1::raft_server::RaftServer;
use orch_proto::v1::region_admission_server::RegionAdmissionServer;
use orch_proto::v1::regions_server::RegionsServer;
use orch_state::RULES;
use orch_tls::{AgentTls, Role, TlsError};
use orch_wal::RealDisk;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::cluster::divergence::DivergenceWatcher;
use crate::cluster::{ClusterMembership, Departure, Discovery, removal};
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusError, Member, RaftNode, RaftService, Store};
use crate::control_plane::{ServerControlPlane, WriteLimit, acl};
use crate::data_dir::rejoin::{self, RejoinRecord, RejoinStage};
use crate::data_dir::{DataDirError, Identity};
use crate::enrolment::{AccessControl, EnrolmentService, OwnCertificate, RpcService, SecurityAnnouncement};
use crate::federation::{Federation, MAX_JOIN_MESSAGE, RegionChannels};
use crate::keyring::{Keyring, KeyringError};
use crate::leader::{self, LeaderContext};
use crate::metrics;
use crate::owner::OwnerToken;
use crate::repositories::Repositories;
use crate::rpc::clients_service::ClientsService;
use crate::rpc::incoming::IncomingConnections;
use crate::rpc::peers_service::PeersService;
use crate::rpc::regions_service::RegionsService;
use crate::sessions::alloc_updates::AllocUpdateQueue;
use crate::sessions::heartbeats::HeartbeatReceiver;
use crate::sessions::job_documents::JobDocuments;
use crate::sessions::metered::MeteredFeed;
use crate::sessions::reporter::SilenceReporter;
use crate::sessions::reports::SilenceReports;
use crate::sessions::services::ServiceFeed;
use crate::sessions::{SessionContext, Sessions};
use crate::transport::channels::{Channels, MAX_MESSAGE};
use crate::transport::listener::{RpcConnection, accept, listen};
use crate::transport::{OpenConnections, Refusals};

/// Time for sessions and leader services to end, before the Raft node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

const STOP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("the raft log in {} cannot be used", path.display())]
    Log {
        path: PathBuf,
        #[source]
        source: orch_wal::Error,
    },
    #[error("the server's state in {} cannot be used: {source}", path.display())]
    State { path: PathBuf, source: ConsensusError },
    #[error("the certificate of this server cannot be used: {0}")]
    Certificate(TlsError),
    #[error("the keyring cannot be used: {0}")]
    Keyring(KeyringError),
    #[error("cannot listen on {addr} for RPC: {source}; choose another with ports.rpc or addresses.rpc")]
    Bind { addr: SocketAddr, source: io::Error },
    #[error("cannot write the owner's token to {}", path.display())]
    OwnerToken { path: PathBuf, source: io::Error },
    #[error("cannot start the heartbeat thread: {0}")]
    Heartbeats(io::Error),
    #[error("the start was interrupted")]
    Interrupted,
}

/// Whether a stopping server remains a member of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopMode {
    /// It remains a member and is expected to return.
    Stay,
    /// It is removed from the cluster. It can join again as a new member.
    Leave,
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    config: Arc<Config>,
    identity: Arc<Identity>,
    node: Arc<RaftNode>,
    control_plane: Arc<ServerControlPlane>,
    sessions: Arc<Sessions>,
    channels: Arc<Channels>,
    tls: Arc<AgentTls>,
    routers: Arc<OnceCell<Routers>>,
    rpc_addr: SocketAddr,
    /// Tells agents on this machine where the secret is with which they join.
    _announcement: Option<Announcement>,
    /// Cancelled first on shutdown. Ends sessions, leader services and cluster membership.
    serving: CancellationToken,
    /// Cancelled last on shutdown. Ends the Raft node and the RPC listener.
    running: CancellationToken,
    tasks: TaskTracker,
    /// Cancelled when storage has failed, the state has diverged or a loop has panicked, and the process must end.
    failed: CancellationToken,
}

impl Server {
    /// Starts a server. It forms or joins a cluster in the background.
    ///
    /// The future is boxed so that Raft and the server's tasks are compiled here, not with each caller.
    #[inline(never)]
    pub fn start(config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(mut config: Config) -> Result<Self, StartError> {
        metrics::describe();
        let (identity, rejoin) = open_data_dir(&config).await?;
        let tls = open_tls(&config).await?;
        let channels = Arc::new(Channels::new(Arc::clone(&tls)));
        // A server with a rejoin record is already about to leave or to join again.
        let removed = if rejoin.is_none() { removal::check(&config, &identity, &channels).await? } else { None };
        let (identity, rejoin) = match removed {
            Some((renewed, record)) => (renewed, Some(record)),
            None => (identity, rejoin),
        };
        let identity = Arc::new(identity);
        let bind_error = |source| StartError::Bind { addr: config.rpc_bind, source };
        let listener = listen(config.rpc_bind).map_err(bind_error)?;
        let rpc_addr = listener.local_addr().map_err(bind_error)?;
        if let Some(host) = config.rpc_advertise.strip_suffix(":0") {
            config.rpc_advertise = format!("{host}:{}", rpc_addr.port());
        }
        config.retry_join.extend(rejoin.iter().flat_map(|record| record.servers.clone()));
        let config = Arc::new(config);
        let failed = CancellationToken::new();
        let node = open_node(&config, &identity, &channels, &failed).await?;
        let keyring = open_keyring(&config, node.store()).await?;
        let owner = open_owner_token(&config, &node, &keyring).await?;
        let secret_file = std::path::absolute(config.data_dir.join(acl::SECRET)).ok();
        let announcement = Announcement::start(listener.as_fd(), rpc_addr, Box::new(move || secret_file.clone()))
            .inspect_err(|error| warn!(%error, "agents on this machine will need a join token"));
        let sessions = Arc::new(Sessions::default());
        let federation = Arc::new(Federation {
            config: Arc::clone(&config),
            consensus: Arc::clone(&node) as _,
            store: Arc::clone(node.store()),
            keyring: Arc::clone(&keyring),
            tls: Arc::clone(&tls),
            channels: RegionChannels::default(),
        });
        let control_plane = Arc::new(ServerControlPlane {
            config: Arc::clone(&config),
            identity: Arc::clone(&identity),
            node: Arc::clone(&node),
            repositories: Arc::new(Repositories::new(
                Arc::clone(&config),
                Arc::clone(node.store()),
                Arc::clone(&keyring),
            )),
            keyring,
            owner,
            sessions: Arc::clone(&sessions),
            channels: Arc::clone(&channels),
            discovery: Arc::new(Discovery::new(own_member(&config), identity.raft_id().0, config.bootstrap_expect)),
            federation,
            brake: Arc::default(),
            timekeeping: Arc::default(),
            task_runs: Arc::default(),
            processors: Arc::new(crate::leader::scheduling::Processors::new(config.num_schedulers)),
            server_health: Arc::default(),
            write_limit: WriteLimit::default(),
            unplaced: Arc::default(),
            autoscaler: Arc::default(),
            simulation_turn: Arc::default(),
        });
        let server = Self {
            config,
            identity,
            node,
            control_plane,
            sessions,
            channels,
            tls,
            routers: Arc::new(OnceCell::new()),
            rpc_addr,
            _announcement: announcement.ok(),
            serving: CancellationToken::new(),
            running: CancellationToken::new(),
            tasks: TaskTracker::new(),
            failed,
        };
        let files = Arc::clone(&server.control_plane);
        // An operator may need the secret in them before the first request.
        let files = tokio::task::spawn_blocking(move || files.acl_bootstrap_files()).await;
        server.spawn_tasks(listener, rejoin, files.map_err(|_| StartError::Interrupted)?.secret)?;
        Ok(server)
    }

    fn spawn_tasks(
        &self,
        listener: TcpListener,
        rejoin: Option<RejoinRecord>,
        machine_secret: Option<Secret<String>>,
    ) -> Result<(), StartError> {
        let silence_reports = Arc::new(SilenceReports::default());
        let heartbeats = self.start_heartbeat_thread(Arc::clone(&silence_reports))?;
        let consensus: Arc<dyn Consensus> = Arc::clone(&self.node) as Arc<dyn Consensus>;
        let (updates, update_batcher) = AllocUpdateQueue::new(Arc::clone(&consensus));
        let security =
            Arc::new(SecurityAnnouncement::new(&self.node.store().with_unconfirmed(), Arc::clone(&self.config)));
        self.spawn_loop(Arc::clone(&security).follow(Arc::clone(self.node.store()), self.running.clone()));
        let session_context = Arc::new(SessionContext {
            identity: Arc::clone(&self.identity),
            consensus: Arc::clone(&consensus),
            store: Arc::clone(self.node.store()),
            keyring: Arc::clone(&self.control_plane.keyring),
            sessions: Arc::clone(&self.sessions),
            updates,
            services: ServiceFeed::default(),
            metered: MeteredFeed::default(),
            load: Arc::default(),
            routers: Arc::clone(&self.routers),
            job_documents: JobDocuments::default(),
            beat_interval: self.config.detection.beat_interval(),
            security,
            tasks: self.tasks.clone(),
            shutdown: self.serving.clone(),
        });
        let node = Arc::clone(&self.node);
        let running = self.running.clone();
        self.spawn_loop(async move {
            tokio::join!(node.run(running.clone()), node.catch_up(running.clone()), node.compact_log(running));
        });
        self.spawn_loop(update_batcher.run(self.running.clone()));
        let sessions = Arc::clone(&self.sessions);
        let store = Arc::clone(self.node.store());
        let serving = self.serving.clone();
        self.spawn_loop(async move { sessions.follow_changes(&store, serving).await });
        let context = Arc::clone(&session_context);
        let serving = self.serving.clone();
        self.spawn_loop(async move { serving.run_until_cancelled(context.services.run(&context.store)).await });
        self.spawn_metering(Arc::clone(&session_context));
        let membership = ClusterMembership {
            config: Arc::clone(&self.config),
            identity: Arc::clone(&self.identity),
            node: Arc::clone(&self.node),
            channels: Arc::clone(&self.channels),
            discovery: Arc::clone(&self.control_plane.discovery),
            is_rejoining: rejoin.as_ref().is_some_and(|record| record.stage == RejoinStage::Aside),
            failure: Mutex::default(),
        };
        self.spawn_loop(membership.run(self.serving.clone()));
        let leader_context = LeaderContext {
            consensus: Arc::clone(&consensus),
            store: Arc::clone(self.node.store()),
            keyring: Arc::clone(&self.control_plane.keyring),
            config: Arc::clone(&self.config),
            silence_reports: Arc::clone(&silence_reports),
            brake: Arc::clone(&self.control_plane.brake),
            timekeeping: Arc::clone(&self.control_plane.timekeeping),
            task_runs: Arc::clone(&self.control_plane.task_runs),
            processors: Arc::clone(&self.control_plane.processors),
            server_health: Arc::clone(&self.control_plane.server_health),
            load: Arc::clone(&session_context.load),
            autoscaler: Arc::clone(&self.control_plane.autoscaler),
        };
        self.spawn_loop(Arc::clone(&self.control_plane.keyring).use_services(self.serving.clone()));
        self.spawn_loop(Arc::clone(&self.control_plane.owner).run(self.serving.clone()));
        let nodes = Arc::clone(&self.control_plane) as _;
        let federation = Arc::clone(&self.control_plane.federation);
        self.spawn_loop(leader::run(
            leader_context,
            nodes,
            Arc::clone(&self.channels),
            federation,
            self.serving.clone(),
        ));
        self.spawn_loop(crate::apps::run(Arc::clone(&self.control_plane), self.serving.clone()));
        let divergence = DivergenceWatcher {
            departure: self.departure(),
            record: rejoin,
            serving: self.serving.clone(),
            failed: self.failed.clone(),
        };
        self.spawn_loop(divergence.run(self.running.clone()));
        let access = self.access_control();
        let open = Arc::new(OpenConnections::default());
        let enrolment = self.enrolment_service(consensus, machine_secret);
        let certificate = OwnCertificate {
            config: Arc::clone(&self.config),
            identity: Arc::clone(&self.identity),
            node: Arc::clone(&self.node),
            discovery: Arc::clone(&self.control_plane.discovery),
            tls: Arc::clone(&self.tls),
            keyring: Arc::clone(&self.control_plane.keyring),
            service: Arc::clone(&enrolment),
            open: Arc::clone(&open),
            channels: Arc::clone(&self.channels),
        };
        self.spawn_loop(certificate.run(self.serving.clone()));
        self.spawn_loop(Arc::clone(&access).close_refused(Arc::clone(&open), self.running.clone()));
        let incoming = Arc::new(IncomingConnections {
            tls: Arc::clone(&self.tls),
            access: Arc::clone(&access),
            open,
            heartbeats,
            enrolment,
        });
        let connections = incoming.rpc(accept(listener, self.config.rpc_limits.clone()));
        self.spawn_loop(self.serve_rpc(connections, session_context, silence_reports, access));
        Ok(())
    }

    /// Tells proxies what to meter, and passes their reports on.
    /// Runs a task without which the server is of no use: if it panics, the process ends and is restarted.
    fn spawn_loop(&self, task: impl Future<Output: Send> + Send + 'static) {
        let on_panic = self.failed.clone().drop_guard();
        self.tasks.spawn(async move {
            task.await;
            on_panic.disarm();
        });
    }

    fn spawn_metering(&self, context: Arc<SessionContext>) {
        let node = Arc::clone(&self.node);
        let channels = Arc::clone(&self.channels);
        let config = Arc::clone(&self.config);
        self.spawn_loop(self.serving.clone().run_until_cancelled_owned(async move {
            let SessionContext { metered, load, store, identity, .. } = &*context;
            tokio::join!(metered.run(store, &config.autoscaler), load.forward(identity, &node, &channels));
        }));
    }

    fn access_control(&self) -> Arc<AccessControl> {
        Arc::new(AccessControl {
            store: Arc::clone(self.node.store()),
            config: Arc::clone(&self.config),
            had_members: self.node.members().len() > 1,
        })
    }

    fn enrolment_service(
        &self,
        consensus: Arc<dyn Consensus>,
        machine_secret: Option<Secret<String>>,
    ) -> Arc<EnrolmentService> {
        Arc::new(EnrolmentService {
            config: Arc::clone(&self.config),
            identity: Arc::clone(&self.identity),
            consensus,
            store: Arc::clone(self.node.store()),
            keyring: Arc::clone(&self.control_plane.keyring),
            tls: Arc::clone(&self.tls),
            authority: Mutex::default(),
            refusals: Refusals::default(),
            machine_secret,
        })
    }

    fn departure(&self) -> Departure {
        Departure {
            config: Arc::clone(&self.config),
            identity: Arc::clone(&self.identity),
            node: Arc::clone(&self.node),
            channels: Arc::clone(&self.channels),
        }
    }

    fn serve_rpc(
        &self,
        connections: impl Stream<Item = io::Result<RpcConnection>> + Send + 'static,
        context: Arc<SessionContext>,
        silence_reports: Arc<SilenceReports>,
        access: Arc<AccessControl>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let snapshots = self.config.data_dir.join("snapshots");
        let raft = RaftServer::new(RaftService::new(
            Arc::clone(&self.node),
            Arc::clone(&self.identity),
            snapshots,
            self.running.clone(),
        ))
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
        let peers = PeersServer::new(PeersService {
            config: Arc::clone(&self.config),
            channels: Arc::clone(&self.channels),
            identity: Arc::clone(&self.identity),
            node: Arc::clone(&self.node),
            discovery: Arc::clone(&self.control_plane.discovery),
            silence_reports,
            timekeeping: Arc::clone(&self.control_plane.timekeeping),
            keyring: Arc::clone(&self.control_plane.keyring),
            context: Arc::clone(&context),
        })
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
        let regions =
            RegionsService { federation: Arc::clone(&self.control_plane.federation), context: Arc::clone(&context) };
        // Without a guard: the token in the request decides.
        let admission = RegionAdmissionServer::new(regions.clone()).max_decoding_message_size(MAX_JOIN_MESSAGE);
        let regions = RegionsServer::new(regions).max_decoding_message_size(MAX_MESSAGE);
        let clients = ClientsServer::new(ClientsService { context })
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE);
        let running = self.running.clone();
        let routes = tonic::service::Routes::new(access.guard(RpcService::Servers, raft))
            .add_service(access.guard(RpcService::Servers, peers))
            .add_service(access.guard(RpcService::Clients, clients))
            .add_service(access.guard(RpcService::Regions, regions))
            .add_service(admission);
        crate::rpc::serve(routes, Box::pin(connections), running)
    }

    fn start_heartbeat_thread(&self, silence_reports: Arc<SilenceReports>) -> Result<HeartbeatReceiver, StartError> {
        let reporter = SilenceReporter::new(
            Arc::clone(&self.identity),
            Arc::clone(&self.node),
            Arc::clone(&self.sessions),
            silence_reports,
            self.config.detection.beat_interval(),
            self.serving.clone(),
            Arc::clone(&self.tls),
        );
        HeartbeatReceiver::start(reporter, self.running.clone(), self.tasks.token(), Arc::clone(&self.tls))
            .map_err(StartError::Heartbeats)
    }

    /// The control plane, for the HTTP router.
    pub fn handle(&self) -> Arc<dyn ControlPlane> {
        Arc::clone(&self.control_plane) as Arc<dyn ControlPlane>
    }

    /// The control plane as its own type, which also has the gauges of this server.
    pub fn control_plane(&self) -> Arc<ServerControlPlane> {
        Arc::clone(&self.control_plane)
    }

    /// Takes the RPC addresses of other servers that a registry lists. They are used like those of `retry_join`.
    pub fn discovered_servers(&self) -> tokio::sync::watch::Sender<Vec<String>> {
        self.control_plane.discovery.discovered_addrs()
    }

    /// Sets the HTTP API for clients and other servers, which use it through tunnels. Only the first call has an
    /// effect.
    pub fn set_routers(&self, routers: Routers) {
        drop(self.routers.set(routers));
    }

    /// The address that the RPC port listens on.
    pub const fn rpc_addr(&self) -> SocketAddr {
        self.rpc_addr
    }

    /// The state of this server. Tests use it to inject divergence.
    pub fn store(&self) -> &Arc<Store> {
        self.node.store()
    }

    /// Waits until storage has failed, the state has diverged from the leader's, or a loop has panicked. The process must end then.
    pub async fn failed(&self) {
        self.failed.cancelled().await;
    }

    /// Stops the server: transfers leadership, ends sessions and services, then stops the Raft node.
    pub async fn stop(self, mode: StopMode) {
        let departure = self.departure();
        match mode {
            StopMode::Stay => departure.hand_over().await,
            StopMode::Leave => match departure.leave().await {
                Ok(()) => info!("left the cluster"),
                Err(reason) => warn!(reason, "cannot leave the cluster"),
            },
        }
        self.serving.cancel();
        self.node.store().wake_all();
        self.tasks.close();
        // Sessions and leader services still need the Raft node for their last writes.
        drop(tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.wait()).await);
        self.running.cancel();
        // Concurrently, because the RPC server ends only when the streams between Raft nodes have ended.
        let (tasks, node) = tokio::join!(
            tokio::time::timeout(STOP_TIMEOUT, self.tasks.wait()),
            tokio::time::timeout(STOP_TIMEOUT, self.node.stop())
        );
        if tasks.is_err() {
            warn!("server tasks did not stop in time");
        }
        if node.is_err() {
            warn!("raft node did not stop in time");
        }
        info!("server stopped");
    }
}

/// Reads the identity of the server, and the record of a pending rejoin.
async fn open_data_dir(config: &Config) -> Result<(Identity, Option<RejoinRecord>), StartError> {
    let dir = config.data_dir.clone();
    let opened = tokio::task::spawn_blocking(move || {
        let rejoin = rejoin::prepare(&dir)?;
        let identity = Identity::open(&dir)?;
        if rejoin.as_ref().is_none_or(|record| record.stage != RejoinStage::Aside) {
            identity.require_log()?;
        }
        Ok::<_, DataDirError>((identity, rejoin))
    });
    Ok(opened.await.map_err(|_| StartError::Interrupted)??)
}

/// Description of this server for the others.
fn own_member(config: &Config) -> Member {
    Member {
        name: config.name.clone(),
        rpc_addr: config.rpc_advertise.clone(),
        http_addr: config.http_advertise.clone(),
        datacenter: config.datacenter.clone(),
        region: config.region.clone(),
        version: config.version.clone(),
        rules: RULES,
    }
}

/// Reads this server's key and certificate.
async fn open_tls(config: &Config) -> Result<Arc<AgentTls>, StartError> {
    let dir = config.data_dir.join("tls");
    let region = config.region.clone();
    let secret = config.secret.clone();
    let operator = config.operator_certificate.clone();
    let api = config.api_certificate.clone();
    let opened = tokio::task::spawn_blocking(move || {
        let secret = secret.as_ref().map(|secret| secret.reveal().as_slice());
        AgentTls::open(Some(&dir), Role::Server, &region, secret)?
            .with_operator_certificate(operator)
            .with_api_certificate(api)
    });
    opened.await.map_err(|_| StartError::Interrupted)?.map(Arc::new).map_err(StartError::Certificate)
}

async fn open_node(
    config: &Config,
    identity: &Arc<Identity>,
    channels: &Arc<Channels>,
    failed: &CancellationToken,
) -> Result<Arc<RaftNode>, StartError> {
    let raft_dir = config.data_dir.join("raft");
    let path = raft_dir.clone();
    let open = if orch_host::files::is_scratch(&path) { RealDisk::open_scratch } else { RealDisk::open };
    let disk: Arc<dyn orch_wal::LogDisk> = tokio::task::spawn_blocking(move || open(path))
        .await
        .map_err(|_| StartError::Interrupted)?
        .map(Arc::new)
        .map_err(|source| StartError::Log { path: raft_dir.clone(), source })?;
    RaftNode::start(disk, &config.data_dir, &config.raft, Arc::clone(identity), Arc::clone(channels), failed.clone())
        .await
        .map_err(|source| StartError::State { path: config.data_dir.clone(), source })
}

async fn open_owner_token(
    config: &Arc<Config>,
    node: &Arc<RaftNode>,
    keyring: &Arc<Keyring>,
) -> Result<Arc<OwnerToken>, StartError> {
    let path = config.owner_token_file.clone();
    let (config, node, keyring) = (Arc::clone(config), Arc::clone(node), Arc::clone(keyring));
    let store = Arc::clone(node.store());
    let opened = tokio::task::spawn_blocking(move || OwnerToken::open(config, node, store, keyring)).await;
    opened.map_err(|_| StartError::Interrupted)?.map(Arc::new).map_err(|source| StartError::OwnerToken { path, source })
}

async fn open_keyring(config: &Config, store: &Arc<Store>) -> Result<Arc<Keyring>, StartError> {
    let dir = config.data_dir.clone();
    let store = Arc::clone(store);
    let config = config.keyring.clone();
    let opened = tokio::task::spawn_blocking(move || Keyring::open(&dir, store, &config)).await;
    opened.map_err(|_| StartError::Interrupted)?.map(Arc::new).map_err(StartError::Keyring)
}
