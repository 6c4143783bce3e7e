//! Plans the run of a task from its specification. Reads files of the host, but changes nothing.

use std::fs::File;
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use orch_driver::{Error, TaskMount, TaskPort, TaskSpec};
use orch_host::cgroup::Limits;
use orch_host::users::{self, Denied, IdRanges, UserIds};
use orch_supervisor::NetworkSpec;
use serde::{Deserialize, Serialize};

use crate::codegen::Codegen;
use crate::config::{ExtraDir, HttpConfig, RequestLimits, TaskConfig, Timeout};
use crate::files::ConfinedPath;
use crate::hosts::HostPattern;
use crate::limits;

/// Maximum size of `ca_file` in bytes.
const MAX_CA_BYTES: u64 = 1 << 20;

/// Compiled code, and how a process loads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CodePlan {
    pub(crate) path: PathBuf,
    pub(crate) codegen: Codegen,
    /// Bytes of memory with which an instance starts.
    pub(crate) initial_memory: u64,
    /// Memory limit in bytes for all instances together.
    pub(crate) memory: Option<u64>,
    /// Set if the code serves HTTP requests.
    pub(crate) requests: Option<RequestLimits>,
}

impl CodePlan {
    /// Fails if not even one instance can start, for a clearer error than its first allocation would give.
    pub(crate) fn check_memory(&self) -> Result<(), Error> {
        let of_request = self.requests.and_then(|requests| requests.memory);
        for (limit, source) in [(self.memory, "its resources allow"), (of_request, "max_request_memory allows")] {
            if let Some(limit) = limit.filter(|limit| self.initial_memory > *limit) {
                let needed = self.initial_memory.div_ceil(1 << 20);
                let limit = limit >> 20;
                return Err(refused(format!(
                    "the module needs {needed} MiB of memory to start, but {source} {limit} MiB"
                )));
            }
        }
        Ok(())
    }
}

/// Everything that the process of a task needs to run its program. Passed as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunPlan {
    pub(crate) code: CodePlan,
    /// Arguments of the program, starting with its name.
    pub(crate) args: Vec<String>,
    /// Environment of the program. The process's own environment is empty.
    pub(crate) env: Vec<(String, String)>,
    pub(crate) dirs: Vec<Preopen>,
    /// The directory with the agent's socket for the task.
    pub(crate) secrets: PathBuf,
    /// Where a server takes requests.
    pub(crate) listen: Vec<SocketAddr>,
    /// Timeout of the program or, for servers, of each request.
    pub(crate) timeout: Option<Timeout>,
    pub(crate) fuel: Option<u64>,
    pub(crate) allowed_hosts: Vec<HostPattern>,
    /// CAs in PEM that outgoing requests trust besides those of the node.
    pub(crate) authorities: Vec<u8>,
    /// Ports of the task, on which the program may listen.
    pub(crate) ports: Vec<u16>,
    pub(crate) user: TaskUser,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TaskUser {
    /// The task names none.
    Default,
    /// `None` is the supervisor's own user.
    Named(Option<UserIds>),
}

/// A directory that the program can access, which WASI calls a preopen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Preopen {
    /// Path on the host.
    #[serde(flatten)]
    pub(crate) path: ConfinedPath,
    /// Path in the program.
    pub(crate) guest: String,
    pub(crate) read_only: bool,
}

/// A task that is ready for its process.
#[derive(Debug)]
pub(crate) struct PreparedTask {
    pub(crate) plan: RunPlan,
    /// Limits of the cgroup.
    pub(crate) limits: Limits,
    pub(crate) network: Option<NetworkSpec>,
    pub(crate) warnings: Vec<String>,
}

/// Validates a task whose module is compiled. Blocking.
pub(crate) fn prepare(spec: &TaskSpec, task: &TaskConfig, code: CodePlan) -> Result<PreparedTask, Error> {
    let user = match spec.user.as_deref() {
        None => TaskUser::Default,
        named @ Some(_) => {
            let none = IdRanges::default();
            let ids = users::resolve(named, Denied { uids: &none, gids: &none });
            TaskUser::Named(ids.map_err(|error| refused(error.to_string()))?)
        }
    };
    let mut warnings = Vec::new();
    if spec.dns.is_some() && spec.network.is_none() {
        warnings.push("driver wasm uses the resolver of the host: the network's dns block has no effect".to_owned());
    }
    let name =
        Path::new(&task.module).file_name().map_or_else(|| task.module.clone(), |name| name.to_string_lossy().into());
    let plan = RunPlan {
        code,
        args: std::iter::once(name).chain(task.args.iter().cloned()).collect(),
        env: spec.env.clone().into_iter().collect(),
        dirs: preopens(&task.dirs, spec)?,
        secrets: spec.dirs.secrets.clone(),
        listen: task.http.as_ref().map(|http| listen_addresses(http, spec)).transpose()?.unwrap_or_default(),
        timeout: task.timeout,
        fuel: task.fuel,
        allowed_hosts: task.allowed_hosts.clone(),
        authorities: read_authorities(task, spec).map_err(refused)?,
        ports: ports(spec).map(|(_, address)| address.port()).collect(),
        user,
    };
    Ok(PreparedTask {
        plan,
        limits: limits::cgroup(&spec.limits, task),
        network: NetworkSpec::of_task(spec)?,
        warnings,
    })
}

