//! Test clusters. Each server has a loopback address of its own.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use orch_http::{Consistency, ControlPlane, View};
use orch_model::admission::{AdmissionContext, canonicalize};
use orch_model::enrolment::CertificatesRequired;
use orch_model::{Allocation, EvalId, Job, JobKey, StateIndex};
use orch_server::config::{
    AutopilotConfig, AutoscalerConfig, DetectionConfig, GcConfig, KeyringConfig, RaftOptions, RpcLimits,
};
use orch_server::{Config, Server, StopMode};
use orch_state::{Command, Reply, commands};
use tempfile::TempDir;
use uuid::Uuid;

static NEXT: AtomicU32 = AtomicU32::new(1);

/// A loopback address that no other test uses, not even one in another process.
pub(crate) fn own_address() -> SocketAddr {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let process = std::process::id();
    let [_, _, high, low] = process.to_be_bytes();
    let host = u8::try_from(number).unwrap();
    SocketAddr::from(([127, high | 0x80, low, host], 4647))
}

pub(crate) fn config(name: &str, addr: SocketAddr, dir: &Path, expect: u32, join: &[SocketAddr]) -> Config {
    Config {
        name: name.into(),
        region: "global".into(),
        datacenter: "dc1".into(),
        version: "0.1.0".into(),
        data_dir: dir.to_owned(),
        rpc_bind: addr,
        rpc_advertise: addr.to_string(),
        http_advertise: String::new(),
        bootstrap_expect: expect,
        retry_join: join.iter().map(ToString::to_string).collect(),
        retry_interval: Duration::from_millis(50),
        raft: RaftOptions { snapshot_threshold: 64, ..RaftOptions::default() },
        num_schedulers: 1,
        gc: GcConfig::default(),
        detection: DetectionConfig::default(),
        secret: None,
        join_token: None,
        operator_certificate: None,
        api_certificate: None,
        rpc_limits: RpcLimits::default(),
        access: orch_http::AccessMode::Open,
        owner_token_file: dir.join("owner-token"),
        requires_introduction: false,
        mesh: Default::default(),
        autopilot: AutopilotConfig::default(),
        keyring: KeyringConfig::default(),
        acme: None,
        ingress_pools: Vec::new(),
        gitops: orch_server::config::GitOpsConfig::default(),
        replication: None,
        initial_scheduler: None,
        backup: None,
        autoscaler: AutoscalerConfig::default(),
    }
}

/// A server that can be stopped and restarted.
pub(crate) struct Member {
    /// Deletes the data directory when dropped.
    _dir: Arc<TempDir>,
    pub(crate) config: Config,
    pub(crate) server: Option<Server>,
}

impl Member {
    pub(crate) async fn start(config: Config, dir: Arc<TempDir>) -> Self {
        let server = Server::start(config.clone()).await.unwrap();
        Self { _dir: dir, config, server: Some(server) }
    }

    pub(crate) fn plane(&self) -> Arc<dyn ControlPlane> {
        self.server.as_ref().unwrap().handle()
    }

    pub(crate) async fn stop(&mut self) {
        self.server.take().unwrap().stop(StopMode::Stay).await;
    }

    pub(crate) async fn restart(&mut self) {
        self.server = Some(Server::start(self.config.clone()).await.unwrap());
    }
}

/// Starts `count` servers that form a cluster.
pub(crate) async fn servers(count: u32) -> Vec<Member> {
    servers_with(count, |_| {}).await
}

/// Like [`servers`], with a changed configuration. The log of a failed test is printed.
pub(crate) async fn servers_with(count: u32, change: impl Fn(&mut Config)) -> Vec<Member> {
    let log = tracing_subscriber::fmt().with_test_writer().with_env_filter("info,openraft=error").try_init();
    // Fails if another test in this process has already installed a subscriber.
    drop(log);
    let addrs: Vec<_> = (0..count).map(|_| own_address()).collect();
    let mut members = Vec::new();
    for (number, addr) in addrs.iter().enumerate() {
        let dir = Arc::new(TempDir::new().unwrap());
        let mut config = config(&format!("s{number}"), *addr, dir.path(), count, &addrs);
        change(&mut config);
        members.push(Member::start(config, dir).await);
    }
    members
}

/// Waits until `check` returns `true`, and panics with `condition` after 20 s.
pub(crate) async fn wait_for<F, Fut>(condition: &str, mut check: F)
where
    F: FnMut() -> Fut,
    Fut: Future<Output = bool>,
{
    let deadline = Instant::now() + Duration::from_secs(20);
    while !check().await {
        assert!(Instant::now() < deadline, "timed out: {condition}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) async fn wait_for_leader(plane: &Arc<dyn ControlPlane>) {
    wait_for("a leader is known", || async { plane.leader().await.is_some() }).await;
}

/// Waits for a leader, and returns its position.
pub(crate) async fn leader_of(members: &[Member]) -> usize {
    let mut found = None;
    wait_for("one of the servers leads", || {
        found = members
            .iter()
            .position(|member| member.server.is_some() && member.plane().stats()["nomad"]["leader"] == "true");
        let is_there = found.is_some();
        async move { is_there }
    })
    .await;
    found.unwrap()
}

/// Waits until all servers have certificates.
pub(crate) async fn wait_for_certificates(members: &[Member]) {
    wait_for("all servers have certificates", || async {
        let views = members.iter().map(|member| async { member.plane().view(Consistency::Stale).await });
        let views = futures::future::join_all(views).await;
        views
            .iter()
            .all(|view| view.as_ref().is_ok_and(|view| view.certificates_required() == CertificatesRequired::All))
    })
    .await;
}

#[derive(Debug)]
pub(crate) struct Registered {
    pub(crate) index: StateIndex,
    pub(crate) eval_id: EvalId,
}

/// Registers a job with `count` instances.
pub(crate) async fn register(
    plane: &Arc<dyn ControlPlane>,
    id: &str,
    count: i64,
) -> Result<Registered, orch_http::Error> {
    register_job(plane, orch_model::testing::job(id, count)).await
}

pub(crate) async fn register_job(plane: &Arc<dyn ControlPlane>, mut job: Job) -> Result<Registered, orch_http::Error> {
    canonicalize(&mut job, &AdmissionContext::new(&["mock_driver"]));
    let eval_id = EvalId::from_uuid(Uuid::new_v4());
    let command = commands::RegisterJob::new(job, eval_id);
    let committed = plane.propose(Command::RegisterJob(Box::new(command))).await?;
    assert!(matches!(committed.reply, Reply::Job { .. }), "{committed:?}");
    Ok(Registered { index: committed.index, eval_id })
}

/// The state of one server, without a read barrier.
pub(crate) async fn stale(plane: &Arc<dyn ControlPlane>) -> View {
    plane.view(Consistency::Stale).await.unwrap()
}

pub(crate) async fn allocs_of(plane: &Arc<dyn ControlPlane>, job: &str) -> Vec<Arc<Allocation>> {
    stale(plane).await.allocs_of_job(&key(job)).cloned().collect()
}

pub(crate) fn key(id: &str) -> JobKey {
    JobKey::new(&"default".into(), &id.into())
}

/// Whether the state of a running server contains a job.
pub(crate) fn has_job(member: &Member, id: &str) -> bool {
    member.server.as_ref().unwrap().store().snapshot().job(&key(id)).is_some()
}
