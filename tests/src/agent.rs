//! An agent: its process, address and directory.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Result;
use nix::sys::signal::Signal;

use crate::api::{Api, HTTP_PORT};
use crate::cli::{self, Cli, binary};
use crate::wait::try_wait_for;
use crate::{lan, processes};

/// The RPC port of all agents. Each has an address of its own.
pub const RPC_PORT: u16 = 4647;
/// Time until the API must respond. Generous, for machines under load.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Most tests are not about access, so their agents ask for no token. A test's own configuration overrides this.
const OPEN: &str = "acl {\n  enabled = false\n}\ntls {\n  http = false\n}\n";
const OPEN_FILE: &str = "open.hcl";

#[derive(Debug, Clone)]
pub enum Role {
    /// One of `expect` servers that form a cluster.
    Server {
        expect: usize,
        /// The addresses of all of them.
        join: Vec<Ipv4Addr>,
    },
    Client {
        servers: Vec<Ipv4Addr>,
    },
    /// A server and a client in one process, with a data directory.
    Both,
    /// A development agent, without a data directory.
    Dev,
}

/// An agent, running or not.
#[derive(Debug)]
pub struct Agent {
    /// The name of the agent and of its node.
    pub name: String,
    pub ip: Ipv4Addr,
    /// Has the configuration, log and data.
    pub dir: PathBuf,
    /// The program that the next start runs.
    pub binary: PathBuf,
    role: Role,
    child: Option<Child>,
    memory_limit: Option<u64>,
    search_path: Option<String>,
    log_level: Option<&'static str>,
}

impl Agent {
    /// Writes the configuration into a new directory in `parent`. Does not start the agent.
    ///
    /// `extra` is HCL for the `server` or `client` block. `cgroup_parent` is the parent cgroup of all tasks.
    pub fn new(name: &str, ip: Ipv4Addr, parent: &Path, role: Role, cgroup_parent: &str, extra: &str) -> Self {
        let dir = parent.join(name);
        let written = fs::create_dir_all(dir.join("tmp")).and_then(|()| {
            // Tasks of other users must be able to enter their directories.
            fs::set_permissions(&dir, fs::Permissions::from_mode(0o755))?;
            fs::write(dir.join(OPEN_FILE), OPEN)?;
            fs::write(dir.join("agent.hcl"), configuration(name, ip, &dir, &role, cgroup_parent, extra))
        });
        written.unwrap_or_else(|error| panic!("writing the configuration into {}: {error}", dir.display()));
        Self {
            name: name.to_owned(),
            ip,
            dir,
            binary: binary(),
            role,
            child: None,
            memory_limit: None,
            search_path: None,
            log_level: None,
        }
    }

