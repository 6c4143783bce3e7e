use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::files;
use super::limits::{Limits, Quota, cpu_weight};
use super::task::{Role, TaskCgroup};
use super::{Hierarchies, Version, protection};
use crate::Warning;

/// The location of an agent's control groups: `<hierarchy>/<parent>/<mark>/<name>` in each hierarchy that it uses.
///
/// The mark separates the agents of one host: groups outside of it are never listed, killed or removed.
#[derive(Debug, Clone)]
pub struct CgroupLayout {
    hierarchies: Hierarchies,
    parent: String,
    mark: String,
}

impl CgroupLayout {
    /// Creates nothing yet. Slashes around `parent` are ignored; `mark` is one path segment.
    pub fn new(hierarchies: Hierarchies, parent: &str, mark: &str) -> Self {
        Self { hierarchies, parent: parent.trim_matches('/').to_owned(), mark: mark.replace('/', "-") }
    }

    /// The hierarchies of this host.
    pub fn hierarchies(&self) -> &Hierarchies {
        &self.hierarchies
    }

    /// Creates a group with `limits` in all hierarchies that are needed for them.
    ///
    /// Limits that the host does not support are left out, with a warning; at worst the group has no directory at all.
    /// An existing group of this name is reused and gets the new limits.
    pub fn create(&self, name: &str, limits: &Limits) -> (TaskCgroup, Vec<Warning>) {
        let mut group = TaskCgroup::empty();
        let mut warnings = Vec::new();
        let version = self.hierarchies.version();
        let limits_in_v2 = version == Version::V2;
        if let Some(root) = &self.hierarchies.v2 {
            let wanted = if limits_in_v2 { self.v2_controllers(limits) } else { Vec::new() };
            if let Some(directory) = self.make_v2(root, name, &wanted, &mut warnings) {
                if limits_in_v2 {
                    write_v2(&directory, limits, &mut warnings);
                }
                if limits_in_v2 && limits.memory_soft.is_some() {
                    protection::add_up(&directory);
                }
                group.add(if limits_in_v2 { Role::Unified } else { Role::KillOnly }, directory);
            }
        }
        if !limits_in_v2 {
            let alone = group.is_none();
            for (role, directory) in self.make_v1(name, limits, alone, &mut warnings) {
                group.add(role, directory);
            }
            write_v1(&group, limits, &mut warnings);
        }
        (group, warnings)
    }

    /// Whether the group `name` exists. Checks the first hierarchy only, in which every group is created.
    pub fn exists(&self, name: &str) -> bool {
        self.roots().next().is_some_and(|root| self.directory(root, name).exists())
    }

    /// The group `name` with the directories that exist.
    pub fn open(&self, name: &str) -> TaskCgroup {
        let mut group = TaskCgroup::empty();
        let limits_in_v2 = self.hierarchies.version() == Version::V2;
        if let Some(root) = &self.hierarchies.v2 {
            group.add_if_present(if limits_in_v2 { Role::Unified } else { Role::KillOnly }, self.directory(root, name));
        }
        for (role, controller) in Role::V1 {
            if let Some(root) = self.hierarchies.v1_root(controller) {
                group.add_if_present(role, self.directory(root, name));
            }
        }
        group
    }

