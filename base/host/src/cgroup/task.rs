use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Hierarchies, files, protection};
use crate::process::Stat;

/// The purpose of one directory of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Role {
    /// Version 2 with controllers: does everything.
    Unified,
    /// Version 2 without controllers: kills, and tells whether the group is empty.
    KillOnly,
    Cpu,
    CpuAccounting,
    Memory,
    Cpuset,
    Pids,
    Freezer,
}

impl Role {
    /// The roles in version 1, with their controllers.
    pub(super) const V1: [(Self, &'static str); 6] = [
        (Self::Cpu, "cpu"),
        (Self::CpuAccounting, "cpuacct"),
        (Self::Memory, "memory"),
        (Self::Cpuset, "cpuset"),
        (Self::Pids, "pids"),
        (Self::Freezer, "freezer"),
    ];

    /// The controller in whose hierarchy the directory is.
    pub(super) fn v1_controller(self) -> Option<&'static str> {
        Self::V1.iter().find(|(role, _)| *role == self).map(|(_, controller)| *controller)
    }
}

/// The control group of one task: its directories, of which there may be none.
///
/// A plain value that can be stored. It holds no descriptor, and dropping it removes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCgroup {
    directories: Vec<(Role, PathBuf)>,
    /// Directories that exist independently of the agent: joined, but never killed or removed.
    foreign: Vec<PathBuf>,
}

impl TaskCgroup {
    /// A group without directories, for hosts without control groups.
    pub fn empty() -> Self {
        Self::default()
    }

    /// A group of directories that exist independently of the agent. Tasks join them, but [`Self::kill`] and
    /// [`Self::remove`] leave them alone.
    pub fn foreign(directories: Vec<PathBuf>) -> Self {
        Self { directories: Vec::new(), foreign: directories }
    }

    /// The group of a container, for killing or pausing it, by one of its processes.
    ///
    /// Only directories with `id` in their name count: a pid of another namespace must not lead to a group of the host.
    pub fn of_container(pid: i64, id: &str) -> io::Result<Self> {
        let hierarchies = Hierarchies::detect()?;
        let mut group = Self::default();
        for line in std::fs::read_to_string(format!("/proc/{pid}/cgroup"))?.lines() {
            let (role, root, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
                [_, "", path] => (Role::KillOnly, hierarchies.v2.as_deref(), path),
                [_, "freezer", path] => (Role::Freezer, hierarchies.v1_root("freezer"), path),
                _ => continue,
            };
            let is_own = |path: &&Path| path.file_name().is_some_and(|name| name.to_string_lossy().contains(id));
            let own = Path::new(path.trim_start_matches('/')).ancestors().filter(is_own).last();
            if let Some((root, own)) = root.zip(own) {
                group.add_if_present(role, root.join(own));
            }
        }
        Ok(group)
    }

    pub(super) fn add(&mut self, role: Role, mut directory: PathBuf) {
        // `join` has doubled its capacity, and the path is kept for as long as its task.
        directory.shrink_to_fit();
        self.directories.push((role, directory));
    }

    pub(super) fn add_if_present(&mut self, role: Role, directory: PathBuf) {
        if directory.is_dir() {
            self.add(role, directory);
        }
    }

    pub(super) fn directory(&self, role: Role) -> Option<&Path> {
        self.directories.iter().find(|(known, _)| *known == role).map(|(_, directory)| directory.as_path())
    }

    /// Whether the group has no directory of its own, so that it limits and kills nothing.
    pub fn is_none(&self) -> bool {
        self.directories.is_empty()
    }

    /// The group's own directories without duplicates, the version 2 directory first. A cpuset is listed only if it
    /// exists.
    pub fn directories(&self) -> Vec<&Path> {
        let mut unique: Vec<&Path> = Vec::new();
        for (role, directory) in &self.directories {
            if !unique.contains(&directory.as_path()) && (*role != Role::Cpuset || directory.exists()) {
                unique.push(directory);
            }
        }
        unique
    }

    /// Opens the version 2 directory for `CLONE_INTO_CGROUP`.
    pub fn open_v2(&self) -> io::Result<Option<OwnedFd>> {
        self.v2().map(|directory| File::open(directory).map(OwnedFd::from)).transpose()
    }

    /// Opens the files to which a process writes `0` to join the group. `v2` includes the version 2 directory.
    ///
    /// Version 1 has `tasks` for single threads. Writing there avoids the lock that `cgroup.procs` takes to move whole
    /// processes, and right after a fork the process has one thread.
    pub fn open_join_files(&self, v2: bool) -> io::Result<Vec<OwnedFd>> {
        let own_v2 = self.v2();
        let own = self.directories().into_iter().filter(|directory| v2 || Some(*directory) != own_v2);
        own.chain(self.foreign.iter().map(PathBuf::as_path))
            .map(|directory| {
                let open = |name: &str| OpenOptions::new().write(true).open(directory.join(name));
                open("tasks").or_else(|_| open("cgroup.procs")).map(OwnedFd::from)
            })
            .collect()
    }

