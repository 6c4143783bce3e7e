use std::time::Duration;

use orch_driver::{Driver, Health};
use serde_json::json;

use crate::node::{Node, eventually, shell, stdout};
use orch_tests::engine::Engine;

#[tokio::test]
async fn tasks_survive_a_frozen_and_a_restarted_engine() {
    let engine = Engine::start();
    let node = Node::new(&engine);
    let driver = node.driver();
    assert_eq!(driver.fingerprint().await.health, Health::Healthy);
    let mut config = shell("i=0; while [ ! -e /local/end ]; do echo line $i; i=$((i+1)); sleep 0.02; done; exit 5");
    config["logging"] = json!({"config": {"max-size": "10m"}});
    let spec = node.spec(config);
    let logs = spec.logs.clone();
    let end = spec.dirs.local.join("end");
    let handle = driver.start(spec).await.unwrap();
    let lines = || stdout(&logs).lines().count();
    eventually("output", async || (lines() > 3).then_some(())).await;

    engine.freeze();
    assert_eq!(driver.fingerprint().await.health, Health::Healthy, "it may only be busy");
    let frozen = node.driver().fingerprint().await;
    assert_eq!(frozen.health, Health::Unhealthy);
    assert!(frozen.description.contains("no answer within"), "{}", frozen.description);
    engine.thaw();
    assert_eq!(driver.fingerprint().await.health, Health::Healthy);

    engine.stop();
    let gone = driver.fingerprint().await;
    assert_eq!(gone.health, Health::Unhealthy);
    assert!(gone.description.starts_with("Failed to connect to docker daemon"), "{}", gone.description);
    let refused = driver.start(node.spec(shell("true"))).await.unwrap_err();
    assert!(refused.is_recoverable(), "{refused}");
    // A restarted agent recovers the task without the engine, and waits.
    drop(driver);
    let next = node.driver();
    next.recover(&handle).await.unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(200), next.wait(&handle.id)).await;
    assert!(waiting.is_err(), "{waiting:?}");

    let before = lines();
    engine.start_again();
    eventually("more output", async || (lines() > before + 3).then_some(())).await;
    std::fs::write(end, "").unwrap();
    assert_eq!(next.wait(&handle.id).await.unwrap().code, Some(5));
    // Compared with the engine's log, because an engine that stops can itself drop a line.
    let container = engine.docker(&["ps", "--all", "--quiet"]);
    assert_eq!(stdout(&logs).trim_end(), engine.docker(&["logs", &container]));
    next.destroy(&handle.id).await.unwrap();
}
