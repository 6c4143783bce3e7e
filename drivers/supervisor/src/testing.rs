//! A node for the integration tests of supervised drivers: supervisor, directories and control groups of its own.
//!
//! Feature `testing`. Nothing in here is for production.
#![allow(clippy::unwrap_used, reason = "a step that fails here fails the test")]

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orch_driver::conformance::{Config, Program};
use orch_driver::{Driver, Fingerprint, Health, LogSpec, TaskDirs, TaskHandle, TaskId, TaskLimits, TaskSpec};
use orch_host::ProcessId;
use orch_host::limits::OriginalLimits;
use orch_model::{AllocId, MebiBytes, Mhz};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::{Handle, Lifetime, Options, SupervisedDriver, TaskPlanner};

/// The time limit for anything that a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// A shell script that prints `ready` and exits with code 7 on SIGUSR1.
///
/// It sleeps in short steps because a shell runs traps between commands only.
pub const EXITS_ON_USR1: &str = "trap 'exit 7' USR1; echo ready; while :; do sleep 0.05; done";

/// A node with a supervisor of its own. Call [`close`](Self::close) at the end of the test.
#[derive(Debug)]
pub struct TestNode {
    /// The directory with everything that belongs to the node.
    pub root: TempDir,
    /// The name of the node's control group below `orch-test`.
    pub mark: String,
    exe: PathBuf,
    /// The service of the connected agent; at most one.
    agent: Mutex<JoinSet<()>>,
}

impl TestNode {
    /// Creates the directory of a node whose supervisor runs `exe`.
    pub fn new(exe: impl Into<PathBuf>) -> Self {
        let root = tempfile::tempdir().unwrap();
        // Tasks run as other users too.
        std::fs::set_permissions(root.path(), PermissionsExt::from_mode(0o755)).unwrap();
        Self { root, mark: Uuid::new_v4().simple().to_string(), exe: exe.into(), agent: Mutex::default() }
    }

    /// Connects as a restarted agent would: the previous connection ends, and the new one knows nothing of it.
    pub async fn connect(&self) -> Handle {
        let mut agent = self.agent.lock().await;
        agent.shutdown().await;
        let options = Options {
            socket: self.root.path().join("supervisor.sock"),
            exe: self.exe.clone(),
            args: Vec::new(),
            node_mark: self.mark.clone(),
            cgroup_parent: "orch-test".to_owned(),
            lifetime: Lifetime::StopsWithAgent { grace: Duration::from_secs(3), remove_dir: None },
            limits: OriginalLimits::capture(),
        };
        let (handle, service) = Handle::connect(options).await.unwrap();
        agent.spawn(service.run());
        handle
    }

    /// Ends the connection, as if the agent had been killed.
    pub async fn disconnect(&self) {
        self.agent.lock().await.shutdown().await;
    }

    /// A driver over a new connection.
    pub async fn driver<P: TaskPlanner>(&self, planner: P) -> SupervisedDriver<P> {
        SupervisedDriver::new(planner, self.connect().await)
    }

    /// Ends the supervisor and all tasks.
    pub async fn close(&self) {
        self.connect().await.shutdown(true).await.unwrap();
    }

