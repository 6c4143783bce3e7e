use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use orch_driver::conformance::{Config, Fixture, Program, check};
use orch_driver::{Driver, Health, TaskSpec};
use serde_json::json;

use crate::node::{Node, config, shell};
use orch_tests::engine::{DEADLINE, Engine, IMAGE, shared};

/// A node, and whether its driver was opened before.
struct DockerFixture<'e>(Node<'e>, AtomicBool);

impl DockerFixture<'_> {
    fn is_podman(&self) -> bool {
        self.0.engine.driver == "podman"
    }
}

#[async_trait]
impl Fixture for DockerFixture<'_> {
    async fn open(&self) -> Arc<dyn Driver> {
        let driver = self.0.driver();
        // The first check asks for the health, and a busy engine takes longer than a driver waits for its first answer.
        if !self.1.swap(true, Ordering::Relaxed) {
            let began = Instant::now();
            while driver.fingerprint().await.health != Health::Healthy && began.elapsed() < DEADLINE {}
        }
        Arc::new(driver)
    }

    fn config(&self, program: &Program) -> Option<Config> {
        // The kernel drops signals to the first process of a PID namespace unless it has a handler for them.
        let value = match program {
            Program::Forever => shell("trap 'exit 143' TERM; while :; do sleep 0.05; done"),
            Program::Exit(code) => shell(&format!("exit {code}")),
            Program::IgnoresSignals => {
                shell("trap '' HUP INT TERM USR1 USR2; echo ready; while :; do sleep 1000; done")
            }
            Program::ExitsOnUsr1 => shell("trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done"),
            Program::Prints { stdout, stderr } => shell(&format!("printf '{stdout}'; printf '{stderr}' >&2")),
            Program::ShowsSurroundings => {
                let mut value = shell("echo \"$ORCH_CHECK\"; pwd");
                value[if self.is_podman() { "working_dir" } else { "work_dir" }] = json!("/local");
                value
            }
            Program::Unstartable => json!({"image": IMAGE, "command": "/no/such/program", "network_mode": "none"}),
        };
        Some(config(value))
    }

    fn invalid_configs(&self) -> Vec<(Config, &'static str)> {
        [
            (json!({}), "image"),
            (json!({"image": IMAGE, "args": "1"}), "args"),
            (json!({"image": IMAGE, "comand": "x"}), "did you mean command"),
            if self.is_podman() {
                (json!({"image": IMAGE, "logging": {"driver": "syslog"}}), "logging.driver")
            } else {
                (json!({"image": IMAGE, "mount": [{"type": "bind", "target": "/x"}]}), "mount[0].source")
            },
        ]
        .map(|(value, key)| (config(value), key))
        .into()
    }

    fn root(&self) -> PathBuf {
        self.0.root.path().to_owned()
    }

    fn env(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn work_dir(&self, spec: &TaskSpec) -> PathBuf {
        self.local_dir(spec)
    }

    fn local_dir(&self, _spec: &TaskSpec) -> PathBuf {
        PathBuf::from("/local")
    }
}

#[tokio::test]
async fn docker_passes_the_conformance_suite() {
    assert_conforms(shared()).await;
}

#[tokio::test]
async fn podman_passes_the_conformance_suite() {
    assert_conforms(&Engine::podman()).await;
}

async fn assert_conforms(engine: &Engine) {
    let fixture = DockerFixture(Node::new(engine), AtomicBool::new(false));
    let report = check(&fixture).await;
    assert_eq!(report.skipped, [""; 0]);
    let prefix = if fixture.is_podman() { "podman/" } else { "" };
    let label = format!("label=io.orch.node_id={prefix}{}", fixture.0.identity.node_id);
    assert_eq!(fixture.0.engine.docker(&["ps", "-aq", "--filter", &label]), "", "containers are left");
}
