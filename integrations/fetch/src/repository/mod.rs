//! Looks at git repositories for a server, and lets a confined program read a commit.
//!
//! Unlike the download of an artifact, this follows no submodules and no redirects, and accepts no unknown SSH host: the
//! result decides what the cluster runs. This file is the server's half; `child` and `git` run in the children.

mod child;
mod git;
mod protocol;

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, Uid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tracing::warn;

pub use self::child::{git_main, reader_main};
use self::protocol::{GitOperation, GitRequest, Order, Report};
pub use self::protocol::{Login, Proxy, Remote};
use crate::process::{self, CHILD_PATH, NOBODY};
use crate::protocol::{Confinement, OUT};

/// First argument of the child that runs git. A program that gets it must call [`git_main`].
pub const GIT_CHILD: &str = "__git";
/// First argument of the child that reads a checkout. A program that gets it must call [`reader_main`].
pub const READER_CHILD: &str = "__render";

const LOOKUP: Limits = Limits { action: "asking the repository", time: Duration::from_secs(20), output_mib: 1 };
const CHECKOUT: Limits = Limits { action: "fetching the commit", time: Duration::from_secs(120), output_mib: 1 };
const READING: Limits = Limits { action: "rendering the commit", time: Duration::from_secs(30), output_mib: 32 };

/// Followed by the ID of the server's process.
const SCRATCH_PREFIX: &str = "orch-checkout-";

struct Limits {
    action: &'static str,
    time: Duration,
    output_mib: usize,
}

/// Whether the children would find git.
pub fn has_git() -> bool {
    CHILD_PATH.split(':').any(|directory| Path::new(directory).join("git").is_file())
}

/// The ID of the commit that `reference` names now. `exe` is the program of the children.
pub async fn look_up(exe: &Path, remote: &Remote, reference: &str) -> Result<String, String> {
    if git::is_commit_id(reference) {
        return Ok(reference.to_ascii_lowercase());
    }
    let request =
        GitRequest { remote: remote.clone(), reference: reference.to_owned(), operation: GitOperation::LookUp };
    Scratch::new()?.run(exe, GIT_CHILD, &request, &LOOKUP).await
}

/// The files of one commit. Dropping it removes them.
#[derive(Debug)]
pub struct Checkout {
    pub commit: String,
    pub author: String,
    pub subject: String,
    exe: PathBuf,
    scratch: Scratch,
}

impl Checkout {
    pub async fn new(exe: &Path, remote: &Remote, reference: &str) -> Result<Self, String> {
        let scratch = Scratch::new()?;
        let request =
            GitRequest { remote: remote.clone(), reference: reference.to_owned(), operation: GitOperation::CheckOut };
        let described: String = scratch.run(exe, GIT_CHILD, &request, &CHECKOUT).await?;
        let mut lines = described.lines();
        let [commit, author, subject] = std::array::from_fn(|_| lines.next().unwrap_or_default().trim().to_owned());
        Ok(Self { commit, author, subject, exe: exe.to_owned(), scratch })
    }

    /// Passes `request` to a child that can read only these files, and has neither an environment nor a network.
    pub async fn read<T: DeserializeOwned + Send + 'static>(
        &self,
        request: &(impl Serialize + Sync),
    ) -> Result<T, String> {
        self.scratch.run(&self.exe, READER_CHILD, request, &READING).await
    }
}

/// In the system's directory for temporary files, because the user of the children cannot enter a server's own.
#[derive(Debug)]
struct Scratch {
    directory: Option<TempDir>,
    path: PathBuf,
    user: Option<(u32, u32)>,
}

/// Kills what a child has left, also when its caller is cancelled.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // It fails only if the group has ended.
        self.0.and_then(|group| killpg(group, Signal::SIGKILL).ok());
    }
}

impl Scratch {
    fn new() -> Result<Self, String> {
        static CLEANED: Once = Once::new();
        CLEANED.call_once(remove_stale);
        let mut builder = tempfile::Builder::new();
        let prefix = format!("{SCRATCH_PREFIX}{}-", std::process::id());
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let created = builder.prefix(&prefix).permissions(private).tempdir();
        let directory = created.map_err(|error| format!("the server cannot create a temporary directory: {error}"))?;
        let path = directory.path().canonicalize().map_err(|error| error.to_string())?;
        // That fails in a user namespace that does not map `nobody`. The child then runs as the server's user.
        let is_given =
            Uid::effective().is_root() && is_reachable(&path) && chown(&path, Some(NOBODY.0), Some(NOBODY.1)).is_ok();
        Ok(Self { directory: Some(directory), path, user: is_given.then_some(NOBODY) })
    }

    async fn run<T: DeserializeOwned + Send + 'static>(
        &self,
        exe: &Path,
        mode: &str,
        request: &(impl Serialize + Sync),
        limits: &Limits,
    ) -> Result<T, String> {
        let Limits { action, time, output_mib } = *limits;
        let mut command = process::command(exe, mode, &self.path);
        // The allocator would reserve 1 GiB at its start, which counts against the limit on memory.
        command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
        let mut directory = self.path.join(OUT);
        if mode == GIT_CHILD {
            command.env("PATH", CHILD_PATH).envs(process::scratch_variables(&self.path));
            directory.pop();
        }
        let order = Order {
            directory,
            confinement: Confinement { isolate: true, extra: Vec::new(), user: self.user },
            request,
        };
        let mut line = serde_json::to_vec(&order).map_err(|error| error.to_string())?;
        line.push(b'\n');

        let mut child = command.spawn().map_err(|error| format!("the server cannot start a process: {error}"))?;
        let _group = ProcessGroup(child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw));
        let exchanged = tokio::time::timeout(time, process::exchange(&mut child, &line, (output_mib << 20) + 1)).await;
        let exchanged = exchanged.map_err(|_| format!("{action} has taken more than {} s", time.as_secs()))?;
        let (stdout, stderr, status) = exchanged.map_err(|error| format!("{action} has failed: {error}"))?;
        if stdout.len() > output_mib << 20 {
            return Err(format!("{action} gives more than {output_mib} MiB"));
        }
        let decoded = tokio::task::spawn_blocking(move || serde_json::from_slice::<Report<T>>(&stdout)).await;
        let Ok(Ok(Report { gaps, result })) = decoded else {
            if String::from_utf8_lossy(&stderr).contains("memory allocation of") {
                return Err(format!("{action} needs more than {} GiB of memory", child::MEMORY_BYTES >> 30));
            }
            return Err(format!("{action} has failed: its process has ended with {status}"));
        };
        static WARNED: Once = Once::new();
        if !gaps.is_empty() {
            WARNED.call_once(|| warn!(?gaps, "the processes that fetch and render sources are not fully confined"));
        }
        result
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let directory = self.directory.take();
        // Removing a large checkout would block the runtime.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(directory));
        }
    }
}

/// Whether other users may pass through the parents of `path`. `TMPDIR` may be a directory of root alone.
fn is_reachable(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    path.ancestors().skip(1).all(|parent| parent.metadata().is_ok_and(|metadata| metadata.mode() & 1 != 0))
}

/// Removes the directories of servers that were killed. A name can be of another PID namespace, so it must also be old.
fn remove_stale() {
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid =
            name.to_str().and_then(|name| name.strip_prefix(SCRATCH_PREFIX)?.split('-').next()?.parse::<u32>().ok());
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists())
            && age().is_some_and(|age| age > 2 * CHECKOUT.time)
        {
            // That of another user stays.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}
