//! Counts the instructions of running agents with Valgrind's callgrind.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::{Agent, cli};

/// How long an idle process is watched, to learn what its timers cost.
const IDLE_SAMPLE: Duration = Duration::from_secs(3);

/// A directory for the dumps of agents that run under callgrind.
#[derive(Debug)]
pub struct Callgrind {
    directory: PathBuf,
}

/// The instructions of one process during some work.
#[derive(Debug)]
pub struct Profile {
    /// Without those that the process would have executed anyway, for its timers.
    pub instructions: u64,
    /// The dump, for `callgrind_annotate`.
    pub file: PathBuf,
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

    /// Runs the agent's next start under callgrind, with its supervisor and its proxy. Their profiles have no names.
    pub fn wrap_with_children(&self, agent: &mut Agent) -> Result<()> {
        // Valgrind reads the symbols of a debug build for longer than an agent waits for its supervisor.
        let stripped = self.directory.join("orch");
        let output = cli::output(Command::new("strip").arg("-o").arg(&stripped).arg(&agent.binary));
        ensure!(output.status == Some(0), "strip: {}", output.stderr);
        agent.binary = stripped;
        agent.wrap(&format!("{} --trace-children=yes --trace-children-skip='/bin/*,/sbin/*,/usr/*'", self.command()));
        Ok(())
    }

    fn command(&self) -> String {
        let directory = self.directory.display();
        let files = format!("--vgdb-prefix='{directory}/vgdb' --callgrind-out-file='{directory}/%p'");
        format!("valgrind --quiet --tool=callgrind --fair-sched=yes {files}")
    }

    /// Counts what process `pid` executes while `work` runs.
    pub fn count(&self, pid: i32, work: impl FnOnce() -> Result<()>) -> Result<Profile> {
        let (idle, idle_time) = self.dump_after(pid, || {
            std::thread::sleep(IDLE_SAMPLE);
            Ok(())
        })?;
        let (busy, busy_time) = self.dump_after(pid, work)?;
        let timers = u128::from(idle.instructions) * busy_time.as_millis() / idle_time.as_millis();
        Ok(Profile { instructions: busy.instructions.saturating_sub(u64::try_from(timers)?), file: busy.file })
    }

    fn dump_after(&self, pid: i32, work: impl FnOnce() -> Result<()>) -> Result<(Profile, Duration)> {
        self.tell(pid, "zero")?;
        let start = Instant::now();
        work()?;
        let elapsed = start.elapsed();
        self.tell(pid, "dump")?;
        let dumps = (1..).map(|number| self.directory.join(format!("{pid}.{number}")));
        let file = dumps.take_while(|file| file.exists()).last().context("callgrind has written no dump")?;
        let dump = fs::read_to_string(&file)?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        let instructions = total.with_context(|| format!("{} has no total", file.display()))?.parse()?;
        Ok((Profile { instructions, file }, elapsed))
    }

    fn tell(&self, pid: i32, command: &str) -> Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(format!("--vgdb-prefix={}/vgdb", self.directory.display())).arg(format!("--pid={pid}")).arg(command);
        let output = cli::output(&mut vgdb);
        ensure!(output.status == Some(0), "vgdb {command}: {}", output.stderr);
        Ok(())
    }
}
