//! Runs the proxy for ingress and the relay for group networks as children of the supervisor, so that they outlive the agent.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use orch_api::ingress::IngressSecrets;
use orch_failure::ErrorChain;
use orch_host::cgroup::Limits;
use orch_host::signals;
use orch_ingress::{Config, Keeper, REPLACE};
use orch_proxy::child::{Launched, Launcher};
use orch_supervisor::{CgroupSpec, Handle, LogSpec, SpawnSpec, TaskKey};
use tokio::sync::watch;
use tracing::warn;

/// Raise it when the messages between agent and proxy or relay change. Builds of one version then replace each other's
/// processes, which could not read them.
const MESSAGES_REVISION: u32 = 4;

/// Processes with equal settings at one time. A rollback can bring settings back while their process still has connections.
const MAX_GENERATIONS: u64 = 16;

const LOG_FILES: u32 = 2;
const LOG_BYTES: u64 = 10 << 20;

/// Keeps the proxy of this configuration running, and stops any other.
pub(super) async fn keep_ingress(
    config: Option<Config>,
    client: orch_client::Handle,
    supervisor: Handle,
    state_dir: PathBuf,
) {
    let launcher = Box::new(SupervisedProxy::new(orch_ingress::CHILD, supervisor, &state_dir));
    let Some(config) = config else {
        if let Err(error) = launcher.stop_others(None).await {
            warn!(error, "cannot stop the proxy of an earlier configuration");
        }
        return;
    };
    let (sender, secrets) = watch::channel(IngressSecrets::default());
    let recorder = client.clone();
    let on_traffic = Box::new(move |by_route, by_group| recorder.record_traffic(by_route, by_group));
    let relay_client = client.clone();
    let open_relay = Box::new(move || relay_client.open_mesh_for_ingress());
    let keeper = Keeper {
        config,
        catalog: client.catalog(),
        secrets,
        launcher,
        on_traffic,
        open_relay,
        load: client.load_reports(),
        faults: client.ingress_faults(),
    };
    tokio::join!(keeper.run(), client.follow_ingress_secrets(&sender));
}

/// Keeps the relay running while allocations need it.
pub(super) async fn keep_relay(client: orch_client::Handle, supervisor: Handle, state_dir: PathBuf) {
    client.relay_keeper().run(&SupervisedProxy::new(orch_relay::CHILD, supervisor, &state_dir)).await;
}

#[derive(Debug)]
struct SupervisedProxy {
    /// The first argument of the process.
    mode: &'static str,
    /// Begins the key of every such process.
    prefix: String,
    supervisor: Handle,
    dir: PathBuf,
}

#[async_trait]
impl Launcher for SupervisedProxy {
    async fn ensure_running(&self, config: &str) -> Result<Launched, String> {
        let running = self.running().await?;
        if let Some(key) = self.serving(config, &running) {
            return Ok(Launched { socket: self.socket_of(&key), is_new: false });
        }
        let key =
            self.keys_of(config).find(|key| !running.contains(key)).ok_or("too many of its predecessors still run")?;
        let socket = self.socket_of(&key);
        std::fs::create_dir_all(&self.dir).map_err(|error| format!("cannot create {}: {error}", self.dir.display()))?;
        let exe = std::env::current_exe().map_err(|error| error.to_string())?;
        // The settings go in a file, because every user can read the arguments of a process.
        let file = self.dir.join("proxy.json");
        write_private(&file, config).map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        let started = self.supervisor.start(self.spawn_spec(key, exe, [&file, &socket], !running.is_empty())).await;
        started.map(|_| Launched { socket, is_new: true }).map_err(|error| ErrorChain(&error).to_string())
    }

    async fn stop_others(&self, config: Option<&str>) -> Result<(), String> {
        let running = self.running().await?;
        let wanted = config.and_then(|config| self.serving(config, &running));
        let terminate = signals::number("SIGTERM").unwrap_or(15);
        // The old proxies close their ports at once, and end after their last request.
        for key in running.iter().filter(|key| wanted.as_ref() != Some(key)) {
            self.supervisor.signal(key, terminate).await.map_err(describe)?;
        }
        let own = wanted.map(|key| format!("{key}.sock")).unwrap_or_default();
        for file in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = file.file_name();
            if name.to_string_lossy().ends_with(".sock") && name.to_string_lossy() != own {
                // An error means that the file is gone.
                drop(std::fs::remove_file(file.path()));
            }
        }
        Ok(())
    }
}

fn describe(error: orch_supervisor::Error) -> String {
    ErrorChain(&error).to_string()
}

/// Writes a file that only this user can read.
fn write_private(file: &Path, text: &str) -> std::io::Result<()> {
    let mut file = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
    file.write_all(text.as_bytes())
}

impl SupervisedProxy {
    fn new(mode: &'static str, supervisor: Handle, state_dir: &Path) -> Self {
        let name = mode.trim_start_matches('_');
        Self { mode, prefix: format!("{name}."), supervisor, dir: state_dir.join(name) }
    }

    /// The proxies that run. Forgets proxies that have ended.
    async fn running(&self) -> Result<Vec<TaskKey>, String> {
        let mut running = Vec::new();
        for entry in self.supervisor.list().await.map_err(describe)? {
            if !entry.key.as_str().starts_with(&self.prefix) {
                continue;
            }
            if entry.exit.is_some() {
                self.supervisor.forget(&entry.key).await.map_err(describe)?;
            } else {
                running.push(entry.key);
            }
        }
        Ok(running)
    }

    /// The process with this configuration, unless it only finishes its connections: then it has no socket any more.
    fn serving(&self, config: &str, running: &[TaskKey]) -> Option<TaskKey> {
        self.keys_of(config).find(|key| running.contains(key) && self.socket_of(key).exists())
    }

    fn socket_of(&self, key: &TaskKey) -> PathBuf {
        self.dir.join(format!("{key}.sock"))
    }

    /// Names for the processes with one configuration of one version of the program.
    fn keys_of(&self, config: &str) -> impl Iterator<Item = TaskKey> {
        let mut hash = DefaultHasher::new();
        (crate::VERSION, MESSAGES_REVISION, config).hash(&mut hash);
        (0..MAX_GENERATIONS).map(move |number| TaskKey::new(&format!("{}{:016x}", self.prefix, hash.finish() ^ number)))
    }

    fn spawn_spec(&self, key: TaskKey, exe: PathBuf, files: [&Path; 2], replaces: bool) -> SpawnSpec {
        let replace = replaces.then(|| REPLACE.to_owned());
        SpawnSpec {
            key,
            command: exe,
            args: [self.mode.to_owned()]
                .into_iter()
                .chain(files.map(|file| file.display().to_string()))
                .chain(replace)
                .collect(),
            env: Vec::new(),
            work_dir: PathBuf::from("/"),
            user: None,
            cgroup: Some(CgroupSpec::Own(Limits::default())),
            logs: LogSpec {
                dir: self.dir.clone(),
                task: "proxy".to_owned(),
                max_files: LOG_FILES,
                max_file_bytes: LOG_BYTES,
                disabled: false,
            },
            oom_score_adj: None,
            network: None,
            sandbox: None,
        }
    }
}
