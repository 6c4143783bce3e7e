//! A process that kills or thaws tasks at a deadline, unless the agent has moved it. Tasks outlive their agent, so a promise
//! about them must hold while the agent is dead or hangs.
//!
//! Each order is a file, which a restarted agent can renew. The process runs only while there are orders.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use orch_host::cgroup::TaskCgroup;
use orch_host::files::{self, Durability, Mode};
use serde::{Deserialize, Serialize};

/// The first argument of the process. The second is the directory of the orders.
pub const CHILD: &str = "__watchdog";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const EXTENSION: &str = "json";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Kill,
    Thaw,
}

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    boot_id: String,
    /// Time since the boot, which goes on while the machine sleeps.
    due: Duration,
    action: Action,
    groups: Vec<TaskCgroup>,
}

/// The agent's side of the process.
#[derive(Debug, Clone)]
pub(crate) struct Watchdog {
    dir: PathBuf,
}

impl Watchdog {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self { dir: state_dir.join("watchdog") }
    }

    /// Creates or replaces the order `name`, and starts the process unless it runs.
    pub(crate) fn arm(&self, name: &str, after: Duration, action: Action, groups: Vec<TaskCgroup>) -> io::Result<()> {
        let order = Order { boot_id: boot_id(), due: uptime()?.saturating_add(after), action, groups };
        fs::create_dir_all(&self.dir)?;
        files::replace(&self.file(name), &serde_json::to_vec(&order)?, Mode::OwnerOnly, Durability::Unsynced)?;
        if lock(&self.dir).is_some() {
            let mut command = tokio::process::Command::new("/proc/self/exe");
            // In a group of its own, so that Ctrl-C ends only the agent.
            command.arg0("orch").arg(CHILD).arg(&self.dir).env_clear().current_dir("/").process_group(0);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        }
        Ok(())
    }

    pub(crate) fn cancel(&self, name: &str) {
        let _there_was_none = fs::remove_file(self.file(name));
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name).with_extension(EXTENSION)
    }
}

/// Runs the process.
pub fn child_main() -> ExitCode {
    let Some(dir) = std::env::args_os().nth(2).map(PathBuf::from) else { return ExitCode::FAILURE };
    // The agent has started no other process for an order that came just before the lock was released.
    while carry_out(&dir) {
        let Some(_lock) = lock(&dir) else { break };
        while carry_out(&dir) {
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
    ExitCode::SUCCESS
}

fn lock(dir: &Path) -> Option<File> {
    File::open(dir).ok().filter(|dir| dir.try_lock().is_ok())
}

/// Carries out the orders that are due. Returns whether any is left.
fn carry_out(dir: &Path) -> bool {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_open = |file: &PathBuf| {
        let order = fs::read(file).ok().and_then(|text| serde_json::from_slice::<Order>(&text).ok());
        let is_open = order.is_some_and(|order| order.boot_id == boot_id() && !order.carry_out());
        is_open || fs::remove_file(file).is_err() && file.exists()
    };
    files.filter(|file| file.extension().is_some_and(|extension| extension == EXTENSION)).filter(is_open).count() > 0
}

impl Order {
    /// Returns whether nothing is left to do.
    fn carry_out(&self) -> bool {
        if self.groups.iter().all(TaskCgroup::is_vacant) {
            return true;
        }
        if uptime().is_ok_and(|now| now < self.due) {
            return false;
        }
        let failures = self.groups.iter().filter(|group| match self.action {
            Action::Kill => group.kill().is_err(),
            Action::Thaw => group.thaw().is_err(),
        });
        // A kill is repeated until the groups are vacant.
        failures.count() == 0 && matches!(self.action, Action::Thaw)
    }
}

fn boot_id() -> String {
    orch_host::process::boot_id().unwrap_or_default().to_owned()
}

fn uptime() -> io::Result<Duration> {
    let text = fs::read_to_string("/proc/uptime")?;
    let seconds = text.split(' ').next().and_then(|seconds| Duration::try_from_secs_f64(seconds.parse().ok()?).ok());
    seconds.ok_or_else(|| io::Error::other("/proc/uptime is malformed"))
}