    /// A new task `web`, with its directories as the agent makes them.
    pub fn spec(&self, config: Value) -> TaskSpec {
        let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "web".to_owned(), run: 0 };
        let alloc = self.root.path().join(id.alloc_id.to_string());
        let task = alloc.join("web");
        let shared = alloc.join("alloc");
        let local = task.join("local");
        let secrets = task.join("secrets");
        let logs = shared.join("logs");
        for (directory, mode) in [
            (&local, 0o777),
            (&secrets, 0o700),
            (&logs, 0o777),
            (&shared.join("data"), 0o777),
            (&task.join("tmp"), 0o1777),
        ] {
            std::fs::create_dir_all(directory).unwrap();
            std::fs::set_permissions(directory, PermissionsExt::from_mode(mode)).unwrap();
        }
        TaskSpec {
            id,
            job_id: "job".to_owned(),
            group: "group".to_owned(),
            config: serde_json::from_value(config).unwrap(),
            env: BTreeMap::from([("PATH".to_owned(), "/usr/bin:/bin".to_owned())]),
            limits: TaskLimits { cpu: Mhz(512), node_cpu: Mhz(4000), memory: MebiBytes(64), ..TaskLimits::default() },
            dirs: TaskDirs { task, local, secrets, shared },
            logs: LogSpec { dir: logs, max_files: 2, max_file_bytes: 1 << 20, disabled: false },
            ..TaskSpec::default()
        }
    }

    /// Runs a task to its end, which must be a success, and returns its stdout.
    pub async fn output(&self, driver: &dyn Driver, spec: TaskSpec) -> String {
        let file = stdout(&spec);
        let handle = driver.start(spec).await.unwrap();
        let status = driver.wait(&handle.id).await.unwrap();
        assert!(status.success(), "{status:?}");
        driver.destroy(&handle.id).await.unwrap();
        std::fs::read_to_string(file).unwrap()
    }
}

/// The `config` that runs `script` in a shell, for drivers that take `command` and `args`.
pub fn shell(script: &str) -> Value {
    json!({"command": "sh", "args": ["-c", script]})
}

/// The `config` for a program of the conformance suite, for drivers that take `command` and `args`.
///
/// `unstartable` is the command that stands for [`Program::Unstartable`].
pub fn conformance_config(program: &Program, unstartable: &Path) -> Config {
    let config = match program {
        Program::Forever => json!({"command": "sleep", "args": [1_000_000]}),
        Program::Exit(code) => shell(&format!("exit {code}")),
        Program::IgnoresSignals => shell("trap '' HUP INT TERM USR1 USR2; echo ready; while :; do sleep 1000; done"),
        Program::ExitsOnUsr1 => shell(EXITS_ON_USR1),
        Program::Prints { stdout, stderr } => shell(&format!("printf '{stdout}'; printf '{stderr}' >&2")),
        Program::ShowsSurroundings => shell("echo \"$ORCH_CHECK\"; pwd"),
        Program::Unstartable => json!({"command": unstartable}),
    };
    serde_json::from_value(config).unwrap()
}

/// Creates or replaces the shell script `name` in `dir`, and returns its path.
pub fn install_script(dir: &Path, name: &str, script: &str) -> PathBuf {
    let path = dir.canonicalize().unwrap().join(name);
    // Another process writes the file: a fork of this process could hold the file open, and so keep it from being run.
    let write = r#"rm -f "$1"; printf '#!/bin/sh\n%s\n' "$2" >"$1"; chmod 755 "$1""#;
    let written = std::process::Command::new("sh").args(["-c", write, "sh"]).arg(&path).arg(script).status();
    assert!(written.unwrap().success());
    path
}

/// Waits until the driver has found the version of its program.
pub async fn wait_healthy(driver: &dyn Driver) -> Fingerprint {
    let began = Instant::now();
    loop {
        let fingerprint = driver.fingerprint().await;
        if fingerprint.health == Health::Healthy {
            return fingerprint;
        }
        assert!(began.elapsed() < DEADLINE, "{fingerprint:?}");
    }
}

/// The first file that a task's stdout goes to.
pub fn stdout(spec: &TaskSpec) -> PathBuf {
    spec.logs.dir.join(format!("{}.stdout.0", spec.id.task))
}

/// The task's first process.
pub fn process_of(handle: &TaskHandle) -> ProcessId {
    let entry: Value = serde_json::from_slice(&handle.state).unwrap();
    ProcessId::of(i32::try_from(entry["process"]["pid"].as_i64().unwrap()).unwrap()).unwrap()
}

/// Waits until `file` has a complete line, and returns the first.
pub async fn first_line(file: &Path) -> String {
    eventually(&format!("a line in {}", file.display()), || {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        text.split_once('\n').map(|(line, _)| line.to_owned())
    })
    .await
}

/// Polls `condition` until it returns a value. Panics after [`DEADLINE`].
pub async fn eventually<T>(what: &str, condition: impl Fn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(began.elapsed() < DEADLINE, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
