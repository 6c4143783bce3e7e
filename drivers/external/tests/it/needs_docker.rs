//! conda-forge's `nomad-driver-podman`, unchanged.

use orch_driver::conformance;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::tools;
use serde_json::json;

use crate::PluginNode;

#[tokio::test]
async fn nomads_plugin_for_podman_passes_the_conformance_suite() {
    let program = tools::installed("podman-plugin/bin/nomad-driver-podman");
    let engine = Engine::podman();
    let image = format!("localhost/{IMAGE}");
    engine.docker(&["tag", IMAGE, &image]);
    let common = json!({"image": image, "network_mode": "host", "working_dir": "/local"});
    let node = PluginNode::new(program, json!({"socket_path": engine.endpoint()}), common);
    let without_means = [
        "exec_needs_support_and_a_running_task",
        "a_command_has_stdio_and_an_exit_code",
        "a_command_gets_its_environment",
        "a_terminal_can_be_resized",
        "a_dropped_session_kills_its_command",
        "a_command_cannot_outlive_its_task",
    ];
    assert_eq!(conformance::check(&node).await.skipped, without_means);
    node.assert_survives().await;
    node.node.close().await;
}