    /// Limits the writable memory that the agent may map, whether it uses it or not. Takes effect at the next start.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.memory_limit = Some(bytes);
    }

    /// Sets the agent's `PATH`. Takes effect at the next start.
    pub fn set_search_path(&mut self, path: String) {
        self.search_path = Some(path);
    }

    /// Replaces the log level `DEBUG`, which costs time. Takes effect at the next start.
    pub fn set_log_level(&mut self, level: &'static str) {
        self.log_level = Some(level);
    }

    /// Starts the binary through `wrapper`, a shell command that gets it as an argument. Takes effect at the next start.
    pub fn wrap(&mut self, wrapper: &str) {
        let script_path = self.dir.join("orch");
        let wrapped = if self.binary == script_path { binary() } else { self.binary.clone() };
        let script = format!("#!/bin/sh\nexec {wrapper} '{}' \"$@\"\n", wrapped.display());
        self.binary = script_path;
        let written = fs::write(&self.binary, script)
            .and_then(|()| fs::set_permissions(&self.binary, fs::Permissions::from_mode(0o755)));
        written.unwrap_or_else(|error| panic!("writing {}: {error}", self.binary.display()));
    }

    /// Appends to the configuration. Takes effect at the next start.
    pub fn configure(&self, hcl: &str) {
        let path = self.dir.join("agent.hcl");
        let written = OpenOptions::new().append(true).open(&path).and_then(|mut file| file.write_all(hcl.as_bytes()));
        written.unwrap_or_else(|error| panic!("writing {}: {error}", path.display()));
    }

    /// Leaves access control and HTTPS at their defaults. Takes effect at the next start.
    pub fn use_default_access(&self) {
        let path = self.dir.join(OPEN_FILE);
        fs::write(&path, "").unwrap_or_else(|error| panic!("writing {}: {error}", path.display()));
    }

    /// Configures an ingress for the next start, and returns its address.
    pub fn add_ingress(&self) -> std::net::SocketAddr {
        let proxy = (self.ip, 8081).into();
        self.configure(&format!("ingress {{\n  entrypoint \"web\" {{ address = \"{proxy}\" }}\n}}\n"));
        proxy
    }

    /// Starts the process and waits until its API responds.
    #[track_caller]
    pub fn start(&mut self) {
        self.spawn();
        self.wait_up();
    }

    /// Starts the process with another boot ID. Needs root.
    pub fn boot(&mut self) -> Result<()> {
        let boot_id = self.dir.join("boot_id");
        fs::write(&boot_id, fs::read("/proc/sys/kernel/random/uuid")?)?;
        let boot = || -> Result<()> {
            processes::isolate_mounts()?;
            let file = boot_id.display();
            lan::shell(&format!("mount --bind '{file}' /proc/sys/kernel/random/boot_id"))?;
            self.start();
            Ok(())
        };
        // In a thread of its own, which alone gets the new mount namespace.
        std::thread::scope(|scope| scope.spawn(boot).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Starts the process without waiting for it.
    #[track_caller]
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "{} is running already", self.name);
        let log = OpenOptions::new().create(true).append(true).open(self.log_path());
        let log = log.unwrap_or_else(|error| panic!("opening {}: {error}", self.log_path().display()));
        let mut command = self.command();
        command.stdin(Stdio::null()).stdout(duplicate(&log)).stderr(log);
        self.child = Some(command.spawn().unwrap_or_else(|error| panic!("starting {}: {error}", self.name)));
    }

    /// The command that [`Self::spawn`] starts.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        if let Some(bytes) = self.memory_limit {
            command = Command::new("prlimit");
            command.args([&format!("--data={bytes}"), "--core=0"]).arg(&self.binary);
        }
        command.arg("agent");
        if matches!(self.role, Role::Dev) {
            command.arg("-dev");
        }
        command.args([OPEN_FILE, "agent.hcl"].map(|file| format!("-config={}", self.dir.join(file).display())));
        command.args(self.log_level.map(|level| format!("-log-level={level}")));
        // The data directory of a development agent is created here.
        command.env("TMPDIR", self.dir.join("tmp"));
        command.envs(self.search_path.as_ref().map(|path| ("PATH", path)));
        command
    }

    /// Waits until the API responds.
    #[track_caller]
    pub fn wait_up(&mut self) {
        let api = self.api();
        let result = try_wait_for(START_TIMEOUT, || match self.exited() {
            Some(status) => Ok(Err(format!("exited with {status}"))),
            None => api.send("GET", "/v1/agent/self", &serde_json::Value::Null).map(|_| Ok(())),
        });
        match result {
            Ok(Ok(())) => {}
            Ok(Err(exited)) => panic!("agent {} {exited}\n{}", self.name, self.log()),
            Err(error) => panic!("agent {} does not respond: {error:#}\n{}", self.name, self.log()),
        }
    }

    /// The process ID.
    #[track_caller]
    pub fn pid(&self) -> i32 {
        let child = self.child.as_ref().unwrap_or_else(|| panic!("{} is not running", self.name));
        i32::try_from(child.id()).expect("a process ID is a pid_t")
    }

    /// Whether the test has started the process and not stopped or killed it.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The exit status, if the process ended by itself.
    fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok().flatten()
    }

    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        processes::signal(self.pid(), signal);
    }

    /// Sends SIGKILL and waits for the exit. The supervisor and the tasks keep running.
    #[track_caller]
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait_exit();
    }

    /// Sends SIGTERM and waits for the exit.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait_exit()
    }

    /// Waits for the exit of the process.
    #[track_caller]
    pub fn wait_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} is not running", self.name));
        cli::wait(&mut child, STOP_TIMEOUT).unwrap_or_else(|| {
            let _exited = child.kill();
            panic!("agent {} does not exit\n{}", self.name, self.log())
        })
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn api(&self) -> Api {
        Api::new(self.ip)
    }

    /// The command line, connected to this agent.
    pub fn cli(&self) -> Cli {
        Cli::new(&format!("http://{}:{HTTP_PORT}", self.ip))
    }

    /// The node ID of this client according to `api`.
    #[track_caller]
    pub fn node_id(&self, api: &Api) -> String {
        let nodes = api.nodes().unwrap_or_else(|error| panic!("{error:#}"));
        let own = nodes.into_iter().find(|node| node.name == self.name);
        own.unwrap_or_else(|| panic!("there is no node {}", self.name)).id
    }

    /// The process ID of the supervisor, if there is one.
    pub fn supervisor(&self) -> Option<i32> {
        processes::supervisor_of(&self.dir).map(|process| process.pid)
    }

    /// The log of all runs of the agent.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("agent.log")
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Fails if the process has exited already.
            let _exited = child.kill();
            let _reaped = child.wait();
        }
    }
}

