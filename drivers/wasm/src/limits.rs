//! Limits of a task's program and of its cgroup.

use orch_driver::TaskLimits;
use orch_host::cgroup::Limits;
use orch_model::MebiBytes;
use orch_supervisor::{limits_of, quota_of};

use crate::config::TaskConfig;

/// Memory for the process itself, in bytes, in addition to the program's memory.
///
/// The engine limits the program to the task's memory, and the cgroup has this much more. So a program that exceeds its
/// memory traps with a backtrace before the kernel kills the process.
const PROCESS_BYTES: u64 = 32 << 20;

/// Memory that a server may keep from finished instances, so that the next ones need no page faults.
pub(crate) fn resident_bytes(program_memory: Option<u64>) -> u64 {
    const MAX_BYTES: u64 = 128 << 20;
    program_memory.map_or(MAX_BYTES, |bytes| MAX_BYTES.min(bytes / 4))
}

/// Memory limit of the program in bytes; `None` if the task has none.
pub(crate) fn program_memory(limits: &TaskLimits) -> Option<u64> {
    let highest = limits.memory_max.filter(|highest| *highest > limits.memory);
    bytes(highest.unwrap_or(limits.memory))
}

/// Limits of the cgroup.
pub(crate) fn cgroup(limits: &TaskLimits, task: &TaskConfig) -> Limits {
    let mut group = limits_of(limits.clone());
    group.cpu_quota = if task.cpu_hard_limit { quota_of(limits) } else { None };
    let resident = if task.http.is_some() { resident_bytes(program_memory(limits)) } else { 0 };
    group.memory_hard = group.memory_hard.and_then(|bytes| bytes.checked_add(PROCESS_BYTES + resident));
    group
}

fn bytes(amount: MebiBytes) -> Option<u64> {
    amount.0.checked_mul(1 << 20).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use orch_model::Mhz;

    use super::*;

    fn cgroup(limits: &TaskLimits, is_hard: bool) -> Limits {
        let config = [("module".to_owned(), "a".into()), ("cpu_hard_limit".to_owned(), is_hard.into())];
        super::cgroup(limits, &TaskConfig::read(&config.into()).unwrap())
    }

    #[test]
    fn the_cgroup_has_memory_for_the_process_besides_the_program() {
        let mib = 1 << 20;
        let plain = TaskLimits { cpu: Mhz(500), memory: MebiBytes(10), ..TaskLimits::default() };
        assert_eq!(program_memory(&plain), Some(10 * mib));
        assert_eq!((cgroup(&plain, false).memory_hard, cgroup(&plain, false).memory_soft), (Some(42 * mib), None));
        let burst = TaskLimits { memory_max: Some(MebiBytes(20)), cpuset_cores: vec![3, 1, 3], ..plain };
        assert_eq!(program_memory(&burst), Some(20 * mib));
        let limits = cgroup(&burst, false);
        assert_eq!((limits.memory_hard, limits.memory_soft), (Some(52 * mib), Some(10 * mib)));
        assert_eq!((limits.cpu_shares, limits.cpuset.as_deref()), (Some(500), Some("1,3")));
        assert_eq!(cgroup(&TaskLimits::default(), true), limits_of(TaskLimits::default()));
    }

    #[test]
    fn only_a_hard_limit_sets_a_quota_of_cpu_time() {
        let limits = TaskLimits { cpu: Mhz(500), node_cpu: Mhz(4000), ..TaskLimits::default() };
        assert_eq!([false, true].map(|is_hard| cgroup(&limits, is_hard).cpu_quota.is_some()), [false, true]);
    }
}
