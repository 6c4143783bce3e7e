//! The limits that bind this process, and with it all tasks.

use std::path::{Path, PathBuf};

use super::{Hierarchies, files};

/// The kernel's default of `pid_max`.
const DEFAULT_PID_MAX: u64 = 32_768;

/// The default limit on machines with very little memory.
const MIN_PIDS_LIMIT: u64 = 1_024;

/// The bytes of memory that this process may use: the machine's, or the lowest limit of its control group and those above.
pub fn own_memory() -> u64 {
    let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let files = limit_files(&Hierarchies::detect().unwrap_or_default(), &membership);
    // A file without a number says "max".
    let limits = files.iter().filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse::<u64>().ok());
    limits.fold(crate::oom::machine_memory(), u64::min)
}

/// The default limit of a task's processes and threads: a quarter of what the machine can have.
pub fn default_pids_limit() -> u64 {
    let limits = ["pid_max", "threads-max"].map(|name| files::number(&Path::new("/proc/sys/kernel").join(name)));
    (limits.into_iter().flatten().min().unwrap_or(DEFAULT_PID_MAX) / 4).max(MIN_PIDS_LIMIT)
}

/// The files with the memory limits of a process whose `/proc/PID/cgroup` is `membership`.
fn limit_files(hierarchies: &Hierarchies, membership: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in membership.lines() {
        let (root, name, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => (hierarchies.v2.as_deref(), "memory.max", path),
            [_, "memory", path] => (hierarchies.v1_root("memory"), "memory.limit_in_bytes", path),
            _ => continue,
        };
        let Some(root) = root else { continue };
        files.extend(Path::new(path.trim_start_matches('/')).ancestors().map(|group| root.join(group).join(name)));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_all_groups_above_the_process_count() {
        let v1 = [("memory".to_owned(), "/v1".into())].into();
        let hierarchies = Hierarchies { v2: Some("/v2".into()), v1, ..Hierarchies::default() };
        let files = limit_files(&hierarchies, "5:cpu:/x\n4:memory:/\n0::/system.slice/orch.service\n");
        let expected = [
            "/v1/memory.limit_in_bytes",
            "/v2/system.slice/orch.service/memory.max",
            "/v2/system.slice/memory.max",
            "/v2/memory.max",
        ];
        assert_eq!(files, expected.map(PathBuf::from));
    }
}
