//! A node for one test, with its own directories and ID, on a shared engine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use orch_driver::conformance::Config as TaskConfig;
use orch_driver::{Driver, ExitStatus, LogSpec, Progress, TaskDirs, TaskHandle, TaskId, TaskLimits, TaskSpec};
use orch_driver_docker::{Config, DockerDriver, Gc, NodeIdentity, podman_config};
use orch_model::{AllocId, MebiBytes, Mhz};
use parking_lot::Mutex;
use serde_json::{Value, json};
use uuid::Uuid;

use orch_tests::engine::{DEADLINE, Engine, IMAGE};

pub(crate) struct Node<'e> {
    pub(crate) engine: &'e Engine,
    pub(crate) root: tempfile::TempDir,
    pub(crate) identity: NodeIdentity,
    /// Progress events of the node's tasks.
    pub(crate) progress: Arc<Mutex<Vec<String>>>,
}

impl<'e> Node<'e> {
    pub(crate) fn new(engine: &'e Engine) -> Self {
        let identity = NodeIdentity { node_id: Uuid::new_v4().to_string(), node_name: "test".to_owned(), dirs: None };
        Self { engine, root: tempfile::tempdir().unwrap(), identity, progress: Arc::default() }
    }

    /// The default configuration, except that images are kept, because tests share them.
    pub(crate) fn config(&self) -> Config {
        if self.engine.driver == "podman" {
            return podman_config(&config(json!({"socket_path": self.engine.endpoint()}))).unwrap();
        }
        let gc = Gc { image: false, ..Gc::default() };
        Config { endpoint: self.engine.endpoint(), gc, ..Config::default() }
    }

    /// A new driver without the state of earlier ones, as after a restart of the agent.
    pub(crate) fn driver(&self) -> DockerDriver {
        self.driver_with(self.config())
    }

    pub(crate) fn driver_with(&self, config: Config) -> DockerDriver {
        DockerDriver::new(config, self.identity.clone())
    }

    pub(crate) fn spec(&self, config: Value) -> TaskSpec {
        let progress = Arc::clone(&self.progress);
        TaskSpec {
            progress: Progress::new(move |event| progress.lock().push(event)),
            ..spec_in(self.root.path(), config)
        }
    }

    /// Runs a task until it exits. Returns its handle, exit status and stdout.
    pub(crate) async fn run(&self, driver: &DockerDriver, spec: TaskSpec) -> (TaskHandle, ExitStatus, String) {
        let logs = spec.logs.clone();
        let handle = driver.start(spec).await.unwrap();
        let status = driver.wait(&handle.id).await.unwrap();
        driver.destroy(&handle.id).await.unwrap();
        (handle, status, stdout(&logs))
    }
}

/// A task of a new allocation, whose directories are created below `root`.
pub(crate) fn spec_in(root: &Path, config: Value) -> TaskSpec {
    let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "web".to_owned(), run: 0 };
    let alloc = root.join(id.alloc_id.to_string());
    let task = alloc.join("web");
    let local = task.join("local");
    let secrets = task.join("secrets");
    let shared = alloc.join("alloc");
    let logs = alloc.join("alloc/logs");
    for directory in [&local, &secrets, &logs] {
        std::fs::create_dir_all(directory).unwrap();
    }
    TaskSpec {
        id,
        job_id: "job".to_owned(),
        group: "group".to_owned(),
        config: serde_json::from_value(config).unwrap(),
        env: BTreeMap::from([("GREETING".to_owned(), "hello".to_owned())]),
        limits: TaskLimits { cpu: Mhz(512), node_cpu: Mhz(4000), memory: MebiBytes(64), ..TaskLimits::default() },
        dirs: TaskDirs { task, local, secrets, shared },
        logs: LogSpec { dir: logs, max_files: 20, max_file_bytes: 1 << 20, disabled: false },
        ..TaskSpec::default()
    }
}

/// `config` block of a task that runs a shell script, without a network.
pub(crate) fn shell(script: &str) -> Value {
    json!({"image": IMAGE, "command": "sh", "args": ["-c", script], "network_mode": "none"})
}

pub(crate) fn config(value: Value) -> TaskConfig {
    serde_json::from_value(value).unwrap()
}

/// Content of all log files of stdout.
pub(crate) fn stdout(logs: &LogSpec) -> String {
    let indexes =
        orch_host::logs::LogDir::open(&logs.dir).unwrap().indexes("web", orch_host::logs::Stream::Stdout).unwrap();
    let file = |index: u64| -> PathBuf { logs.dir.join(format!("web.stdout.{index}")) };
    indexes.into_iter().map(|index| std::fs::read_to_string(file(index)).unwrap()).collect()
}

/// Calls `check` until it returns a value. Panics after [`DEADLINE`].
pub(crate) async fn eventually<T>(what: &str, check: impl AsyncFn() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(began.elapsed() < DEADLINE, "timed out waiting for {what}");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}
