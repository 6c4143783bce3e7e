//! Settings whose effect only a whole server shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use orch_http::{Agent, AgentInfo, Body};
use orch_model::ids::Secret;
use orch_model::job::UpdateStrategy;
use orch_model::keyring::RootKeyState;
use orch_model::node::NodeDescription;
use orch_model::{EvalId, RaftId, testing};
use orch_state::Command;
use orch_state::commands::{DeregisterJob, RegisterNode};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tower::ServiceExt as _;
use uuid::Uuid;

use crate::cluster::{
    Member, key, leader_of, own_address, register_job, servers_with, stale, wait_for, wait_for_certificates,
};
use crate::node::{ReportedStatus, TestNode, enrol};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_advertises_the_configured_host_with_the_port_that_it_has_got() {
    let members = servers_with(1, |config| {
        (config.rpc_bind, config.rpc_advertise) = (([127, 0, 0, 1], 0).into(), "localhost:0".into());
        config.retry_join.clear();
    })
    .await;
    leader_of(&members).await;
    let port = members[0].server.as_ref().unwrap().rpc_addr().port();
    assert_eq!(members[0].plane().peers().await.unwrap(), [format!("localhost:{port}")]);
}

/// Starts a server that tries to join a port which closes all connections. Counts its attempts.
async fn joining_in_vain(retry_interval: Duration) -> (Vec<Member>, Arc<AtomicUsize>) {
    let address = own_address();
    let attempts = Arc::new(AtomicUsize::new(0));
    let listener = TcpListener::bind(address).await.unwrap();
    let counted = Arc::clone(&attempts);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // Requests for a certificate have a pause of their own.
            let mut hello = [0; 4096];
            let is_formation = |name: &[u8]| name == b"orch-formation";
            if stream.read(&mut hello).await.is_ok() && hello.windows(14).any(is_formation) {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let members = servers_with(1, |config| {
        (config.bootstrap_expect, config.retry_join) = (0, vec![address.to_string()]);
        config.retry_interval = retry_interval;
    });
    (members.await, attempts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_pauses_for_the_retry_interval_between_attempts_to_join() {
    let (_patient, few) = joining_in_vain(Duration::from_secs(3600)).await;
    let (_eager, many) = joining_in_vain(Duration::from_millis(5)).await;
    wait_for("both have tried", || async { few.load(Ordering::Relaxed) > 0 && many.load(Ordering::Relaxed) >= 10 })
        .await;
    assert_eq!(few.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_introduction_refuses_a_new_client_without_a_token() {
    for is_strict in [false, true] {
        let members = servers_with(1, |config| config.requires_introduction = is_strict).await;
        wait_for_certificates(&members).await;
        let refusal = enrol(1, &members[0].config.rpc_advertise).await.err();
        assert_eq!(refusal.map(|reason| reason.contains("needs a token")), is_strict.then_some(true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_nodes_of_the_ingress_pools_get_the_certificates_for_services() {
    let members = servers_with(1, |config| config.ingress_pools = vec!["edge".into()]).await;
    wait_for_certificates(&members).await;
    let plane = members[0].plane();
    let routers = orch_http::routers(Agent {
        control: Some(Arc::clone(&plane)),
        local: None,
        info: AgentInfo::default(),
        metrics: None,
        log: None,
        diagnostics: None,
        audit: None,
        parse_job: Arc::new(|_| Err(orch_http::ParseFailure::default())),
    });
    for (number, pool, status) in [(1, "edge", 200), (2, "default", 403)] {
        let node = testing::node(number);
        let node_id = node.clone().build().id;
        let secret_id = Secret::new("secret".to_owned());
        let description = Arc::new(NodeDescription { node_pool: pool.into(), secret_id, ..node.description() });
        let register = RegisterNode { node_id, description, server: RaftId(1), seed: 1 };
        plane.propose(Command::RegisterNode(register)).await.unwrap();
        let request = http::Request::get(format!("/v1/internal/ingress?node_id={node_id}"));
        let request = request.header("x-orch-node-secret", "secret").body(Body::empty()).unwrap();
        assert_eq!(routers.clients.clone().oneshot(request).await.unwrap().status(), status, "{pool}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_collects_an_ended_deployment_by_the_configured_threshold_and_interval() {
    let members = servers_with(1, |config| {
        (config.gc.interval, config.gc.deployments) = (Duration::from_millis(20), Duration::from_millis(500));
    })
    .await;
    let plane = members[0].plane();
    let _node = TestNode::start(1, &members[0].config.rpc_advertise, |_| ReportedStatus::Running).await;
    let mut job = testing::job("web", 1);
    job.task_groups[0].update = Some(UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() });
    register_job(&plane, job).await.unwrap();
    let has_deployment = async || stale(&plane).await.latest_deployment(&key("web")).is_some();
    wait_for("the job has a deployment", || async { has_deployment().await }).await;
    let eval_id = EvalId::from_uuid(Uuid::new_v4());
    let stop = DeregisterJob {
        job: key("web"),
        purge: false,
        eval_id,
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: None,
    };
    plane.propose(Command::DeregisterJob(stop)).await.unwrap();
    wait_for("the deployment is collected", || async { !has_deployment().await }).await;
    let view = stale(&plane).await;
    assert!(view.job(&key("web")).is_some() && view.eval(&eval_id).is_some(), "they have other thresholds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_active_root_key_is_replaced_at_the_configured_age() {
    let members = servers_with(1, |config| config.keyring.rotation_age = Duration::from_millis(1)).await;
    let plane = members[0].plane();
    leader_of(&members).await;
    wait_for("a root key is replaced", || async {
        stale(&plane).await.root_keys().any(|key| key.state == RootKeyState::Inactive)
    })
    .await;
}
