//! A server that restarts before the others.

use crate::cluster::{Member, has_job, leader_of, register, servers_with, wait_for, wait_for_certificates};

/// Three stopped servers. All have applied the job `kept`, and some snapshots if the threshold is low.
async fn stopped_servers(snapshot_threshold: u64) -> Vec<Member> {
    let mut members = servers_with(3, |config| config.raft.snapshot_threshold = snapshot_threshold).await;
    let leader = members[leader_of(&members).await].plane();
    wait_for_certificates(&members).await;
    for number in 0..20 {
        register(&leader, &format!("earlier-{number}"), 0).await.unwrap();
    }
    register(&leader, "kept", 0).await.unwrap();
    for member in &members {
        member.plane().ensure_caught_up().await.unwrap();
        wait_for("the job is applied", || async { has_job(member, "kept") }).await;
    }
    for member in &mut members {
        member.stop().await;
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_returns_to_its_state_without_a_leader_with_and_without_a_snapshot() {
    for snapshot_threshold in [16, 8192] {
        let mut members = stopped_servers(snapshot_threshold).await;
        members[0].restart().await;
        assert!(has_job(&members[0], "kept"), "threshold {snapshot_threshold}");
        members[0].plane().ensure_caught_up().await.unwrap();
        members[0].stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_does_not_know_its_position_shows_nothing_until_there_is_a_leader() {
    let mut members = stopped_servers(8192).await;
    std::fs::remove_file(members[0].config.data_dir.join("raft/applied")).unwrap();
    // The second start finds the file that the first one has written.
    members[0].restart().await;
    members[0].stop().await;
    members[0].restart().await;
    assert_eq!(members[0].plane().ensure_caught_up().await.unwrap_err().status(), 503);
    let store = members[0].server.as_ref().unwrap().store();
    assert!(store.snapshot().certificate_authority().is_none(), "the log is not known to be committed");
    assert!(store.with_unconfirmed().certificate_authority().is_some(), "certificates can be renewed");

    members[1].restart().await;
    wait_for("the server has caught up", || async { members[0].plane().ensure_caught_up().await.is_ok() }).await;
    assert!(has_job(&members[0], "kept"));
}
