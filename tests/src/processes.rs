//! Processes, cgroups and mounts of a test, read from `/proc`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::time::ClockId;
use nix::unistd::Pid;

use crate::wait::try_wait_for;

/// A running process; zombies are ignored.
#[derive(Debug, Clone, Eq)]
pub struct Process {
    pub pid: i32,
    /// The command line, with spaces between the arguments.
    pub command: String,
}

/// A task counts as running before its shell has executed its program, which changes the command line.
impl PartialEq for Process {
    fn eq(&self, other: &Self) -> bool {
        self.pid == other.pid
    }
}

/// The processes that `matches` selects by their arguments and environment, both with a zero byte after each entry.
fn find(matches: impl Fn(&[u8], &[u8]) -> bool) -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| u32::try_from(*pid) != Ok(std::process::id()))
        .filter_map(|pid| {
            let (args, env) = arguments_and_environment(pid)?;
            let command = String::from_utf8_lossy(&args).replace('\0', " ").trim_end().to_owned();
            (!args.is_empty() && matches(&args, &env)).then_some(Process { pid, command })
        })
        .collect()
}

/// Both are empty while a process replaces its program, as scripts that start an interpreter do several times.
fn arguments_and_environment(pid: i32) -> Option<(Vec<u8>, Vec<u8>)> {
    loop {
        let before = Image::of(pid)?;
        let args = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        // The environment is not readable if the process belongs to another user or is exiting.
        let env = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        if before.is_loaded() && Image::of(pid)? == before {
            return Some((args, env));
        }
        std::thread::yield_now();
    }
}

/// Where a process has its code and its stack. The kernel chooses new addresses for each program.
#[derive(PartialEq, Eq)]
struct Image {
    code: u64,
    stack: u64,
}

impl Image {
    /// `None` for threads of the kernel, and for processes that have exited.
    fn of(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let after_name: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        // Numbered as in proc_pid_stat(5).
        let field = |number: usize| after_name.get(number - 3)?.parse::<u64>().ok();
        let size = field(23)?;
        let code = field(26)?;
        let stack = field(28)?;
        (size > 0).then_some(Self { code, stack })
    }

    /// The kernel records the address of the code after arguments and environment.
    fn is_loaded(&self) -> bool {
        self.code != 0
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Processes with `directory` in their command line or environment: agents, supervisors and tasks of a test.
pub fn of_directory(directory: &Path) -> Vec<Process> {
    let text = directory.to_string_lossy();
    find(|args, env| contains(args, &text) || contains(env, &text))
}

/// Task processes of an allocation.
pub fn of_alloc(id: &str) -> Vec<Process> {
    let variable = format!("NOMAD_ALLOC_ID={id}\0");
    // The process that runs a WebAssembly program has no environment of the task.
    find(|args, env| contains(env, &variable) || contains(args, "\0__wasm\0run\0") && contains(args, id))
}

/// The parent of `pid`; `None` if `pid` has exited.
pub fn parent(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok())
}

/// Task processes of allocations with this name, such as `web.main[0]`, in the cluster in `directory`.
pub fn of_name(name: &str, directory: &Path) -> Vec<Process> {
    let variable = format!("NOMAD_ALLOC_NAME={name}\0");
    let text = directory.to_string_lossy();
    find(|_, env| contains(env, &variable) && contains(env, &text))
}

/// The supervisor of the agent whose data is in `directory`.
pub fn supervisor_of(directory: &Path) -> Option<Process> {
    let text = directory.to_string_lossy();
    let mut found = find(|args, _| args.split(|b| *b == 0).nth(1) == Some(b"supervisor") && contains(args, &text));
    found.sort_by_key(|process| process.pid);
    found.into_iter().next()
}

/// The ingress proxy of the agent whose data is in `directory`.
pub fn proxy_of(directory: &Path) -> Option<Process> {
    of_directory(directory).into_iter().find(|process| process.command.contains("__ingress"))
}

/// Sends `signal` to `pid`, unless the process has exited.
pub fn signal(pid: i32, signal: Signal) {
    match kill(Pid::from_raw(pid), signal) {
        Ok(()) | Err(nix::errno::Errno::ESRCH) => {}
        Err(error) => panic!("sending {signal} to process {pid}: {error}"),
    }
}

/// Whether `pid` is running, and not a zombie.
pub fn is_alive(pid: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = status.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next());
    state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// CPU time of process `pid`, including its exited threads.
pub fn cpu_time(pid: i32) -> Option<Duration> {
    Some(ClockId::pid_cpu_clock_id(Pid::from_raw(pid)).ok()?.now().ok()?.into())
}

/// Resident memory of `pid` in KiB.
pub fn resident_kib(pid: i32) -> Option<u64> {
    status_kib(pid, "VmRSS:")
}

/// The most that [`resident_kib`] has been.
pub fn peak_resident_kib(pid: i32) -> Option<u64> {
    status_kib(pid, "VmHWM:")
}

/// The part of resident memory that is not pages of files.
pub fn anonymous_kib(pid: i32) -> Option<u64> {
    status_kib(pid, "RssAnon:")
}

fn status_kib(pid: i32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find(|line| line.starts_with(field))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// Memory in KiB that `pid` does not share with other processes.
pub fn private_kib(pid: i32) -> Option<u64> {
    rollup_kib(pid, "Private_")
}

/// Resident memory in KiB, with each shared page divided among its processes. So the sum over processes is right.
pub fn proportional_kib(pid: i32) -> Option<u64> {
    rollup_kib(pid, "Pss:")
}

fn rollup_kib(pid: i32, prefix: &str) -> Option<u64> {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let fields = rollup.lines().filter(|line| line.starts_with(prefix));
    Some(fields.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum())
}

/// The top-level cgroup `parent` and all below it, children first, in every hierarchy.
pub fn cgroups(parent: &str) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mut all = Vec::new();
    for mount in mounts.lines() {
        let mut fields = mount.split(' ').skip(1);
        let (Some(root), Some(kind)) = (fields.next(), fields.next()) else { continue };
        if matches!(kind, "cgroup" | "cgroup2") {
            collect_directories(&Path::new(root).join(parent), &mut all);
        }
    }
    all
}

fn collect_directories(directory: &Path, all: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        collect_directories(&entry.path(), all);
    }
    all.push(directory.to_owned());
}