    /// The processes in the group and in nested groups; empty if the group was removed.
    pub fn processes(&self) -> io::Result<Vec<i32>> {
        let mut found = Vec::new();
        if let Some(directory) = self.kill_directory() {
            collect_processes(directory, &mut found)?;
        }
        Ok(found)
    }

    /// Sends SIGKILL to all processes in the group and returns immediately; see [`Self::is_vacant`].
    ///
    /// Version 2 does this atomically. In version 1 the group is frozen first, so that no process can fork meanwhile.
    pub fn kill(&self) -> io::Result<()> {
        if let Some(directory) = self.v2() {
            match OpenOptions::new().write(true).open(directory.join("cgroup.kill")) {
                Ok(mut file) => return io::Write::write_all(&mut file, b"1"),
                Err(error) if files::is_gone(&error) && !directory.exists() => return Ok(()),
                Err(error) if files::is_gone(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let freezer = self.directory(Role::Freezer).map(|directory| directory.join("freezer.state"));
        if let Some(state) = &freezer {
            // An unfrozen group can fork, but the caller repeats the kill until the group is empty.
            let _not_frozen = files::write("freezing", state, "FROZEN");
        }
        let result = self.processes().map(|processes| {
            for pid in processes {
                // SAFETY: kill takes two integers. Its error means that the process has ended, which is fine.
                unsafe { libc::kill(pid, libc::SIGKILL) };
            }
        });
        if let Some(state) = &freezer
            && let Some(warning) = files::write("thawing", state, "THAWED")
            && state.exists()
        {
            return Err(io::Error::from_raw_os_error(warning.errno));
        }
        result
    }

    /// Whether the group has no running process, or was removed.
    pub fn is_vacant(&self) -> bool {
        if let Some(directory) = self.v2()
            && let Some(populated) = files::keyed(&directory.join("cgroup.events"), "populated")
        {
            return populated == 0;
        }
        let alive = |pid: &i32| Stat::read(*pid).is_ok_and(|stat| !stat.is_dead());
        self.processes().is_ok_and(|processes| !processes.iter().any(alive))
    }

    /// The number of processes that the kernel killed for lack of memory.
    pub fn oom_kills(&self) -> u64 {
        let v2 = self
            .directory(Role::Unified)
            .and_then(|directory| files::keyed(&directory.join("memory.events"), "oom_kill"));
        let v1 = || {
            self.directory(Role::Memory)
                .and_then(|directory| files::keyed(&directory.join("memory.oom_control"), "oom_kill"))
        };
        v2.or_else(v1).unwrap_or(0)
    }

    /// Whether its kills were for the memory of the node, not for its own limit.
    pub fn has_stayed_below_memory_limit(&self) -> bool {
        if let Some(directory) = self.directory(Role::Unified) {
            return files::keyed(&directory.join("memory.events"), "oom") == Some(0);
        }
        let Some(directory) = self.directory(Role::Memory) else { return false };
        // In version 1, the counter also grows when the page cache reaches the limit.
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        files::number(&directory.join("memory.failcnt")) == Some(0) || crate::oom::was_killed_for_others(&name)
    }

    /// Removes the group's directories with all nested groups. May be repeated.
    ///
    /// # Errors
    /// `ResourceBusy` while the group has processes, and for a moment after the last one has ended.
    pub fn remove(&self) -> io::Result<()> {
        let mut result = Ok(());
        let was_protected = self.directory(Role::Unified).filter(|group| protection::is_protected(group));
        for directory in self.directories() {
            result = result.and(remove_tree(directory));
        }
        was_protected.into_iter().for_each(protection::add_up);
        result
    }

    /// Whether any directory of the group exists.
    pub fn exists(&self) -> bool {
        self.directories.iter().any(|(_, directory)| directory.exists())
    }

    pub(super) fn v2(&self) -> Option<&Path> {
        self.directory(Role::Unified).or_else(|| self.directory(Role::KillOnly))
    }

    fn kill_directory(&self) -> Option<&Path> {
        self.v2()
            .or_else(|| self.directory(Role::Freezer))
            .or_else(|| self.directories.first().map(|(_, directory)| directory.as_path()))
    }
}

fn collect_processes(directory: &Path, found: &mut Vec<i32>) -> io::Result<()> {
    found.extend(files::processes(directory)?);
    for nested in subdirectories(directory) {
        collect_processes(&nested, found)?;
    }
    Ok(())
}

fn remove_tree(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir(directory) {
        Ok(()) => return Ok(()),
        Err(error) if files::is_gone(&error) => return Ok(()),
        Err(_) => {}
    }
    for nested in subdirectories(directory) {
        remove_tree(&nested)?;
    }
    match std::fs::remove_dir(directory) {
        Err(error) if !files::is_gone(&error) => Err(error),
        _ => Ok(()),
    }
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let directories = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| entry.path()).collect()
}