fn duplicate(log: &File) -> Stdio {
    log.try_clone().map_or_else(|_| Stdio::null(), Stdio::from)
}

fn configuration(name: &str, ip: Ipv4Addr, dir: &Path, role: &Role, cgroup_parent: &str, extra: &str) -> String {
    let addresses = |ips: &[Ipv4Addr]| ips.iter().map(|ip| format!("\"{ip}\"")).collect::<Vec<_>>().join(", ");
    let data_dir = match role {
        Role::Dev => String::new(),
        Role::Server { .. } | Role::Client { .. } | Role::Both => {
            format!("data_dir  = \"{}\"", dir.join("data").display())
        }
    };
    let server = |body: &str| format!("server {{\n  enabled = true\n{body}\n}}\n");
    // The same resources on every machine, unless the test sets its own.
    let capacity: String =
        [("cpu_total_compute", 8000), ("memory_total_mb", 8192), ("disk_total_mb", 65_536), ("disk_free_mb", 65_536)]
            .into_iter()
            .filter(|(key, _)| !extra.contains(key))
            .map(|(key, value)| format!("  {key} = {value}\n"))
            .collect();
    let client = |body: &str| {
        format!(
            r#"client {{
  enabled       = true
  cgroup_parent = "{cgroup_parent}"
{capacity}{body}
}}
plugin "raw_exec" {{
  config {{
    enabled = true
  }}
}}
plugin "mock_driver" {{
  config {{
    enabled = true
  }}
}}
"#
        )
    };
    let blocks = match role {
        Role::Server { expect, join } => server(&format!(
            "  bootstrap_expect = {expect}\n  server_join {{\n    retry_join     = [{}]\n    retry_interval = \"1s\"\n  }}\n{extra}",
            addresses(join)
        )),
        Role::Client { servers } => client(&format!("  servers = [{}]\n{extra}", addresses(servers))),
        Role::Both => server("  bootstrap_expect = 1") + &client(extra),
        Role::Dev => client(extra),
    };
    format!(
        "name      = \"{name}\"\nbind_addr = \"{ip}\"\nlog_level = \"DEBUG\"\n{data_dir}\n\
         ports {{\n  http = {HTTP_PORT}\n  rpc  = {RPC_PORT}\n}}\n{blocks}"
    )
}
