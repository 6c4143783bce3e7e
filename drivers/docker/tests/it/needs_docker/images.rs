//! Pulling, loading and removing images.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use orch_driver::{Driver, Error};
use orch_driver_docker::{Auth, Config, Gc};
use serde_json::{Value, json};

use crate::node::{Node, eventually};
use orch_tests::engine::{IMAGE, PASSWORD, REGISTRY, USER, shared};

fn image(name: &str) -> Value {
    json!({"image": format!("{REGISTRY}/{name}"), "command": "true", "network_mode": "none"})
}

fn with_auth(mut config: Value, password: &str) -> Value {
    config["auth"] = json!({"username": USER, "password": password});
    config
}

/// Message of a failed start, and whether it is recoverable.
fn failure(started: Result<orch_driver::TaskHandle, Error>) -> (String, bool) {
    match started {
        Err(Error::StartFailed { message, recoverable }) => (message, recoverable),
        Err(Error::PullFailed { message, .. }) => (message, true),
        other => panic!("the start should fail: {other:?}"),
    }
}

#[tokio::test]
async fn images_are_pulled_by_tag_and_digest_with_credentials_of_the_task() {
    let node = Node::new(shared());
    let digest = node.engine.push("by/task:1");
    let driver = node.driver();
    let (message, recoverable) = failure(driver.start(node.spec(image("by/task:1"))).await);
    assert!(message.contains("no basic auth credentials") && recoverable, "{message}");
    let (message, _) = failure(driver.start(node.spec(with_auth(image("by/task:1"), "wrong"))).await);
    assert!(message.to_lowercase().contains("unauthorized") && !message.contains("wrong"), "{message}");
    for name in ["by/task:1".to_owned(), format!("by/task@{digest}")] {
        let (_, status, _) = node.run(&driver, node.spec(with_auth(image(&name), PASSWORD))).await;
        assert!(status.success(), "{name}: {status:?}");
    }
    assert!(node.progress.lock().contains(&"Downloading image".to_owned()));
    // A local image needs no credentials, unless the task has `force_pull`.
    let mut with_scheme = image("by/task:1");
    with_scheme["image"] = json!(format!("https://{REGISTRY}/by/task:1"));
    for local in [image("by/task:1"), with_scheme] {
        let (_, status, _) = node.run(&driver, node.spec(local)).await;
        assert!(status.success(), "{status:?}");
    }
    let mut forced = image("by/task:1");
    forced["force_pull"] = json!(true);
    let (message, _) = failure(driver.start(node.spec(forced)).await);
    assert!(message.contains("no basic auth"), "{message}");
    let (message, _) = failure(driver.start(node.spec(with_auth(image("by/nobody:1"), PASSWORD))).await);
    assert!(message.contains("by/nobody:1"), "{message}");
}

#[tokio::test]
async fn credentials_of_the_node_come_from_its_file_or_helper() {
    let node = Node::new(shared());
    node.engine.push("by/node:1");
    let write = |name: &str, text: &str| -> PathBuf {
        let path = node.root.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path
    };
    let helper = write(
        "helper",
        &format!(
            "#!/bin/sh\nread server; [ \"$server\" = {REGISTRY} ] && echo '{{\"Username\":\"{USER}\",\"Secret\":\"{PASSWORD}\"}}'\n"
        ),
    );
    let broken = write("broken", "#!/bin/sh\nexit 4\n");
    // Written by `docker login`.
    let file = node.engine.dir.join("client/config.json");
    let text = |path: &PathBuf| Some(path.to_str().unwrap().to_owned());
    let forced = || {
        let mut config = image("by/node:1");
        config["force_pull"] = json!(true);
        config
    };
    for auth in [Auth { config: Some(file), helper: None }, Auth { config: None, helper: text(&helper) }] {
        let driver = node.driver_with(Config { auth, ..node.config() });
        let (_, status, _) = node.run(&driver, node.spec(forced())).await;
        assert!(status.success(), "{status:?}");
    }
    let driver = node.driver_with(Config { auth: Auth { config: None, helper: text(&broken) }, ..node.config() });
    let (message, _) = failure(driver.start(node.spec(forced())).await);
    assert!(message.contains("broken") && message.contains("exit status: 4"), "{message}");
    let mut soft = forced();
    soft["auth_soft_fail"] = json!(true);
    let (message, _) = failure(driver.start(node.spec(soft)).await);
    assert!(message.contains("no basic auth"), "the pull was not tried without credentials: {message}");
}

#[tokio::test]
async fn a_loaded_image_is_removed_after_its_last_task_but_one_built_on_the_node_is_kept() {
    let node = Node::new(shared());
    let name = format!("orch/loaded-{}:latest", node.identity.node_id);
    // With a label of its own: removing another tag of a shared image would not remove the image.
    let container = node.engine.docker(&["create", IMAGE, "sh"]);
    let id = node.engine.docker(&["commit", "--change", "LABEL own=1", &container, &name]);
    node.engine.docker(&["rm", &container]);
    let spec = node.spec(json!({"image": name, "load": "local/image.tar", "command": "true", "network_mode": "none"}));
    let archive = spec.dirs.local.join("image.tar");
    node.engine.docker(&["save", "-o", archive.to_str().unwrap(), &name]);
    node.engine.docker(&["rmi", &name]);

    let gc = Gc { image_delay: Duration::ZERO, ..Gc::default() };
    let driver = node.driver_with(Config { gc, ..node.config() });
    let built = format!("orch/built-{}:1", node.identity.node_id);
    let container = node.engine.docker(&["create", IMAGE, "sh"]);
    node.engine.docker(&["commit", "--change", "LABEL own=2", &container, &built]);
    node.engine.docker(&["rm", &container]);
    let on_node = json!({"image": built, "command": "true", "network_mode": "none"});
    assert!(node.run(&driver, node.spec(on_node)).await.1.success());
    let mut second = node.spec(json!({"image": name, "load": "image.tar", "command": "true", "network_mode": "none"}));
    // Artifacts are downloaded to `local/`.
    std::fs::copy(&archive, second.dirs.local.join("image.tar")).unwrap();
    let first = driver.start(spec).await.unwrap().id;
    let other = driver.start(second.clone()).await.unwrap().id;
    driver.destroy(&first).await.unwrap();
    assert!(node.engine.try_docker(&["image", "inspect", &id]).is_ok(), "removed while in use");
    driver.destroy(&other).await.unwrap();
    eventually("the image to be removed", async || {
        node.engine.try_docker(&["image", "inspect", &id]).is_err().then_some(())
    })
    .await;
    assert!(node.engine.try_docker(&["image", "inspect", &built]).is_ok(), "removed although no registry has it");

    for (archive, part) in
        [("local/absent.tar", "No such file"), ("../../../../../etc/passwd", "not in the task's directory")]
    {
        second.config.insert("load".to_owned(), json!(archive));
        let (message, recoverable) = failure(driver.start(second.clone()).await);
        assert!(message.contains(part) && !recoverable, "{message}");
    }
}