/// A start error that is not recoverable.
pub(crate) fn refused(message: String) -> Error {
    Error::StartFailed { message, recoverable: false }
}

/// The ports of the task by label, with the addresses that it can listen on.
fn ports(spec: &TaskSpec) -> impl Iterator<Item = (&str, SocketAddr)> {
    let is_apart = spec.network.is_some();
    spec.ports.iter().map(move |TaskPort { label, host_ip, host, inside, forwarding: _ }| {
        let address = if is_apart { (Ipv4Addr::UNSPECIFIED, *inside).into() } else { (*host_ip, *host).into() };
        (label.as_str(), address)
    })
}

fn listen_addresses(http: &HttpConfig, spec: &TaskSpec) -> Result<Vec<SocketAddr>, Error> {
    let listen: Vec<_> = ports(spec).filter(|(label, _)| *label == http.port).map(|(_, address)| address).collect();
    if !listen.is_empty() {
        return Ok(listen);
    }
    // In the host's network, the scheduler has not reserved a port that the job gives only by its number.
    if let Ok(number) = http.port.parse::<u16>()
        && spec.network.is_some()
    {
        return Ok(vec![(Ipv4Addr::UNSPECIFIED, number).into()]);
    }
    let labels: Vec<&str> = ports(spec).map(|(label, _)| label).collect();
    let labels = if labels.is_empty() { "none".to_owned() } else { labels.join(", ") };
    Err(refused(format!("the group has no port {:?} to serve on; its ports: {labels}", http.port)))
}

/// The content of the task's `ca_file`; empty without one. Blocking.
pub(crate) fn read_authorities(task: &TaskConfig, spec: &TaskSpec) -> Result<Vec<u8>, String> {
    let Some(path) = &task.ca_file else { return Ok(Vec::new()) };
    let file = find_file(path, spec, &[]).map_err(|missing| format!("ca_file {missing}"))?;
    let mut pem = Vec::new();
    let read = file.take(MAX_CA_BYTES + 1).read_to_end(&mut pem);
    let bytes = read.map_err(|error| format!("ca_file {path} cannot be read: {error}"))?;
    if bytes as u64 > MAX_CA_BYTES {
        return Err(format!("ca_file {path} is larger than {} MiB", MAX_CA_BYTES >> 20));
    }
    Ok(pem)
}

/// A directory with its path in the task and on the host.
struct TaskDir<'a> {
    guest: &'a Path,
    host: &'a Path,
    read_only: bool,
}

/// Directories that every task has, and this task's volumes.
fn task_dirs(spec: &TaskSpec) -> impl Iterator<Item = TaskDir<'_>> {
    // Go takes the first as its working directory.
    let standard = [("/local", &spec.dirs.local), ("/alloc", &spec.dirs.shared), ("/secrets", &spec.dirs.secrets)];
    let standard =
        standard.into_iter().map(|(guest, host)| TaskDir { guest: Path::new(guest), host, read_only: false });
    standard.chain(spec.mounts.iter().map(|TaskMount { host_path, task_path, read_only, .. }| TaskDir {
        guest: task_path,
        host: host_path,
        read_only: *read_only,
    }))
}

/// Opens the module of a task. Blocking.
pub(crate) fn find_module(task: &TaskConfig, spec: &TaskSpec, module_dirs: &[PathBuf]) -> Result<File, String> {
    find_file(&task.module, spec, module_dirs).map_err(|missing| match missing {
        MissingFile::Outside(_) => format!(
            "module {missing}: download it with an artifact block, or add its directory to module_dirs in the node's \
             plugin \"wasm\""
        ),
        MissingFile::Unreadable(..) | MissingFile::NotFound(..) => format!("module {missing}"),
    })
}

#[derive(Debug, thiserror::Error)]
enum MissingFile {
    #[error("{0} is outside the task's directories")]
    Outside(String),
    #[error("{0} cannot be read: {1}")]
    Unreadable(String, std::io::Error),
    #[error("{0} was not found in {1}")]
    NotFound(String, String),
}

