//! The effect of options on the requests to the engine: timeouts, attempts, removal of images, and TLS.

use std::sync::Arc;

use orch_driver::Driver;
use orch_driver_docker::{Config, DockerDriver, NodeIdentity};
use orch_tests::engine::DEADLINE;
use rcgen::generate_simple_self_signed;
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use crate::mock_engine::MockEngine;
use crate::node::{config, eventually, spec_in};

fn driver(endpoint: &str, mut plugin: Value) -> DockerDriver {
    plugin["endpoint"] = json!(endpoint);
    DockerDriver::new(Config::read(&config(plugin)).unwrap(), NodeIdentity::default())
}

/// The error with which the start of a task fails.
async fn start_error(engine: &MockEngine, driver: &DockerDriver, task: Value) -> String {
    let started = tokio::time::timeout(DEADLINE, driver.start(spec_in(engine.dir(), task))).await;
    started.expect("no timeout of the driver has ended the start").unwrap_err().to_string()
}

#[tokio::test]
async fn a_pull_has_the_timeouts_of_task_and_plugin() {
    let engine = MockEngine::start();
    let plain = json!({"image": "app"});
    let with_timeout = |time| json!({"image": "app", "image_pull_timeout": time});
    for (plugin, task, expected) in [
        (json!({"image_pull_timeout": "10ms"}), plain.clone(), "timed out"),
        (json!({}), with_timeout("10ms"), "timed out"),
        (json!({"image_pull_timeout": "1ms", "pull_activity_timeout": "50ms"}), with_timeout("1h"), "made no progress"),
        (json!({"engine_timeout": "1s", "pull_activity_timeout": "1100ms"}), plain, "made no progress"),
    ] {
        let error = start_error(&engine, &driver(&engine.endpoint(), plugin.clone()), task).await;
        assert!(error.contains(expected), "{plugin}: {error}");
    }
}

#[tokio::test]
async fn a_request_that_the_engine_does_not_answer_times_out() {
    let engine = MockEngine::start();
    let driver = driver(&engine.endpoint(), json!({"engine_timeout": "1s"}));
    // For a MAC address, the driver asks for the engine's version.
    let error = start_error(&engine, &driver, json!({"image": "app:1", "mac_address": "02:00:00:00:00:01"})).await;
    assert!(error.contains("the engine did not answer in time"), "{error}");
}

#[tokio::test]
async fn task_or_plugin_decide_how_often_a_name_in_use_is_freed() {
    for (task, attempts) in
        [(json!({"image": "app:1"}), 2), (json!({"image": "app:1", "container_exists_attempts": 1}), 1)]
    {
        let engine = MockEngine::start();
        let driver = driver(&engine.endpoint(), json!({"container_exists_attempts": 2}));
        let error = start_error(&engine, &driver, task).await;
        assert!(error.contains("the name is in use"), "{error}");
        assert_eq!(engine.count("POST containers/create"), 1 + attempts, "each attempt is followed by a new request");
    }
}

#[tokio::test]
async fn unused_images_are_kept_if_the_node_is_configured_so() {
    let engine = MockEngine::start();
    let [keeping, removing] = [false, true].map(|image| {
        driver(&engine.endpoint(), json!({"gc": {"image": image, "image_delay": "0s"}, "container_exists_attempts": 1}))
    });
    // A failed start releases its image, too.
    start_error(&engine, &keeping, json!({"image": "kept:1"})).await;
    start_error(&engine, &removing, json!({"image": "removed:1"})).await;
    eventually("the image to be removed", async || (engine.count("DELETE images/removed:1") == 1).then_some(())).await;
    assert_eq!(engine.count("DELETE images/kept:1"), 0);
}

#[tokio::test]
async fn an_engine_with_tls_is_reached_only_with_the_right_files() {
    let engine = MockEngine::start();
    let file = |name: &str, extension: &str| engine.dir().join(name).with_extension(extension);
    let [server, client, _other] = ["server", "client", "other"].map(|name| {
        let made = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(file(name, "pem"), made.cert.pem()).unwrap();
        std::fs::write(file(name, "key"), made.signing_key.serialize_pem()).unwrap();
        made
    });
    let mut clients = RootCertStore::empty();
    clients.add(client.cert.der().clone()).unwrap();
    let verifier = WebPkiClientVerifier::builder(Arc::new(clients)).build().unwrap();
    let key = PrivatePkcs8KeyDer::from(server.signing_key.serialize_der());
    let tls = ServerConfig::builder().with_client_cert_verifier(verifier);
    let address =
        engine.listen_with_tls(tls.with_single_cert(vec![server.cert.der().clone()], key.into()).unwrap()).await;
    for (scheme, [ca, cert, key], expected) in [
        ("tcp", ["server", "client", "client"], true),
        ("https", ["server", "client", "client"], true),
        ("http", ["server", "client", "client"], true),
        ("tcp", ["other", "client", "client"], false),
        ("tcp", ["server", "other", "client"], false),
        ("tcp", ["server", "client", "other"], false),
    ] {
        let tls = json!({"tls": {"ca": file(ca, "pem"), "cert": file(cert, "pem"), "key": file(key, "key")}});
        let listed = driver(&format!("{scheme}://{address}"), tls).list().await;
        assert_eq!(listed.is_ok(), expected, "{scheme} {ca} {cert} {key}: {listed:?}");
    }
}

#[tokio::test]
async fn of_the_images_in_containerd_only_a_pulled_one_is_removed() {
    let engine = MockEngine::start();
    let driver = driver(&engine.endpoint(), json!({"gc": {"image_delay": "0s"}, "container_exists_attempts": 1}));
    start_error(&engine, &driver, json!({"image": "containerd:built"})).await;
    start_error(&engine, &driver, json!({"image": "containerd:pulled", "force_pull": true})).await;
    eventually("the removal", async || (engine.count("DELETE images/containerd:pulled") == 1).then_some(())).await;
    assert_eq!(engine.count("DELETE images/containerd:built"), 0);
}

#[tokio::test]
async fn a_failed_pull_of_latest_says_why_the_local_image_is_not_used() {
    let engine = MockEngine::start();
    let driver = driver(&engine.endpoint(), json!({"image_pull_timeout": "10ms"}));
    for force_pull in [false, true] {
        let error = start_error(&engine, &driver, json!({"image": "app", "force_pull": force_pull})).await;
        assert_eq!(error.contains("; the node has it, but `latest` is always pulled"), !force_pull, "{error}");
    }
}
