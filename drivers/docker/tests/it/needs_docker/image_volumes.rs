//! The `VOLUME` of an image, with both engines.

use std::process::Command;

use orch_driver::{Driver as _, TaskId, TaskSpec};
use orch_tests::engine::{Engine, IMAGE};

use crate::node::{Node, shell};

const DATABASE: &str = "orch/database:1";

/// Makes an image whose `VOLUME` `/data` has a file, and belongs to its user.
fn build_image(engine: &Engine) {
    let script = "mkdir /data && echo image > /data/log && chown -R 70 /data";
    engine.docker(&["create", "--name=template", "--network=none", IMAGE, "sh", "-c", script]);
    engine.docker(&["start", "template"]);
    engine.docker(&["wait", "template"]);
    let changes = ["--change=VOLUME /data", "--change=USER 70", "template", DATABASE];
    if engine.driver == "podman" {
        // Podman does not understand the request of `docker commit`.
        let mut commit = Command::new("podman");
        commit.args(["--url", &engine.endpoint(), "commit", "--format=docker"]).args(changes);
        assert!(commit.status().unwrap().success());
    } else {
        engine.docker(&[&["commit"][..], &changes].concat());
    }
    engine.docker(&["rm", "template"]);
}

fn writer(node: &Node<'_>) -> TaskSpec {
    let mut config = shell("touch /data/new && echo run >> /data/log && wc -l < /data/log");
    config["image"] = DATABASE.into();
    node.spec(config)
}

async fn outlasts_restarts_and_ends_with_its_allocation(engine: &Engine) {
    build_image(engine);
    let volumes = || engine.docker(&["volume", "ls", "-q"]).lines().count();
    let node = Node::new(engine);
    let (restarted, other) = (writer(&node), writer(&node));
    node.run(&node.driver(), restarted.clone()).await;
    assert!(node.progress.lock().iter().any(|event| event.contains("/data outlasts a restart")));

    // Neither a restart of the agent nor its sweep takes the data from a task that waits for its next run.
    let driver = node.driver();
    assert_eq!(driver.sweep().await.unwrap(), [""; 0]);
    let second = TaskSpec { id: TaskId { run: 1, ..restarted.id.clone() }, ..restarted.clone() };
    assert_eq!(node.run(&driver, second).await.2, "2\n3\n");
    assert_eq!(node.run(&driver, other.clone()).await.2, "2\n");
    assert_eq!(volumes(), 2);

    driver.remove_storage(restarted.id.alloc_id).await.unwrap();
    assert_eq!(volumes(), 1);

    // As if the agent had crashed at the end of the allocation.
    std::fs::remove_dir_all(&other.dirs.task).unwrap();
    assert_eq!(Node::new(engine).driver().sweep().await.unwrap(), [""; 0], "the volume is another node's");
    assert_eq!(driver.sweep().await.unwrap().len(), 1);
    assert_eq!(volumes(), 0);
}

#[tokio::test]
async fn with_docker_the_volume_of_an_image_lasts_as_long_as_the_allocation() {
    outlasts_restarts_and_ends_with_its_allocation(&Engine::start()).await;
}

#[tokio::test]
async fn with_podman_the_volume_of_an_image_lasts_as_long_as_the_allocation() {
    outlasts_restarts_and_ends_with_its_allocation(&Engine::podman()).await;
}
