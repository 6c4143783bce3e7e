//! A node for one test, with its own supervisor and directories.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orch_driver::{Driver, ExitStatus, LogSpec, TaskDirs, TaskId, TaskLimits, TaskPort, TaskSpec};
use orch_driver_wasm::{Config, WasmDriver, WasmPaths};
use orch_host::limits::OriginalLimits;
use orch_model::{AllocId, MebiBytes, Mhz};
use orch_supervisor::{Handle, Lifetime, Options};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::guests;

/// Timeout for everything that a test waits for.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

const EXE: &str = env!("CARGO_BIN_EXE_orch-wasm-test-agent");

pub(crate) struct Node {
    pub(crate) root: tempfile::TempDir,
    /// Identifies the processes of this node's supervisor.
    mark: String,
    /// The service task of the current connection to the supervisor.
    agent: Mutex<JoinSet<()>>,
}

impl Node {
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        // Some tasks run as other users.
        std::fs::set_permissions(root.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        Self { root, mark: Uuid::new_v4().simple().to_string(), agent: Mutex::default() }
    }

    /// Replaces the connection to the supervisor by a new one, as a restart of the agent does.
    async fn connect(&self) -> Handle {
        let mut agent = self.agent.lock().await;
        agent.shutdown().await;
        let options = Options {
            socket: self.root.path().join("supervisor.sock"),
            exe: EXE.into(),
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

    pub(crate) async fn driver(&self) -> WasmDriver {
        self.driver_with(Config { module_dirs: vec![guests::dir()], ..Config::default() }).await
    }

    pub(crate) async fn driver_with(&self, config: Config) -> WasmDriver {
        WasmDriver::new(config, self.connect().await, WasmPaths { exe: EXE.into(), dir: self.driver_dir() })
    }

    /// The driver's directory.
    pub(crate) fn driver_dir(&self) -> PathBuf {
        self.root.path().join("wasm")
    }

    /// Stops the supervisor and its tasks.
    pub(crate) async fn close(&self) {
        self.connect().await.shutdown(true).await.unwrap();
    }

    pub(crate) fn spec(&self, config: Value) -> TaskSpec {
        let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "web".to_owned(), run: 0 };
        let alloc = self.root.path().join(id.alloc_id.to_string());
        let task = alloc.join("web");
        let local = task.join("local");
        let secrets = task.join("secrets");
        let shared = alloc.join("alloc");
        let logs = alloc.join("alloc/logs");
        for directory in [&local, &secrets, &logs, &task.join("tmp")] {
            std::fs::create_dir_all(directory).unwrap();
        }
        TaskSpec {
            id,
            job_id: "job".to_owned(),
            group: "group".to_owned(),
            config: serde_json::from_value(config).unwrap(),
            env: BTreeMap::from([("GREETING".to_owned(), "hello".to_owned())]),
            limits: TaskLimits { cpu: Mhz(512), node_cpu: Mhz(4000), memory: MebiBytes(32), ..TaskLimits::default() },
            dirs: TaskDirs { task, local, secrets, shared },
            logs: LogSpec { dir: logs, max_files: 2, max_file_bytes: 1 << 20, disabled: false },
            ..TaskSpec::default()
        }
    }

    /// Runs a task until it exits.
    pub(crate) async fn run(&self, driver: &WasmDriver, spec: TaskSpec) -> FinishedTask {
        let stdout = log(&spec, "stdout");
        let stderr = log(&spec, "stderr");
        let handle = driver.start(spec).await.unwrap();
        let status = tokio::time::timeout(DEADLINE, driver.wait(&handle.id)).await.unwrap().unwrap();
        driver.destroy(&handle.id).await.unwrap();
        let read = |file: &Path| std::fs::read_to_string(file).unwrap_or_default();
        FinishedTask { status, stdout: read(&stdout), stderr: read(&stderr) }
    }
}

pub(crate) struct FinishedTask {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

pub(crate) fn log(spec: &TaskSpec, stream: &str) -> PathBuf {
    spec.logs.dir.join(format!("{}.{stream}.0", spec.id.task))
}

/// Adds a free port with the label `http` to `spec`. Also returns its URL.
pub(crate) fn with_port(mut spec: TaskSpec) -> (TaskSpec, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let host_ip = [127, 0, 0, 1].into();
    spec.ports.push(TaskPort {
        label: "http".to_owned(),
        host_ip,
        host: port,
        inside: port,
        forwarding: Default::default(),
    });
    (spec, format!("http://127.0.0.1:{port}"))
}

/// Calls `check` until it returns a value. Panics after [`DEADLINE`].
pub(crate) async fn eventually<T>(what: &str, check: impl Fn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(began.elapsed() < DEADLINE, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