    /// The names of all groups of this agent, in any hierarchy.
    pub fn list(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for root in self.roots() {
            let Ok(entries) = std::fs::read_dir(self.marked(root)) else { continue };
            for entry in entries.flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    names.extend(entry.file_name().into_string());
                }
            }
        }
        names
    }

    /// Removes the agent's own directory from every hierarchy, and the parent if no other agent uses it. Directories
    /// that contain groups stay.
    pub fn remove_roots(&self) {
        for root in self.roots() {
            // Both fail with EBUSY while there are groups inside.
            if std::fs::remove_dir(self.marked(root)).is_ok() && !self.parent.is_empty() {
                let _still_used = std::fs::remove_dir(root.join(&self.parent));
            }
        }
    }

    /// Every hierarchy once, beginning with those in which every group is created.
    fn roots(&self) -> impl Iterator<Item = &Path> {
        let always =
            [Role::Memory, Role::Cpu].map(|role| role.v1_controller().and_then(|name| self.hierarchies.v1.get(name)));
        let mut roots: Vec<&PathBuf> = self.hierarchies.v2.iter().chain(always.into_iter().flatten()).collect();
        for root in self.hierarchies.v1.values() {
            if !roots.contains(&root) {
                roots.push(root);
            }
        }
        roots.into_iter().map(PathBuf::as_path)
    }

    fn marked(&self, root: &Path) -> PathBuf {
        root.join(&self.parent).join(&self.mark)
    }

    fn directory(&self, root: &Path, name: &str) -> PathBuf {
        self.marked(root).join(name.replace('/', "-"))
    }

    /// Creates the directory with its parents and enables `controllers` for it.
    fn make_v2(&self, root: &Path, name: &str, controllers: &[&str], warnings: &mut Vec<Warning>) -> Option<PathBuf> {
        let directory = self.directory(root, name);
        if controllers.is_empty() {
            return make_directory(&directory, warnings).then_some(directory);
        }
        if let Err(error) = std::fs::create_dir_all(self.marked(root)) {
            warnings.push(Warning::new("creating the control group", self.marked(root), &error));
            return None;
        }
        self.enable(&directory, controllers, warnings);
        make_directory(&directory, warnings).then_some(directory)
    }

    /// Enables `controllers` in all levels above a directory of the version 2 hierarchy, the highest first.
    pub(super) fn enable(&self, directory: &Path, controllers: &[&str], warnings: &mut Vec<Warning>) {
        let Some(root) = &self.hierarchies.v2 else { return };
        let mut levels: Vec<&Path> =
            directory.ancestors().skip(1).take_while(|level| level.starts_with(root)).collect();
        levels.reverse();
        for controller in controllers {
            for level in &levels {
                let enabled = std::fs::read_to_string(level.join("cgroup.subtree_control")).unwrap_or_default();
                if enabled.split_ascii_whitespace().any(|known| known == *controller) {
                    continue;
                }
                let action = format!("enabling the {controller} controller");
                if let Some(warning) =
                    files::write(&action, &level.join("cgroup.subtree_control"), &format!("+{controller}"))
                {
                    warnings.push(warning);
                    break;
                }
            }
        }
    }

    fn v2_controllers(&self, limits: &Limits) -> Vec<&'static str> {
        let wanted = [("cpu", true), ("memory", true), ("pids", true), ("cpuset", limits.cpuset.is_some())];
        wanted
            .into_iter()
            .filter(|(controller, wanted)| *wanted && self.hierarchies.v2_controllers.contains(*controller))
            .map(|(controller, _)| controller)
            .collect()
    }

    /// Creates a directory in each hierarchy that `limits` and accounting need. `alone` means that there is no version
    /// 2 group to kill and account.
    fn make_v1(&self, name: &str, limits: &Limits, alone: bool, warnings: &mut Vec<Warning>) -> Vec<(Role, PathBuf)> {
        let mut made: Vec<(Role, PathBuf)> = Vec::new();
        for (role, controller) in Role::V1 {
            let wanted = match role {
                Role::Cpu | Role::Memory => true,
                // A version 2 group accounts CPU time as well, so this would only be one more directory to create, join
                // and remove.
                Role::CpuAccounting => alone,
                Role::Cpuset => limits.cpuset.is_some(),
                Role::Pids => limits.pids_max.is_some(),
                Role::Freezer => alone,
                Role::Unified | Role::KillOnly => false,
            };
            let Some(root) = self.hierarchies.v1_root(controller).filter(|_| wanted) else { continue };
            let directory = self.directory(root, name);
            if made.iter().any(|(_, known)| *known == directory) {
                made.push((role, directory));
                continue;
            }
            let is_made = match role {
                Role::Cpuset => self.make_cpuset(&directory, warnings),
                _ => make_directory(&directory, warnings),
            };
            if is_made {
                made.push((role, directory));
            }
        }
        // Recorded even though the directory does not exist: `confine` may create it later.
        if !made.is_empty()
            && !made.iter().any(|(role, _)| *role == Role::Cpuset)
            && let Some(root) = self.hierarchies.v1_root("cpuset")
        {
            made.push((Role::Cpuset, self.directory(root, name)));
        }
        made
    }

    /// Creates a version 1 cpuset with all CPUs and memory nodes of its parent.
    pub(super) fn make_cpuset(&self, directory: &Path, warnings: &mut Vec<Warning>) -> bool {
        if let Some(root) = self.hierarchies.v1_root("cpuset") {
            self.inherit_cpuset(root, warnings);
        }
        let is_made = make_directory(directory, warnings);
        if is_made {
            inherit_cpuset_of(directory, warnings);
        }
        is_made
    }

    /// Copies the parent's cpuset to each level down to the agent's: version 1 creates cpusets empty, and no process
    /// can join an empty one.
    fn inherit_cpuset(&self, root: &Path, warnings: &mut Vec<Warning>) {
        let marked = self.marked(root);
        if let Err(error) = std::fs::create_dir_all(&marked) {
            warnings.push(Warning::new("creating the control group", marked, &error));
            return;
        }
        let mut levels: Vec<&Path> = marked.ancestors().take_while(|level| *level != root).collect();
        levels.reverse();
        for level in levels {
            inherit_cpuset_of(level, warnings);
        }
    }
}

