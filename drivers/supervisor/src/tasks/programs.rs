//! Programs of the host that a driver runs its tasks with, such as `java`, and their versions.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use orch_driver::{Fingerprint, Health};
use orch_host::files::{self, Durability, Mode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

/// How long one fingerprint waits for the program. A slower program keeps running until the next fingerprint.
const WAIT: Duration = Duration::from_millis(900);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which a program that has not printed its version is killed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a program that has failed is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Output beyond this is not read.
const MAX_OUTPUT_BYTES: u64 = 4096;

/// Finds programs in the agent's `PATH`, and remembers the version of one of them in a file.
///
/// With that file, a restarted agent reports the driver at once and starts no process.
#[derive(Debug, Default)]
pub struct HostPrograms {
    search_path: String,
    cache: PathBuf,
    /// `None` before the first call of [`Self::version`].
    probe: Mutex<Option<VersionProbe>>,
}

#[derive(Debug, Default)]
struct VersionProbe {
    known: Option<KnownVersion>,
    running: Option<RunningProbe>,
    failure: Option<(Instant, String)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct KnownVersion {
    file: FileStamp,
    output: String,
}

/// Changes when the program is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FileStamp {
    path: PathBuf,
    changed: (i64, i64),
}

#[derive(Debug)]
struct RunningProbe {
    file: FileStamp,
    child: Child,
    /// A file, because a pipe would stay open in a process that the program leaves behind.
    output: File,
    began: Instant,
}

impl HostPrograms {
    /// `search_path` has the syntax of `PATH`. The file `cache` may be deleted at any time.
    pub fn new(search_path: String, cache: PathBuf) -> Self {
        Self { search_path, cache, probe: Mutex::default() }
    }

    /// The first executable file of this name, with links resolved. Blocks on the disk.
    pub fn find(&self, name: &str) -> Option<PathBuf> {
        let is_program =
            |path: &PathBuf| path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o111 != 0);
        self.directories().map(|directory| directory.join(name)).find(is_program)?.canonicalize().ok()
    }

    /// The rest of the name of each program that begins with `prefix`. Blocks on the disk.
    pub fn suffixes(&self, prefix: &str) -> BTreeSet<String> {
        let entries = self.directories().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let programs = names.filter(|name| name.starts_with(prefix) && self.find(name).is_some());
        programs.filter_map(|name| name.strip_prefix(prefix).map(str::to_owned)).collect()
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        std::env::split_paths(&self.search_path).filter(|directory| directory.is_absolute())
    }

    /// What `program` prints for `flag`. While a replaced program is asked, the earlier answer holds. Blocks for up to
    /// a second.
    ///
    /// # Errors
    /// The fingerprint of a driver whose program has not answered yet, or has failed.
    pub fn version(&self, program: &Path, flag: &str) -> Result<String, Fingerprint> {
        let mut probe = self.probe.lock();
        // The first fingerprint is part of the agent's start, which must not wait for another process.
        let is_first = probe.is_none();
        let probe = probe.get_or_insert_with(|| VersionProbe { known: self.load(), ..VersionProbe::default() });
        probe.failure.take_if(|(since, _)| since.elapsed() > RETRY_DELAY);
        if !is_first
            && probe.failure.is_none()
            && let Err(error) = self.refresh(probe, program, flag)
        {
            let message = format!("`{} {flag}` failed: {error}", program.display());
            *probe = VersionProbe { failure: Some((Instant::now(), message)), ..VersionProbe::default() };
        }
        match (&probe.known, &probe.failure) {
            (Some(known), _) => Ok(known.output.clone()),
            (None, Some((_, message))) => {
                Err(Fingerprint { health: Health::Unhealthy, description: message.clone(), ..Fingerprint::default() })
            }
            (None, None) => Err(Fingerprint::undetected(format!("waiting for the version of {}", program.display()))),
        }
    }

    /// Runs the program, unless the cached version belongs to its present file.
    fn refresh(&self, probe: &mut VersionProbe, program: &Path, flag: &str) -> io::Result<()> {
        let facts = program.metadata()?;
        let file = FileStamp { path: program.to_owned(), changed: (facts.ctime(), facts.ctime_nsec()) };
        if probe.known.as_ref().is_some_and(|known| known.file == file) {
            return Ok(());
        }
        let mut running = match probe.running.take() {
            Some(running) => running,
            None => RunningProbe::start(file, flag, &self.search_path)?,
        };
        match running.finish()? {
            Some(output) => self.store(probe.known.insert(KnownVersion { file: running.file.clone(), output })),
            None => probe.running = Some(running),
        }
        Ok(())
    }

    fn load(&self) -> Option<KnownVersion> {
        serde_json::from_slice(&fs::read(&self.cache).ok()?).ok()
    }

    fn store(&self, known: &KnownVersion) {
        let text = serde_json::to_vec(known).map_err(io::Error::other);
        if let Err(error) =
            text.and_then(|json| files::replace(&self.cache, &json, Mode::Ordinary, Durability::Unsynced))
        {
            warn!(path = %self.cache.display(), %error, "cannot store the version of a driver's program");
        }
    }
}

