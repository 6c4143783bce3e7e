use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::conformance::{Config, Fixture, Program, check};
use orch_driver::{Driver, Error, TaskSpec};
use orch_driver_qemu::Qemu;
use orch_model::MebiBytes;
use orch_supervisor::testing::{DEADLINE, TestNode, conformance_config, eventually, install_script, wait_healthy};
use orch_supervisor::{HostPrograms, PlannedTask, TaskPlanner};
use serde_json::{Value, from_value, json};

/// Runs the task's `args`, which follow the nine arguments of the driver, as a command.
const STAND_IN: &str = r#"[ "$1" = --version ] && { echo version 1.0; exit; }; shift 9; exec "$@""#;

/// The driver for guests with as little memory as the suite reserves.
#[derive(Debug)]
struct SmallGuests(orch_driver_qemu::Config);

impl TaskPlanner for SmallGuests {
    const NAME: &'static str = orch_driver_qemu::Config::NAME;
    const SHUTDOWN: Option<orch_supervisor::ShutdownRequest> = orch_driver_qemu::Config::SHUTDOWN;

    fn capabilities(&self) -> orch_driver::Capabilities {
        self.0.capabilities()
    }

    fn fingerprint(&self) -> orch_driver::Fingerprint {
        self.0.fingerprint()
    }

    fn validate(&self, config: &Config) -> Result<(), Error> {
        self.0.validate(config)
    }

    fn plan(&self, mut spec: TaskSpec) -> Result<PlannedTask, Error> {
        spec.limits.memory = MebiBytes(128);
        self.0.plan(spec)
    }
}

struct QemuFixture(TestNode);

impl QemuFixture {
    fn new() -> Self {
        Self(TestNode::new(env!("CARGO_BIN_EXE_orch-qemu-test-supervisor")))
    }

    fn plugin(&self, search_path: String) -> orch_driver_qemu::Config {
        let options = BTreeMap::from([("image_paths".to_owned(), json!(["/dev"]))]);
        orch_driver_qemu::Config::read(&options, HostPrograms::new(search_path, self.root().join("version"))).unwrap()
    }

    /// Starts the real emulator without a guest.
    async fn start(&self, driver: &Qemu, user: Option<&str>, mut config: Value) -> TaskSpec {
        config["image_path"] = json!("local/disk");
        let mut spec = TaskSpec { user: user.map(str::to_owned), ..self.0.spec(config) };
        spec.limits.memory = MebiBytes(128);
        let disk = std::fs::File::create(spec.dirs.local.join("disk")).unwrap();
        disk.set_len(1 << 20).unwrap();
        // As the agent does for the task's user.
        for path in [&spec.dirs.local.join("disk"), &spec.dirs.secrets] {
            std::os::unix::fs::chown(path, Some(65_534), None).unwrap();
        }
        driver.start(spec.clone()).await.unwrap();
        spec
    }
}

#[async_trait]
impl Fixture for QemuFixture {
    async fn open(&self) -> Arc<dyn Driver> {
        let driver = self.0.driver(SmallGuests(self.plugin(self.root().display().to_string()))).await;
        wait_healthy(&driver).await;
        Arc::new(driver)
    }

    fn config(&self, program: &Program) -> Option<Config> {
        // The driver has no signals, and this program waits for one.
        if *program == Program::ExitsOnUsr1 {
            return None;
        }
        let command = conformance_config(program, "true".as_ref());
        let args = command.get("args").and_then(Value::as_array).into_iter().flatten();
        let args: Vec<_> = [&command["command"]].into_iter().chain(args).collect();
        let image = if *program == Program::Unstartable { "local/missing" } else { "/dev/null" };
        Some(from_value(json!({"image_path": image, "args": args})).unwrap())
    }

    fn invalid_configs(&self) -> Vec<(Config, &'static str)> {
        [
            (json!({}), "image_path"),
            (json!({"image_path": "a", "drive_interface": "ide,file=b"}), "drive_interface"),
            (json!({"image_path": "a", "emulator": "x/../../bin/sh"}), "emulator"),
            (json!({"image_path": "a", "port_map": {"ssh": 70_000}}), "port_map"),
        ]
        .map(|(config, key)| (from_value(config).unwrap(), key))
        .into()
    }

    fn root(&self) -> PathBuf {
        self.0.root.path().to_owned()
    }
}

#[tokio::test]
async fn qemu_passes_the_conformance_suite() {
    let fixture = QemuFixture::new();
    install_script(&fixture.root(), "qemu-system-x86_64", STAND_IN);
    let skipped = check(&fixture).await.skipped;
    assert_eq!(skipped, ["a_recovered_task_gets_signals_and_returns_its_exit_code"]);
    fixture.0.close().await;
}

#[tokio::test]
async fn a_guest_that_ignores_its_power_button_is_stopped_by_the_signal_and_no_other_guest_is() {
    let fixture = QemuFixture::new();
    let driver = fixture.0.driver(fixture.plugin("/usr/bin".to_owned())).await;
    // `-S` keeps the guest from running. The emulator traces each press of the button.
    let args = ["-S", "-trace", "qemu_system_powerdown_request"];
    let config = json!({"graceful_shutdown": true, "guest_agent": true, "args": args});
    let deaf = fixture.start(&driver, Some("nobody"), config).await;
    let connect = |name: &str| std::os::unix::net::UnixStream::connect(deaf.dirs.task.join(name)).ok();
    eventually("the socket of the guest agent", || connect("qa.sock")).await;
    let mut monitor = eventually("the monitor", || connect("qm.sock")).await;
    // Its greeting shows that the emulator has started.
    std::io::Read::read_exact(&mut monitor, &mut [0; 4]).unwrap();
    drop(monitor);

    let other = fixture.start(&driver, None, json!({"args": ["-S"]})).await;
    std::os::unix::fs::symlink(deaf.dirs.task.join("qm.sock"), other.dirs.task.join("qm.sock")).unwrap();
    driver.stop(&other.id, Some("SIGKILL"), DEADLINE).await.unwrap();

    // The emulator has no handler for it.
    driver.stop(&deaf.id, Some("SIGPROF"), Duration::from_secs(3)).await.unwrap();
    assert_eq!(driver.wait(&deaf.id).await.unwrap().signal, Some(27));
    let log = std::fs::read_to_string(deaf.logs.dir.join("web.stderr.0")).unwrap();
    assert_eq!(log.matches("qemu_system_powerdown_request").count(), 1, "{log}");
    fixture.0.close().await;
}