/// Gives this thread, and what it starts, a mount namespace of its own: no other test gets a copy of its mounts. Needs root.
pub fn isolate_mounts() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    crate::lan::shell("mount --make-rslave /").map(drop)
}

/// The mount points that this thread sees in `directory`, children first.
pub fn mounts(directory: &Path) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(PathBuf::from);
    let mut points: Vec<PathBuf> = points.filter(|point| point.starts_with(directory)).collect();
    points.sort();
    points.reverse();
    points
}

/// Kills all processes of a test, unmounts everything in `directory`, and removes the cgroup `cgroup_parent`.
///
/// # Errors
///
/// Lists processes and cgroups that could not be removed.
pub fn wipe(directory: &Path, cgroup_parent: &str) -> Result<()> {
    let removed = try_wait_for(Duration::from_secs(10), || {
        let mut left: Vec<i32> = of_directory(directory).iter().map(|process| process.pid).collect();
        let groups = cgroups(cgroup_parent);
        for group in &groups {
            let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
            left.extend(members.lines().filter_map(|line| line.parse::<i32>().ok()));
        }
        for pid in &left {
            signal(*pid, Signal::SIGKILL);
        }
        let stuck: Vec<PathBuf> = groups.into_iter().filter(|group| fs::remove_dir(group).is_err()).collect();
        ensure!(left.is_empty() && stuck.is_empty(), "processes {left:?}, cgroups {stuck:?}");
        Ok(())
    });
    unmount(directory)?;
    removed
}

/// Unmounts everything in `directory`.
pub fn unmount(directory: &Path) -> Result<()> {
    for point in mounts(directory) {
        nix::mount::umount2(&point, nix::mount::MntFlags::MNT_DETACH)
            .with_context(|| format!("unmounting {}", point.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use Command;

    use super::*;

    #[test]
    fn a_task_is_found_while_it_replaces_its_program() {
        let id = format!("replacing-{}", std::process::id());
        let script = r#"exec sh -c "$0" "$0""#;
        let mut task = Command::new("sh").args(["-c", script, script]).env("NOMAD_ALLOC_ID", &id).spawn().unwrap();
        let found = (0..100).filter(|_| of_alloc(&id).len() == 1).count();
        task.kill().unwrap();
        task.wait().unwrap();
        assert_eq!(found, 100);
    }
}

/// Another program, with no environment but `PATH`. It is killed when it is dropped.
#[derive(Debug)]
pub struct Running(Child);

impl Running {
    pub fn start(command: &mut Command) -> Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        Ok(Self(command.env_clear().env("PATH", path).stdin(Stdio::null()).spawn()?))
    }

    pub fn pid(&self) -> i32 {
        self.0.id().cast_signed()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Fails if it has exited already.
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}
