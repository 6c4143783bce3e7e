use std::time::Duration;

use bollard::models::HostConfig;
use orch_driver::{TaskLimits, TaskSpec};
use orch_host::cgroup::{Quota, default_pids_limit};
use orch_model::MebiBytes;

use super::{NodeContext, some_map, some_of};
use crate::task_config::{Limits, MemoryLimit};

/// Valid values of the engine's `cpu_shares`.
const SHARES: std::ops::RangeInclusive<u64> = 2..=262_144;

/// The least CPU time for a period that the kernel takes.
const MIN_QUOTA: Duration = Duration::from_millis(1);

pub(super) fn apply(
    container: &mut HostConfig,
    spec: &TaskSpec,
    task: &Limits,
    node: NodeContext<'_>,
) -> Result<(), String> {
    memory(container, spec, task)?;
    let cpu = u64::from(spec.limits.cpu.0);
    let node_cpu = u64::from(spec.limits.node_cpu.0);
    if cpu > 0 {
        container.cpu_shares = i64::try_from(shares(cpu, node_cpu)).ok();
    }
    let period = task.cpu_cfs_period.and_then(|period| u64::try_from(period).ok()).unwrap_or(Quota::PERIOD_US);
    if task.cpu_hard_limit {
        let quota = Quota::of(cpu, node_cpu, node.cores, period);
        container.cpu_period = i64::try_from(period).ok();
        container.cpu_quota = quota.and_then(|quota| i64::try_from(quota.time_us).ok());
    } else if let Some(cores) = task.cpus {
        // Not `nano_cpus`, which the engine refuses on a node with fewer cores.
        let quota = Duration::from_micros(period).mul_f64(cores).max(MIN_QUOTA);
        container.cpu_period = i64::try_from(period).ok();
        container.cpu_quota = i64::try_from(quota.as_micros()).ok();
    }
    container.cpuset_cpus = if spec.limits.cpuset_cores.is_empty() {
        task.cpuset_cpus.clone()
    } else {
        // Cores that the scheduler reserved override the task's own choice.
        Some(cpuset(&spec.limits.cpuset_cores))
    };
    container.pids_limit = pids(task.pids_limit, node.config.pids_limit)?;
    let score = task.oom_score_adj.unwrap_or(match node.config.oom_score_adj {
        0 => default_oom_score(spec, task).into(),
        of_node => of_node,
    });
    container.oom_score_adj = (score != 0).then_some(score);
    container.shm_size = task.shm_size;
    container.ulimits = some_of(task.ulimits.clone());
    container.sysctls = some_map(&task.sysctl);
    Ok(())
}

/// Formats core numbers for the engine.
pub(crate) fn cpuset(cores: &[u16]) -> String {
    cores.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

/// Sets the memory limit to the highest of `memory`, `memory_max` and `memory_hard_limit`, without swap.
///
/// If that is more than the reserved memory, the kernel reclaims the surplus when the host runs short of memory.
fn memory(container: &mut HostConfig, spec: &TaskSpec, task: &Limits) -> Result<(), String> {
    let reserved = spec.limits.memory;
    let hard_limit = match task.memory_hard_limit {
        Some(MemoryLimit::Unlimited) => {
            container.memory_reservation = bytes(reserved);
            return Ok(());
        }
        Some(MemoryLimit::MebiBytes(limit)) => Some(limit),
        None => None,
    };
    let highest = spec.limits.memory_max.into_iter().chain(hard_limit.map(MebiBytes)).max();
    if let Some(limit) = hard_limit.filter(|limit| *limit < reserved.0) {
        return Err(format!("memory_hard_limit of {limit} MiB is less than the {} MiB of its resources", reserved.0));
    }
    let limit = highest.unwrap_or(reserved).max(reserved);
    container.memory = bytes(limit);
    container.memory_swap = container.memory;
    container.memory_reservation = if limit > reserved { bytes(reserved) } else { None };
    Ok(())
}

fn default_oom_score(spec: &TaskSpec, task: &Limits) -> i32 {
    let hard_limit = task.memory_hard_limit.map(|limit| match limit {
        MemoryLimit::Unlimited => MebiBytes(u64::MAX),
        MemoryLimit::MebiBytes(limit) => MebiBytes(limit),
    });
    TaskLimits { memory_max: spec.limits.memory_max.max(hard_limit), ..spec.limits.clone() }.oom_score()
}

fn bytes(amount: MebiBytes) -> Option<i64> {
    amount.0.checked_mul(1 << 20).and_then(|bytes| i64::try_from(bytes).ok()).filter(|bytes| *bytes > 0)
}

/// One share per MHz, scaled down on nodes with more MHz than the maximum of shares.
fn shares(cpu: u64, node_cpu: u64) -> u64 {
    let scaled = if node_cpu >= *SHARES.end() { cpu.saturating_mul(*SHARES.end()) / node_cpu } else { cpu };
    scaled.clamp(*SHARES.start(), *SHARES.end())
}

/// A limit of 0 for the node is none. Without one, a task may ask for more than the default.
fn pids(task: Option<i64>, node: Option<i64>) -> Result<Option<i64>, String> {
    match (task, node) {
        (None, None) => Ok(i64::try_from(default_pids_limit()).ok()),
        (None, Some(0)) => Ok(None),
        (None, Some(node)) => Ok(Some(node)),
        (Some(task), Some(node)) if node > 0 && task > node => {
            Err(format!("pids_limit of {task} is higher than that of this node: {node}"))
        }
        (Some(task), _) => Ok(Some(task)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_mhz_scaled_to_the_valid_range() {
        for (cpu, node, expected) in
            [(1, 4_000, 2), (500, 4_000, 500), (262_144, 524_288, 131_072), (1_000, 524_288, 500), (1, 524_288, 2)]
        {
            assert_eq!(shares(cpu, node), expected, "{cpu} of {node}");
        }
    }

    #[test]
    fn a_task_can_only_lower_the_nodes_pids_limit() {
        assert!(pids(None, None).unwrap().is_some_and(|limit| limit >= 1024));
        assert_eq!(pids(Some(1 << 22), None), Ok(Some(1 << 22)));
        assert_eq!(pids(None, Some(0)), Ok(None));
        assert_eq!(pids(None, Some(50)), Ok(Some(50)));
        assert_eq!(pids(Some(20), Some(50)), Ok(Some(20)));
        assert_eq!(pids(Some(20), Some(0)), Ok(Some(20)));
        assert!(pids(Some(60), Some(50)).unwrap_err().contains("60"));
    }
}