fn find_file(name: &str, spec: &TaskSpec, host_dirs: &[PathBuf]) -> Result<File, MissingFile> {
    let path = Path::new(name);
    let candidates: Vec<ConfinedPath> = if path.is_absolute() {
        let in_task = task_dirs(spec).filter_map(|dir| ConfinedPath::translate(path, dir.guest, dir.host));
        let allowed = [&spec.dirs.task, &spec.dirs.local, &spec.dirs.secrets, &spec.dirs.shared];
        let allowed = allowed.into_iter().chain(host_dirs);
        let on_host = allowed.filter_map(|base| ConfinedPath::translate(path, base, base));
        in_task.chain(on_host).collect()
    } else {
        let bases = [&spec.dirs.local, &spec.dirs.task];
        bases.into_iter().map(|base| ConfinedPath { base: base.clone(), below: path.to_owned() }).collect()
    };
    if candidates.is_empty() {
        return Err(MissingFile::Outside(name.to_owned()));
    }
    let mut reason = None;
    for candidate in &candidates {
        match candidate.open_file() {
            Ok(file) => return Ok(file),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => drop(reason.get_or_insert(error)),
        }
    }
    if let Some(error) = reason {
        return Err(MissingFile::Unreadable(name.to_owned(), error));
    }
    let bases: Vec<String> = candidates.iter().map(|path| path.base.display().to_string()).collect();
    Err(MissingFile::NotFound(name.to_owned(), bases.join(", ")))
}

fn preopens(extra_dirs: &[ExtraDir], spec: &TaskSpec) -> Result<Vec<Preopen>, Error> {
    let preopen = |path: ConfinedPath, guest: String, read_only: bool| {
        // Opened only to report errors before a process starts. That process opens it again.
        path.open_directory().map_err(|error| refused(format!("cannot open directory {path}: {error}")))?;
        Ok(Preopen { path, guest, read_only })
    };
    let mut preopens = Vec::new();
    for TaskDir { guest, host, read_only } in task_dirs(spec) {
        let guest = guest.to_str().ok_or_else(|| refused(format!("path {} is not UTF-8", guest.display())))?;
        preopens.push(preopen(ConfinedPath::root(host), guest.to_owned(), read_only)?);
    }
    for ExtraDir { host, guest, read_only } in extra_dirs {
        let (path, is_read_only) = if host.is_absolute() {
            let found = task_dirs(spec)
                .find_map(|dir| Some((ConfinedPath::translate(host, dir.guest, dir.host)?, dir.read_only)));
            found.ok_or_else(|| {
                refused(format!("directory {} of dirs is outside the task's directories", host.display()))
            })?
        } else {
            if reaches_private(&spec.dirs.task, host) {
                return Err(refused(format!(
                    "directory {} of dirs has private/, which is the agent's",
                    host.display()
                )));
            }
            (ConfinedPath { base: spec.dirs.task.clone(), below: host.clone() }, false)
        };
        preopens.push(preopen(path, guest.clone(), *read_only || is_read_only)?);
    }
    if preopens.iter().all(|dir| Path::new(&dir.guest) != Path::new("/tmp")) {
        let path = ConfinedPath { base: spec.dirs.task.clone(), below: "tmp".into() };
        preopens.push(preopen(path, "/tmp".to_owned(), false)?);
    }
    Ok(preopens)
}

/// Whether `below` leads to the task's directory itself, or into the agent's files in it. The agent writes those as root.
fn reaches_private(task: &Path, below: &Path) -> bool {
    let (Ok(task), Ok(resolved)) = (task.canonicalize(), task.join(below).canonicalize()) else { return false };
    resolved == task || resolved.starts_with(task.join("private"))
}

#[cfg(test)]
mod tests {
    use orch_driver::TaskDirs;
    use serde_json::{Value, json};

    use super::*;

    struct Alloc {
        root: tempfile::TempDir,
    }

    impl Alloc {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            for directory in ["alloc", "web/local", "web/secrets", "web/tmp", "store", "volume"] {
                std::fs::create_dir_all(root.path().join(directory)).unwrap();
            }
            Self { root }
        }

        fn put(&self, file: &str) {
            std::fs::write(self.root.path().join(file), "(module)").unwrap();
        }

