//! The process of a plugin, as a child of the supervisor.
//!
//! Tasks may be its children or share its process group. So only the process itself is ever killed, and the supervisor
//! forgets an ended process only when the driver has no tasks.

use std::collections::BTreeMap;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_supervisor::{Handle, LogSpec, SpawnSpec, TaskEntry, TaskKey};
use sha2::{Digest as _, Sha256};

use crate::connection::{Connection, excerpt};

const KEY_PREFIX: &str = "plugin.";

/// The handshake variable. Plugins refuse to run without it, so that they are not started by mistake.
const COOKIE: (&str, &str) =
    ("NOMAD_PLUGIN_MAGIC_COOKIE", "e4327c2e01eabfd75a8a67adb114fb34a757d57eee7728d857a8cec6e91a7255");

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);

/// A longer directory leaves no room for the name of a socket.
const MAX_SOCKET_DIR_BYTES: usize = 85;

const LOG_FILES: u32 = 2;
const LOG_BYTES: u64 = 10 << 20;

/// A program in `plugin_dir`, with its `plugin` block.
#[derive(Debug, Clone)]
pub struct PluginProgram {
    pub path: PathBuf,
    pub args: Vec<String>,
    pub config: BTreeMap<String, serde_json::Value>,
    /// A directory for this plugin alone: its socket, its logs, and the records of its tasks.
    pub dir: PathBuf,
}

/// The facts about their node that plugins get.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    pub id: String,
    pub name: String,
    /// The speed of each core, by its number.
    pub cores: BTreeMap<u16, u64>,
}

impl PluginProgram {
    pub(crate) fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// The prefix of the supervisor's keys for this plugin's processes.
    fn key_prefix(&self) -> String {
        format!("{KEY_PREFIX}{}.", hash(&self.name()))
    }

    /// The key prefix for processes with this program file and these settings.
    fn current_prefix(&self) -> String {
        let file = std::fs::metadata(&self.path).map(|facts| (facts.ino(), facts.len(), facts.mtime())).ok();
        format!("{}{}.", self.key_prefix(), hash(&format!("{:?}", (&self.path, file, &self.args, &self.config))))
    }

    /// Connects to the running process if it is current. Otherwise replaces that process.
    pub(crate) async fn ensure_running(&self, supervisor: &Handle) -> Result<(TaskEntry, Connection), String> {
        let known = self.processes(supervisor).await?;
        let current = self.current_prefix();
        let (wanted, outdated): (Vec<_>, Vec<_>) = known
            .iter()
            .filter(|entry| entry.exit.is_none())
            .partition(|entry| entry.key.as_str().starts_with(&current));
        for entry in outdated {
            kill(entry);
            supervisor.wait(&entry.key).await.map_err(|error| ErrorChain(&error).to_string())?;
        }
        let entry = match wanted.first() {
            Some(&entry) => entry.clone(),
            None => self.start(supervisor, &current).await?,
        };
        let connected = async { Connection::open(&self.handshake(&entry).await?).await };
        let connected = connected.await;
        if connected.is_err() && wanted.is_empty() {
            // The new process has no tasks, so its children can be killed too.
            let _ends_with_supervisor = supervisor.kill(&entry.key).await;
        }
        let connection = connected.inspect_err(|_| kill(&entry))?;
        Ok((entry, connection))
    }

    /// Removes what is left of ended processes. The driver must have no task.
    pub(crate) async fn forget_ended(&self, supervisor: &Handle) {
        for entry in self.processes(supervisor).await.into_iter().flatten().filter(|entry| entry.exit.is_some()) {
            let _next_time = supervisor.forget(&entry.key).await;
        }
    }

    async fn processes(&self, supervisor: &Handle) -> Result<Vec<TaskEntry>, String> {
        let all = supervisor.list().await.map_err(|error| ErrorChain(&error).to_string())?;
        let prefix = self.key_prefix();
        Ok(all.into_iter().filter(|entry| entry.key.as_str().starts_with(&prefix)).collect())
    }

