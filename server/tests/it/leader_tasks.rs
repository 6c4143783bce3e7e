//! Statistics of the leader's periodic tasks in `agent-info`.

use crate::cluster::{leader_of, servers, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_shows_the_last_run_of_each_task() {
    let members = servers(3).await;
    let leader = leader_of(&members).await;
    let tasks = |member: usize| -> Vec<String> {
        let stats = members[member].plane().stats();
        stats.into_keys().filter(|group| group.starts_with("leader_task.")).collect()
    };
    let expected = [
        "adopt_forgotten_volumes",
        "advance_jobs",
        "advance_region_rollouts",
        "collect_garbage",
        "compare_digests",
        "confirm_restored_mounts",
        "delete_expired_acl_tokens",
        "drain_nodes",
        "expire_proposal_ids",
        "expire_variable_locks",
        "inspect_state",
        "issue_service_certificates",
        "launch_jobs",
        "maintain_certificates",
        "maintain_mesh",
        "maintain_root_keys",
        "recommend_sizes",
        "report_absent_servers",
        "report_autoscaler_faults",
        "report_certificate_faults",
        "report_server_faults",
        "reseal_secrets",
        "roll_out_variables",
        "send_heartbeats",
        "send_notifications",
        "settle_hosts",
        "tidy_volume_copies",
        "watch_members",
        "wrap_root_keys",
    ];
    // A pass of garbage collection takes at least one pause between steps.
    wait_for("each task has run", || {
        let shown = tasks(leader);
        async move { shown == expected.map(|task| format!("leader_task.{task}")) }
    })
    .await;
    let run = &members[leader].plane().stats()["leader_task.compare_digests"];
    assert_eq!((run["interval"].as_str(), run["last_error"].as_str()), ("1s", ""));
    for follower in (0..3).filter(|member| *member != leader) {
        assert!(tasks(follower).is_empty());
    }
}