impl RunningProbe {
    fn start(file: FileStamp, flag: &str, search_path: &str) -> io::Result<Self> {
        let output = tempfile::tempfile()?;
        let mut command = Command::new(&file.path);
        command.arg(flag).env_clear().env("PATH", search_path);
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
        Ok(Self { file, child, output, began: Instant::now() })
    }

    /// The output; `None` if the program still runs after [`WAIT`].
    fn finish(&mut self) -> io::Result<Option<String>> {
        let asked = Instant::now();
        let status = loop {
            match self.child.try_wait()? {
                Some(status) => break status,
                None if self.began.elapsed() > TIMEOUT => return Err(io::ErrorKind::TimedOut.into()),
                None if asked.elapsed() > WAIT => return Ok(None),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        };
        let mut bytes = Vec::new();
        self.output.rewind()?;
        (&self.output).take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if !status.success() {
            return Err(io::Error::other(format!("{status}: {}", text.lines().next().unwrap_or_default())));
        }
        Ok(Some(text))
    }
}

impl Drop for RunningProbe {
    fn drop(&mut self) {
        if self.child.kill().is_ok() {
            drop(self.child.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{DEADLINE, install_script};

    fn programs(dir: &Path) -> HostPrograms {
        HostPrograms::new(format!("relative:/nowhere:{}", dir.display()), dir.join("cache"))
    }

    /// Asks until the answer is another one than `earlier`.
    fn next_answer(programs: &HostPrograms, earlier: &Result<String, Fingerprint>) -> Result<String, Fingerprint> {
        let program = programs.find("tool").unwrap();
        let began = Instant::now();
        let mut answers = std::iter::repeat_with(|| programs.version(&program, "-v"));
        answers.find(|answer| answer != earlier || began.elapsed() > DEADLINE).unwrap()
    }

    #[test]
    fn only_executable_files_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let tool = install_script(dir.path(), "tool-a", "");
        std::os::unix::fs::symlink(&tool, dir.path().join("tool-b")).unwrap();
        fs::write(dir.path().join("tool-c"), "").unwrap();
        fs::create_dir(dir.path().join("tool-d")).unwrap();
        let programs = programs(dir.path());
        assert_eq!(programs.find("tool-b"), Some(tool));
        assert_eq!(Vec::from_iter(programs.suffixes("tool-")), ["a", "b"]);
    }

    #[test]
    fn a_program_is_not_run_at_the_start_and_only_once_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let runs = dir.path().join("runs");
        let tool = install_script(dir.path(), "tool", &format!("echo >>{}; echo one $1 >&2", runs.display()));
        let first = programs(dir.path());
        let pending = first.version(&tool, "-v");
        assert_eq!((pending.as_ref().unwrap_err().health, runs.exists()), (Health::Undetected, false));
        let known = next_answer(&first, &pending);
        assert_eq!(known.as_deref(), Ok("one -v\n"));

        let restarted = programs(dir.path());
        assert_eq!([restarted.version(&tool, "-v"), restarted.version(&tool, "-v")], [known.clone(), known.clone()]);
        assert_eq!(fs::read_to_string(runs).unwrap(), "\n");

        install_script(dir.path(), "tool", "echo two");
        assert_eq!(next_answer(&restarted, &known).as_deref(), Ok("two\n"));
    }

    #[test]
    fn a_program_that_fails_makes_the_driver_unhealthy() {
        let dir = tempfile::tempdir().unwrap();
        let tool = install_script(dir.path(), "tool", "echo no memory; exit 3");
        let programs = programs(dir.path());
        let failed = next_answer(&programs, &programs.version(&tool, "-v")).unwrap_err();
        assert_eq!(failed.health, Health::Unhealthy);
        assert!(failed.description.ends_with("tool -v` failed: exit status: 3: no memory"), "{failed:?}");
    }
}