    async fn start(&self, supervisor: &Handle, prefix: &str) -> Result<TaskEntry, String> {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        created.map_err(|error| format!("cannot create {}: {error}", self.dir.display()))?;
        // The standard error of earlier processes stays, and is rotated.
        let is_stale = |name: &str| name.starts_with("plugin.stdout.") || name == "socket";
        let files = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files
            .filter(|file| file.file_name().to_str().is_some_and(is_stale))
            .for_each(|file| drop(std::fs::remove_file(file.path())));
        let dir = self.dir.to_string_lossy();
        let socket_dir = if dir.len() > MAX_SOCKET_DIR_BYTES { "." } else { &dir };
        let own = [COOKIE, ("PLUGIN_PROTOCOL_VERSIONS", "2"), ("TMPDIR", &dir), ("PLUGIN_UNIX_SOCKET_DIR", socket_dir)];
        let inherited =
            std::env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)));
        // With this variable, a program believes that systemd supervises it.
        let inherited = inherited.filter(|(key, _)| key != "NOTIFY_SOCKET");
        let env: BTreeMap<_, _> = inherited.chain(own.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect();
        let logs = LogSpec {
            dir: self.dir.clone(),
            task: "plugin".into(),
            max_files: LOG_FILES,
            max_file_bytes: LOG_BYTES,
            disabled: false,
        };
        let key = TaskKey::new(&format!("{prefix}{}", std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()));
        let spec = SpawnSpec {
            env: env.into_iter().collect(),
            ..plain_process(key, self.path.clone(), self.args.clone(), logs)
        };
        supervisor.start(spec).await.map(|started| started.entry).map_err(|error| ErrorChain(&error).to_string())
    }

    /// The socket that the first line of the process names. The path is saved, because that line may be rotated away.
    async fn handshake(&self, entry: &TaskEntry) -> Result<PathBuf, String> {
        let note = self.dir.join("socket");
        let began = tokio::time::Instant::now();
        if let Ok(socket) = std::fs::read_link(&note) {
            return Ok(socket);
        }
        let see_log = format!("see {}", self.dir.join("plugin.stderr.*").display());
        let line = loop {
            let has_ended = !entry.process.is_running();
            tokio::time::sleep(POLL).await;
            let output = std::fs::read(self.dir.join("plugin.stdout.0")).unwrap_or_default();
            match String::from_utf8_lossy(&output).split_once('\n') {
                Some((line, _)) => break line.to_owned(),
                None if has_ended => return Err(format!("it has ended without naming its socket: {see_log}")),
                None if began.elapsed() > HANDSHAKE_TIMEOUT => {
                    return Err(format!("it has not named its socket in time: {see_log}"));
                }
                None => {}
            }
        };
        let ["1", "2", "unix", socket, "grpc", ..] = line.trim().split('|').collect::<Vec<_>>()[..] else {
            return Err(format!("its first line is {:?} instead of `1|2|unix|SOCKET|grpc|`", excerpt(&line)));
        };
        let socket = self.dir.join(socket);
        std::os::unix::fs::symlink(&socket, &note)
            .map_err(|error| format!("cannot create {}: {error}", note.display()))?;
        Ok(socket)
    }
}

/// Ends the plugins of an earlier agent that are not among `programs`. Their tasks keep running.
pub async fn stop_unconfigured(supervisor: &Handle, programs: &[PluginProgram]) {
    let is_configured = |key: &str| programs.iter().any(|program| key.starts_with(&program.key_prefix()));
    let all = supervisor.list().await.unwrap_or_default();
    all.iter()
        .filter(|entry| entry.key.as_str().starts_with(KEY_PREFIX) && !is_configured(entry.key.as_str()))
        .for_each(kill);
}

/// Plugins ignore SIGINT, and have to survive their own death anyway.
pub(crate) fn kill(entry: &TaskEntry) {
    if let Ok(Some(process)) = entry.process.open() {
        let _it_has_ended = process.signal(rustix::process::Signal::KILL.as_raw());
    }
}

/// A process with the rights of the agent and no limits, which works in the directory of its logs.
pub(crate) fn plain_process(key: TaskKey, command: PathBuf, args: Vec<String>, logs: LogSpec) -> SpawnSpec {
    let env = vec![("PATH".to_owned(), orch_host::programs::DEFAULT_PATH.to_owned())];
    let work_dir = logs.dir.clone();
    SpawnSpec {
        key,
        command,
        args,
        env,
        work_dir,
        user: None,
        cgroup: None,
        logs,
        oom_score_adj: None,
        network: None,
        sandbox: None,
    }
}

/// A short hash of any text, for the names of keys and files.
pub(crate) fn hash(text: &str) -> String {
    Sha256::digest(text).first_chunk::<12>().map(hex::encode).unwrap_or_default()
}
