use std::time::{Duration, Instant};

use orch_driver::Driver;
use orch_driver_exec::Config;
use orch_supervisor::testing::{DEADLINE, first_line, shell, stdout};
use serde_json::json;

use crate::node::{node_with_driver, probe, with_probe};

#[tokio::test]
async fn a_task_killed_for_its_memory_usage_has_oom_killed_set() {
    let (node, driver) = node_with_driver().await;
    let handle = driver.start(with_probe(node.spec(probe(&["memory", "512"])))).await.unwrap();
    let status = driver.wait(&handle.id).await.unwrap();
    assert!(status.oom_killed && !status.is_node_oom, "{status:?}");
    assert_eq!((status.signal, status.code), (Some(9), Some(137)), "the status of the task, not of process 1");
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn a_fork_bomb_is_stopped_by_the_limit_of_task_or_node() {
    let (node, driver) = node_with_driver().await;
    let mut own = probe(&["forks", "1000"]);
    own["pids_limit"] = json!(50);
    // Process 1 and the probe itself count too.
    assert_eq!(node.output(&driver, with_probe(node.spec(own))).await, "allowed: 48\n");
    let driver = node.driver(Config { pids_limit: Some(20), ..Config::default() }).await;
    assert_eq!(node.output(&driver, with_probe(node.spec(probe(&["forks", "1000"])))).await, "allowed: 18\n");
    node.close().await;
}

#[tokio::test]
async fn stats_include_all_processes_of_a_task() {
    let (node, driver) = node_with_driver().await;
    let work = "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done";
    let spec = node.spec(shell(&format!("{work}; sh -c 'echo ready; exec sleep 1000'; true")));
    let file = stdout(&spec);
    let handle = driver.start(spec).await.unwrap();
    first_line(&file).await;
    let stats = driver.stats(&handle.id).await.unwrap();
    assert_eq!(stats.processes, 3, "process 1, the shell and its sleep: {stats:?}");
    assert!(stats.cpu_nanos > 0 && stats.memory_rss > 0, "{stats:?}");
    driver.stop(&handle.id, None, Duration::from_secs(10)).await.unwrap();
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn cpu_shares_are_set() {
    let (node, driver) = node_with_driver().await;
    let spec = node.spec(shell("echo ready; exec sleep 1000"));
    let file = stdout(&spec);
    let handle = driver.start(spec).await.unwrap();
    first_line(&file).await;
    let hierarchies = orch_host::cgroup::Hierarchies::detect().unwrap();
    let root = hierarchies.v1_root("cpu").map(|root| (root, "cpu.shares", "512"));
    let (root, name, expected) = root.or_else(|| Some((hierarchies.v2.as_deref()?, "cpu.weight", "59"))).unwrap();
    let groups = std::fs::read_dir(root.join("orch-test").join(&node.mark)).unwrap().flatten();
    let shares: Vec<String> =
        groups.filter_map(|group| std::fs::read_to_string(group.path().join(name)).ok()).collect();
    assert_eq!(shares.first().map(|text| text.trim()), Some(expected));
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}

#[tokio::test]
async fn a_task_with_a_hard_limit_is_throttled_even_if_the_host_is_idle() {
    let (node, driver) = node_with_driver().await;
    let mut config = shell("while :; do :; done");
    config["cpu_hard_limit"] = json!(true);
    let handle = driver.start(node.spec(config)).await.unwrap();
    let began = Instant::now();
    let stats = loop {
        let stats = driver.stats(&handle.id).await.unwrap();
        if stats.throttled_periods > 2 {
            break stats;
        }
        assert!(began.elapsed() < DEADLINE, "the task is never throttled: {stats:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(stats.throttled_nanos > 0, "{stats:?}");
    driver.destroy(&handle.id).await.unwrap();
    node.close().await;
}
