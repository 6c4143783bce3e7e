//! Devices in the description of the node.

use std::collections::BTreeMap;
use std::os::unix::fs::symlink;

use orch_client::config::{ConfiguredModel, NvidiaConfig};
use serde_json::json;

use crate::node::Machine;
use crate::server::{Server, ServerState};

/// The default period is longer than the deadline of the test.
#[tokio::test]
async fn changes_of_devices_are_found_within_the_fingerprint_period() {
    let server = Server::start().await;
    let machine = Machine::new();
    let file = machine.dir.path().join("serial");
    let mut config = machine.config(&[server.address.to_string()]);
    let plugin = serde_json::from_value(json!({"enabled": false, "fingerprint_period": "1s"})).unwrap();
    config.devices.nvidia = NvidiaConfig::read(&plugin).unwrap();
    let model = "acme/serial/S1".parse().unwrap();
    let devices = vec![vec![file.clone()]];
    config.devices.configured = vec![ConfiguredModel { model, attributes: BTreeMap::new(), devices }];
    let node = machine.start_with(config).await;
    let health = |state: &ServerState| Some(state.description.resources.devices.first()?.instances[0].healthy);
    symlink("/dev/null", &file).unwrap();
    server.wait("a healthy device", |state| health(state) == Some(true)).await;
    // The search at the start may have found the first change.
    std::fs::remove_file(&file).unwrap();
    server.wait("an unhealthy device", |state| health(state) == Some(false)).await;
    node.stop().await;
}
