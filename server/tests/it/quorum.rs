//! Clusters with missing, returning and removed servers.

use orch_http::Consistency;
use orch_http::control::LeadershipTarget;
use orch_model::testing;

use crate::cluster::{
    key, leader_of, register, register_job, servers, stale, wait_for, wait_for_certificates, wait_for_leader,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_without_a_quorum_ends_with_an_error() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    register(&members[leader].plane(), "before", 0).await.unwrap();
    for other in [(leader + 1) % 3, (leader + 2) % 3] {
        members[other].stop().await;
    }
    let error = register(&members[leader].plane(), "during", 0).await.unwrap_err();
    assert!(!error.to_string().is_empty());
    wait_for("the server notices that it no longer leads", || {
        let plane = members[leader].plane();
        async move { plane.leader().await.is_none() }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_with_a_backlog_of_large_entries() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    let away = (leader + 1) % 3;
    members[away].stop().await;
    for number in 0..5 {
        // Together they exceed the size limit of a message between servers.
        let mut job = testing::job(&format!("large-{number}"), 0);
        job.meta.insert("blob".into(), "x".repeat(6 << 20));
        register_job(&members[leader].plane(), job).await.unwrap();
    }
    members[away].restart().await;
    wait_for("the follower has all jobs", || {
        let plane = members[away].plane();
        async move { stale(&plane).await.jobs().count() == 5 }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_server_joins_again_as_a_new_member() {
    let mut members = servers(3).await;
    let leader = leader_of(&members).await;
    wait_for_certificates(&members).await;
    let removed = (leader + 1) % 3;
    wait_for_leader(&members[removed].plane()).await;
    register(&members[leader].plane(), "kept", 0).await.unwrap();
    let address = members[removed].config.rpc_advertise.clone();
    let id_of = async |members: &[crate::cluster::Member]| {
        let raft = members[leader].plane().raft_configuration(Consistency::Stale).await.unwrap();
        raft.servers.into_iter().find(|server| server.address == address).map(|server| server.id)
    };
    let old = id_of(&members).await.unwrap();
    members[leader].plane().remove_peer(&old).await.unwrap();
    members[removed].stop().await;
    members[removed].restart().await;
    let mut new = None;
    for _ in 0..1000 {
        new = id_of(&members).await;
        if new.is_some() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert!(new.is_some_and(|new| new != old), "it has a new raft id");
    wait_for("it has the state", || {
        let plane = members[removed].plane();
        async move { stale(&plane).await.job(&key("kept")).is_some() }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_log_does_not_start() {
    let mut members = servers(1).await;
    wait_for_leader(&members[0].plane()).await;
    wait_for("the server has recorded its cluster", || async {
        std::fs::exists(members[0].config.data_dir.join("cluster")).unwrap()
    })
    .await;
    members[0].stop().await;
    std::fs::remove_dir_all(members[0].config.data_dir.join("raft")).unwrap();
    let error = orch_server::Server::start(members[0].config.clone()).await.unwrap_err().to_string();
    assert!(error.contains("raft is damaged: the log of this server is gone"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_the_members_at_the_same_time_take_turns() {
    let members = servers(5).await;
    let leader = members[leader_of(&members).await].plane();
    wait_for_certificates(&members).await;
    let peers = async || leader.raft_configuration(Consistency::Stale).await.unwrap().servers;
    wait_for("all servers are members", || async { peers().await.len() == 5 }).await;
    let mut followers = peers().await;
    followers.retain(|server| !server.leader);
    let (first, second) = tokio::join!(leader.remove_peer(&followers[0].id), leader.remove_peer(&followers[1].id));
    first.unwrap();
    second.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_of_the_leadership_succeeds_only_if_its_target_leads() {
    let mut members = servers(3).await;
    wait_for_certificates(&members).await;
    let leader = leader_of(&members).await;
    let (next, dead) = ((leader + 1) % 3, (leader + 2) % 3);
    let plane = members[leader].plane();
    wait_for("all servers vote", || async {
        let servers = plane.raft_configuration(Consistency::Stale).await.unwrap().servers;
        servers.iter().filter(|server| server.voter).count() == 3
    })
    .await;
    let [to_next, to_dead] = [next, dead].map(|member| members[member].config.rpc_advertise.clone());
    plane.transfer_leadership(LeadershipTarget::Address(to_next)).await.unwrap();
    assert_eq!(leader_of(&members).await, next);
    members[dead].stop().await;
    members[next].plane().transfer_leadership(LeadershipTarget::Address(to_dead)).await.unwrap_err();
}
