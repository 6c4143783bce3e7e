use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::files;
use super::layout::CgroupLayout;
use super::task::{Role, TaskCgroup};
use crate::Warning;

/// Passes over a group while its processes are moved, because they can fork meanwhile. Only a task that forks
/// constantly needs all of them.
const MAX_PASSES: usize = 20;

impl CgroupLayout {
    /// Restricts the processes of `group` to the CPUs in `cpus`, for example `0-3,8`.
    ///
    /// Most tasks never need a cpuset, so in version 1 its directory is created only here, and the processes move into
    /// it. Groups that have no directory, have been removed, or are on a host without cpusets are ignored.
    pub fn confine(&self, group: &TaskCgroup, cpus: &str) -> io::Result<()> {
        let (directory, unified) = match (group.directory(Role::Unified), group.directory(Role::Cpuset)) {
            (Some(directory), _) => (directory, true),
            (None, Some(directory)) => (directory, false),
            (None, None) => return Ok(()),
        };
        if unified && !self.hierarchies().v2_controllers.contains("cpuset") {
            return Ok(());
        }
        let mut warnings = Vec::new();
        if unified {
            self.enable(directory, &["cpuset"], &mut warnings);
        } else if !directory.exists() {
            let all = self.hierarchies().v1_root("cpuset").map(|root| root.join("cpuset.cpus"));
            if all.and_then(|all| std::fs::read_to_string(all).ok()).is_some_and(|all| all.trim() == cpus) {
                return Ok(());
            }
            self.make_cpuset(directory, &mut warnings);
        }
        warnings.extend(files::write("setting the cpuset", &directory.join("cpuset.cpus"), cpus));
        match warnings.into_iter().next() {
            Some(_) if !group.exists() => Ok(()),
            Some(warning) => Err(io::Error::from_raw_os_error(warning.errno)),
            None if unified => Ok(()),
            None => move_processes(group, directory),
        }
    }
}

/// Moves all processes of `group` to `directory`, including those that are forked meanwhile.
fn move_processes(group: &TaskCgroup, directory: &Path) -> io::Result<()> {
    let file = directory.join("cgroup.procs");
    let mut moved = BTreeSet::new();
    for _ in 0..MAX_PASSES {
        let new: Vec<i32> = group.processes()?.into_iter().filter(|pid| moved.insert(*pid)).collect();
        if new.is_empty() {
            break;
        }
        for pid in new {
            match files::write("moving a process", &file, &pid.to_string()) {
                // The process has ended.
                Some(Warning { errno: libc::ESRCH, .. }) | None => {}
                Some(warning) => return Err(io::Error::from_raw_os_error(warning.errno)),
            }
        }
    }
    Ok(())
}