fn inherit_cpuset_of(directory: &Path, warnings: &mut Vec<Warning>) {
    let Some(parent) = directory.parent() else { return };
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let own = std::fs::read_to_string(directory.join(file)).unwrap_or_default();
        if own.trim().is_empty() {
            let inherited = std::fs::read_to_string(parent.join(file)).unwrap_or_default();
            warnings.extend(files::write("inheriting the cpuset", &directory.join(file), inherited.trim()));
        }
    }
}

fn make_directory(directory: &Path, warnings: &mut Vec<Warning>) -> bool {
    let made = match std::fs::create_dir(directory) {
        // The first group of this agent: its parents are missing.
        Err(error) if error.kind() == io::ErrorKind::NotFound => std::fs::create_dir_all(directory),
        made => made,
    };
    match made {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => true,
        Err(error) => {
            warnings.push(Warning::new("creating the control group", directory, &error));
            false
        }
    }
}

fn write_v2(directory: &Path, limits: &Limits, warnings: &mut Vec<Warning>) {
    let mut set = |action: &str, file: &str, value: Option<String>| {
        if let Some(value) = value {
            warnings.extend(files::write(action, &directory.join(file), &value));
        }
    };
    set(
        "setting the CPU weight",
        "cpu.weight",
        limits.cpu_shares.and_then(cpu_weight).map(|weight| weight.to_string()),
    );
    let quota = limits.cpu_quota.map(|Quota { time_us, period_us }| format!("{time_us} {period_us}"));
    set("setting the CPU quota", "cpu.max", quota);
    set("setting the memory limit", "memory.max", limits.memory_hard.map(|bytes| bytes.to_string()));
    set("protecting memory", "memory.low", limits.memory_soft.map(|bytes| bytes.to_string()));
    set("setting the cpuset", "cpuset.cpus", limits.cpuset.clone());
    set("setting the process limit", "pids.max", limits.pids_max.map(|count| count.to_string()));
    // The file is missing if the kernel has no swap.
    if !limits.swap && directory.join("memory.swap.max").exists() {
        set("disabling swap", "memory.swap.max", Some("0".to_owned()));
    }
}

fn write_v1(group: &TaskCgroup, limits: &Limits, warnings: &mut Vec<Warning>) {
    let mut set = |role: Role, action: &str, file: &str, value: Option<String>| {
        if let (Some(value), Some(directory)) = (value, group.directory(role)) {
            warnings.extend(files::write(action, &directory.join(file), &value));
        }
    };
    let shares = limits.cpu_shares.filter(|shares| *shares > 0).map(|shares| shares.max(2).to_string());
    set(Role::Cpu, "setting the CPU shares", "cpu.shares", shares);
    let period = limits.cpu_quota.map(|quota| quota.period_us.to_string());
    set(Role::Cpu, "setting the CPU quota", "cpu.cfs_period_us", period);
    let time = limits.cpu_quota.map(|quota| quota.time_us.to_string());
    set(Role::Cpu, "setting the CPU quota", "cpu.cfs_quota_us", time);
    set(
        Role::Memory,
        "setting the memory limit",
        "memory.limit_in_bytes",
        limits.memory_hard.map(|bytes| bytes.to_string()),
    );
    set(
        Role::Memory,
        "setting the soft memory limit",
        "memory.soft_limit_in_bytes",
        limits.memory_soft.map(|bytes| bytes.to_string()),
    );
    set(Role::Cpuset, "setting the cpuset", "cpuset.cpus", limits.cpuset.clone());
    set(Role::Pids, "setting the process limit", "pids.max", limits.pids_max.map(|count| count.to_string()));
    set(Role::Memory, "disabling swap", "memory.swappiness", (!limits.swap).then(|| "0".to_owned()));
}
