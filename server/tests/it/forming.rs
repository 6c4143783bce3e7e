//! Forming and joining clusters.

use std::sync::Arc;

use axum::Router;
use orch_http::{Body, Consistency, Routers};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::cluster::{
    Member, config, own_address, register, servers, servers_with, wait_for, wait_for_certificates, wait_for_leader,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_forms_a_cluster() {
    let members = servers(1).await;
    wait_for_leader(&members[0].plane()).await;
    let written = register(&members[0].plane(), "a", 1).await.unwrap();
    let view = members[0].plane().view(Consistency::Linearizable).await.unwrap();
    assert_eq!(view.jobs().count(), 1);
    assert!(written.index.0 > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_form_a_cluster_and_replicate_writes() {
    let members = servers(3).await;
    for member in &members {
        wait_for_leader(&member.plane()).await;
    }
    register(&members[1].plane(), "a", 1).await.unwrap();
    for member in &members {
        let view = member.plane().view(Consistency::Linearizable).await.unwrap();
        assert_eq!(view.jobs().count(), 1, "a linearizable read on any server returns the write");
        assert_eq!(member.plane().peers().await.unwrap().len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_forwarded_right_after_the_election_outlasts_the_change_to_certificates() {
    let members = servers(3).await;
    let has_changed = CancellationToken::new();
    let awaited = has_changed.clone();
    let api = Router::new().fallback(async move || awaited.cancelled().await);
    for server in members.iter().flat_map(|member| &member.server) {
        let routers = Routers { users: Router::new(), clients: Router::new(), servers: api.clone() };
        server.set_routers(routers);
    }
    let forward = async |member: &Member| {
        wait_for_leader(&member.plane()).await;
        member.plane().leader_http(http::Request::new(Body::empty())).await
    };
    let change = async {
        wait_for_certificates(&members).await;
        register(&members[0].plane(), "later", 1).await.unwrap();
        has_changed.cancel();
    };
    let (responses, ()) = tokio::join!(futures::future::join_all(members.iter().map(forward)), change);
    for response in responses {
        assert_eq!(response.unwrap().status(), 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_all_name_the_first_one_form_a_cluster() {
    let members = servers_with(3, |config| config.retry_join.truncate(usize::from(config.name != "s0"))).await;
    for member in &members {
        wait_for_leader(&member.plane()).await;
    }
    assert_eq!(members[0].plane().peers().await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_server_joins_and_becomes_a_voter() {
    let members = servers(1).await;
    wait_for_leader(&members[0].plane()).await;
    register(&members[0].plane(), "a", 1).await.unwrap();
    let addr = own_address();
    let dir = Arc::new(TempDir::new().unwrap());
    let joiner = Member::start(config("joiner", addr, dir.path(), 0, &[members[0].config.rpc_bind]), dir).await;
    wait_for("the joiner is a voter", || async {
        let raft = members[0].plane().raft_configuration(Consistency::Stale).await.unwrap();
        raft.servers.len() == 2 && raft.servers.iter().all(|server| server.voter)
    })
    .await;
    let view = joiner.plane().view(Consistency::Linearizable).await.unwrap();
    assert_eq!(view.jobs().count(), 1);
}
