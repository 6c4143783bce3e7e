use serde::{Deserialize, Serialize};

/// The limits of a control group. `None` keeps the kernel's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// CPU share relative to other groups, in the unit of version 1's `cpu.shares`. Tasks get their MHz.
    pub cpu_shares: Option<u64>,
    /// CPU time that cannot be exceeded even if the host is idle.
    pub cpu_quota: Option<Quota>,
    /// Bytes of memory above which the kernel kills processes of the group.
    pub memory_hard: Option<u64>,
    /// Bytes of memory that are protected from reclaim (version 2), or to which the group is reclaimed under memory
    /// pressure (version 1).
    pub memory_soft: Option<u64>,
    /// CPU numbers, for example `0-3,8`.
    pub cpuset: Option<String>,
    /// The most processes and threads that may exist at the same time.
    pub pids_max: Option<u64>,
    /// Whether memory of the group may be swapped out.
    pub swap: bool,
}

/// CPU time per period, summed over all CPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// CPU time in microseconds.
    pub time_us: u64,
    /// The length of a period in microseconds.
    pub period_us: u64,
}

impl Quota {
    /// The default length of a period.
    pub const PERIOD_US: u64 = 100_000;

    /// The number of CPUs that are online, also those that this process may not use.
    pub fn processors() -> u32 {
        let online = nix::unistd::sysconf(nix::unistd::SysconfVar::_NPROCESSORS_ONLN);
        online.ok().flatten().and_then(|count| u32::try_from(count).ok()).unwrap_or(1)
    }

    /// The quota of a task that may use `mhz` of a node with `node_mhz` on `cores` CPUs; `None` if the node's speed is
    /// unknown.
    pub fn of(mhz: u64, node_mhz: u64, cores: u32, period_us: u64) -> Option<Self> {
        let whole = u128::from(period_us) * u128::from(cores);
        let time = (u128::from(mhz) * whole).checked_div(u128::from(node_mhz))?;
        // The kernel accepts no quota below a millisecond.
        u64::try_from(time).ok().map(|time_us| Self { time_us: time_us.max(1_000), period_us })
    }
}

/// Converts version 1's `cpu.shares` to version 2's `cpu.weight`: 2 → 1, 1024 → 100, 262144 → 10000; `None` for 0.
///
/// Container runtimes agreed on this quadratic function of log₂, which maps the kernel's old default to its new one.
pub fn cpu_weight(shares: u64) -> Option<u64> {
    #[allow(clippy::cast_precision_loss, reason = "shares are below 2^18 here")]
    let weight = |shares: u64| {
        let log = (shares as f64).log2();
        10f64.powf((log * log + 125.0 * log) / 612.0 - 7.0 / 34.0).ceil()
    };
    match shares {
        0 => None,
        1..=2 => Some(1),
        262_144.. => Some(10_000),
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "between 1 and 10000 by the bounds above"
        )]
        between => Some((weight(between) as u64).clamp(1, 10_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_the_tasks_part_of_all_cpus() {
        let time = |mhz, node, cores, period| Quota::of(mhz, node, cores, period).map(|quota| quota.time_us);
        assert_eq!(time(1_000, 4_000, 2, Quota::PERIOD_US), Some(50_000));
        assert_eq!(time(4_000, 4_000, 4, 50_000), Some(200_000));
        assert_eq!(time(1, 400_000, 2, Quota::PERIOD_US), Some(1_000));
        assert_eq!(time(100, 0, 2, Quota::PERIOD_US), None);
    }

    #[test]
    fn shares_and_weights_agree_at_the_fixed_points() {
        let pairs = [
            (0, None),
            (1, Some(1)),
            (2, Some(1)),
            (1024, Some(100)),
            (262_144, Some(10_000)),
            (1 << 40, Some(10_000)),
        ];
        for (shares, weight) in pairs {
            assert_eq!(cpu_weight(shares), weight, "{shares}");
        }
        let weights: Vec<_> = (1..20_000).map(cpu_weight).collect();
        assert!(weights.is_sorted(), "more shares never have less weight");
    }
}
