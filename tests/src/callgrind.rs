//! Counts the instructions of running agents with Valgrind's callgrind.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

use crate::wait::try_wait_for;
use crate::{Agent, cli, processes};

/// How long an idle process is watched, to learn what its timers cost.
const IDLE_SAMPLE: Duration = Duration::from_secs(3);

const TIMEOUT: Duration = Duration::from_secs(60);

/// A directory for the dumps of agents that run under callgrind.
#[derive(Debug)]
pub struct Callgrind {
    directory: PathBuf,
}

/// The instructions of one process during some work.
#[derive(Debug)]
pub struct Profile {
    pub instructions: u64,
    /// The dump, for `callgrind_annotate`.
    pub file: PathBuf,
}

impl Profile {
    fn read(file: PathBuf) -> Result<Self> {
        let dump = fs::read_to_string(&file)?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        let instructions = total.with_context(|| format!("{} has no total", file.display()))?.parse()?;
        Ok(Self { instructions, file })
    }
}

impl Callgrind {
    pub fn new(parent: &Path) -> Result<Self> {
        let directory = parent.join("callgrind");
        fs::create_dir(&directory)?;
        // The proxy writes its dump as another user.
        fs::set_permissions(parent, fs::Permissions::from_mode(0o755))?;
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777))?;
        Ok(Self { directory })
    }

    /// Runs the agent's next start under callgrind, without its children.
    pub fn wrap(&self, agent: &mut Agent) {
        agent.wrap(&self.command());
    }

    /// Starts a client whose proxy runs under callgrind.
    ///
    /// Valgrind cannot follow the supervisor into its children. But an agent starts the proxy by the path of its own
    /// program, and once that program is deleted, Linux reports the path with a suffix. A script takes that name.
    pub fn start_with_proxy(&self, client: &mut Agent) -> Result<()> {
        // The proxy gets no environment.
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        let command = format!("PATH='{}' exec {} '{}'", search_path.display(), self.command(), client.binary.display());
        let script_path = self.directory.join("orch (deleted)");
        fs::write(&script_path, format!("#!/bin/sh\n{command} \"$@\"\n"))?;
        fs::set_permissions(&script_path, fs::Permissions::from_mode(0o755))?;
        let copy = self.directory.join("orch");
        fs::copy(&client.binary, &copy)?;
        client.binary.clone_from(&copy);
        client.start();
        let native = try_wait_for(TIMEOUT, || processes::proxy_of(&client.dir).context("the proxy does not run"))?;
        fs::remove_file(&copy)?;
        processes::signal(native.pid, Signal::SIGKILL);
        Ok(())
    }

    fn command(&self) -> String {
        let directory = self.directory.display();
        let files = format!("--vgdb-prefix='{directory}/vgdb' --callgrind-out-file='{directory}/%p'");
        format!("valgrind --quiet --tool=callgrind --fair-sched=yes {files}")
    }

    /// Counts what process `pid` executes while `work` runs, less what its timers would have cost anyway.
    pub fn count(&self, pid: i32, work: impl FnOnce() -> Result<()>) -> Result<Profile> {
        let (idle, idle_time) = self.dump_after(pid, || {
            std::thread::sleep(IDLE_SAMPLE);
            Ok(())
        })?;
        let (busy, busy_time) = self.dump_after(pid, work)?;
        let timers = u128::from(idle.instructions) * busy_time.as_millis() / idle_time.as_millis();
        Ok(Profile { instructions: busy.instructions.saturating_sub(u64::try_from(timers)?), file: busy.file })
    }

    /// Ends process `pid`, and returns all that it has executed. For a process that has given up root, which `vgdb` cannot wake.
    pub fn count_until_end(&self, pid: i32) -> Result<Profile> {
        let file = self.directory.join(pid.to_string());
        // Callgrind has created the file as root, and could not write it any more.
        fs::remove_file(&file)?;
        processes::signal(pid, Signal::SIGTERM);
        try_wait_for(TIMEOUT, || Profile::read(file.clone()))
    }

    fn dump_after(&self, pid: i32, work: impl FnOnce() -> Result<()>) -> Result<(Profile, Duration)> {
        self.tell(pid, "zero")?;
        let start = Instant::now();
        work()?;
        let elapsed = start.elapsed();
        self.tell(pid, "dump")?;
        let dumps = (1..).map(|number| self.directory.join(format!("{pid}.{number}")));
        let file = dumps.take_while(|file| file.exists()).last().context("callgrind has written no dump")?;
        Ok((Profile::read(file)?, elapsed))
    }

    fn tell(&self, pid: i32, command: &str) -> Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(format!("--vgdb-prefix={}/vgdb", self.directory.display())).arg(format!("--pid={pid}")).arg(command);
        let output = cli::output(&mut vgdb);
        ensure!(output.status == Some(0), "vgdb {command}: {}", output.stderr);
        Ok(())
    }
}