        fn prepare(&self, config: Value) -> Result<PreparedTask, Error> {
            let root = self.root.path();
            let task = root.join("web");
            let spec = TaskSpec {
                config: serde_json::from_value(config).unwrap(),
                dirs: TaskDirs {
                    local: task.join("local"),
                    secrets: task.join("secrets"),
                    shared: root.join("alloc"),
                    task,
                },
                mounts: vec![TaskMount {
                    host_path: root.join("volume"),
                    task_path: "/data".into(),
                    read_only: true,
                    propagation: orch_driver::Propagation::Private,
                    copies_image: false,
                    sub_path: Default::default(),
                }],
                ports: vec![TaskPort {
                    label: "http".to_owned(),
                    host_ip: [127, 0, 0, 1].into(),
                    host: 8080,
                    inside: 80,
                    forwarding: Default::default(),
                }],
                ..TaskSpec::default()
            };
            let task = TaskConfig::read(&spec.config)?;
            find_module(&task, &spec, &[root.join("store")]).map_err(refused)?;
            let codegen = Codegen { epochs: false, fuel: false };
            let code = CodePlan { path: PathBuf::new(), codegen, initial_memory: 0, memory: None, requests: None };
            prepare(&spec, &task, code)
        }
    }

    #[test]
    fn modules_are_found_by_relative_task_and_host_paths() {
        let alloc = Alloc::new();
        for file in ["web/local/a.wasm", "web/b.wasm", "alloc/c.wasm", "volume/d.wasm", "store/e.wasm"] {
            alloc.put(file);
        }
        let host = |file: &str| alloc.root.path().join(file).display().to_string();
        let names = ["a.wasm", "local/a.wasm", "/local/a.wasm", "b.wasm", "/alloc/c.wasm", "/data/d.wasm"];
        let on_host = [host("web/local/a.wasm"), host("alloc/c.wasm"), host("store/e.wasm")];
        for module in names.map(str::to_owned).into_iter().chain(on_host) {
            alloc.prepare(json!({"module": module})).unwrap();
        }
    }

    #[test]
    fn paths_out_of_the_tasks_directories_are_rejected() {
        let alloc = Alloc::new();
        alloc.put("outside.wasm");
        std::os::unix::fs::symlink("../../outside.wasm", alloc.root.path().join("web/local/link.wasm")).unwrap();
        std::os::unix::fs::symlink("/etc", alloc.root.path().join("web/etc")).unwrap();
        alloc.put("web/local/a.wasm");
        for (config, part) in [
            (json!({"module": "/etc/passwd"}), "outside the task's directories"),
            (json!({"module": "link.wasm"}), "leads out of the directory"),
            (json!({"module": "../outside.wasm"}), "leads out of the directory"),
            (json!({"module": "none.wasm"}), "was not found in"),
            (json!({"module": "a.wasm", "dirs": ["etc:/etc"]}), "leads out of the directory"),
            (json!({"module": "a.wasm", "dirs": ["/etc:/etc"]}), "outside the task's directories"),
            (json!({"module": "a.wasm", "dirs": [".:/t"]}), "has private/"),
            (json!({"module": "a.wasm", "dirs": ["none:/none"]}), "cannot open directory"),
            (json!({"module": "a.wasm", "port": "web"}), "no port \"web\" to serve on; its ports: http"),
            (json!({"module": "a.wasm", "port": "8000"}), "no port \"8000\" to serve on"),
            (json!({"module": "a.wasm", "ca_file": "/etc/passwd"}), "ca_file /etc/passwd is outside"),
            (json!({"module": "a.wasm"}), ""),
        ] {
            let prepared = alloc.prepare(config.clone());
            if part.is_empty() {
                prepared.unwrap();
                continue;
            }
            let message = prepared.unwrap_err().to_string();
            assert!(message.contains(part), "{part:?} in {message:?} for {config}");
        }
    }

    #[test]
    fn a_program_can_access_its_directories_its_volumes_and_those_of_dirs() {
        let alloc = Alloc::new();
        alloc.put("web/local/a.wasm");
        std::fs::create_dir(alloc.root.path().join("web/extra")).unwrap();
        let config =
            json!({"module": "a.wasm", "args": ["x"], "port": "http", "dirs": ["extra:/e:ro", "/data:/again"]});
        let plan = alloc.prepare(config).unwrap().plan;
        let seen: Vec<(&str, bool)> = plan.dirs.iter().map(|dir| (dir.guest.as_str(), dir.read_only)).collect();
        let standard = [("/local", false), ("/alloc", false), ("/secrets", false)];
        assert_eq!(seen, [&standard[..], &[("/data", true), ("/e", true), ("/again", true), ("/tmp", false)]].concat());
        assert_eq!(plan.args, ["a.wasm", "x"]);
        assert_eq!(plan.listen, ["127.0.0.1:8080".parse().unwrap()]);
    }
}
