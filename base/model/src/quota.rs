//! Quotas: limits for what the jobs, variables and volumes of namespaces use together.

use serde::{Deserialize, Serialize};

use crate::ids::StateIndex;
use crate::job::TaskGroup;
use crate::naming::{check_description, check_name};

/// Bytes in a MiB.
const MIB: u64 = 1 << 20;

/// The usage that is charged for a task without a memory limit, in MiB: more than any quota, and so little that sums
/// never overflow.
const UNLIMITED_MEMORY: u64 = 1 << 40;

/// Limits for all namespaces that name the quota together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    pub name: String,
    pub description: String,
    /// Limits by region.
    pub limits: Vec<RegionLimits>,
    /// The region of the cluster, whose limits have an effect.
    pub region: String,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// The limits of a quota in one region.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RegionLimits {
    pub region: String,
    pub cpu: Limit,
    pub cores: Limit,
    pub memory_mb: Limit,
    pub memory_max_mb: Limit,
    pub devices: Vec<DeviceLimit>,
    pub variables_mb: Limit,
    pub host_volumes_mb: Limit,
}

/// A number of devices.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeviceLimit {
    /// `type`, `vendor/type` or `vendor/type/model`.
    pub name: String,
    pub count: Limit,
}

/// The largest permitted amount: 0 for any, and less to forbid the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Limit(pub i64);

impl Limit {
    /// The largest permitted amount; `None` for any.
    pub fn maximum(self) -> Option<u64> {
        (self.0 != 0).then(|| u64::try_from(self.0).unwrap_or(0))
    }
}

/// Resources in use, as quotas count them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QuotaUsage {
    /// MHz, without the MHz of reserved cores.
    pub cpu: u64,
    pub cores: u64,
    pub memory_mb: u64,
    pub memory_max_mb: u64,
    /// Requested devices by the name that the jobs use.
    pub devices: Vec<(String, u64)>,
    pub variable_bytes: u64,
    pub host_volume_bytes: u64,
}

impl QuotaUsage {
    /// Usage of one allocation of `group`.
    pub fn of(group: &TaskGroup) -> Self {
        // Stored jobs have valid resources.
        let ask = group.ask().unwrap_or_default();
        let mut usage = Self {
            cpu: ask.usage.cpu.0.into(),
            cores: ask.cores.into(),
            memory_mb: ask.usage.memory.0,
            memory_max_mb: ask.memory_max.map_or(UNLIMITED_MEMORY, |max| max.0.min(UNLIMITED_MEMORY)),
            ..Self::default()
        };
        for device in group.tasks.iter().filter_map(|task| task.resources.as_ref()).flat_map(|asked| &asked.devices) {
            usage.add_devices(&device.name, u64::try_from(device.count).unwrap_or(0));
        }
        usage
    }

    fn add_devices(&mut self, name: &str, count: u64) {
        match self.devices.iter_mut().find(|(known, _)| known == name) {
            Some((_, sum)) => *sum = sum.saturating_add(count),
            None => self.devices.push((name.to_owned(), count)),
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
        other.devices.iter().for_each(|(name, count)| self.add_devices(name, *count));
        self.devices.sort_unstable();
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, u64::saturating_sub);
        for (name, count) in &other.devices {
            if let Some((_, sum)) = self.devices.iter_mut().find(|(known, _)| known == name) {
                *sum = sum.saturating_sub(*count);
            }
        }
        self.devices.retain(|(_, count)| *count > 0);
    }

    fn combine(&mut self, other: &Self, operation: fn(u64, u64) -> u64) {
        let Self { cpu, cores, memory_mb, memory_max_mb, devices: _, variable_bytes, host_volume_bytes } = self;
        for (own, other) in [
            (cpu, other.cpu),
            (cores, other.cores),
            (memory_mb, other.memory_mb),
            (memory_max_mb, other.memory_max_mb),
            (variable_bytes, other.variable_bytes),
            (host_volume_bytes, other.host_volume_bytes),
        ] {
            *own = operation(*own, other);
        }
    }

    /// Number of requested devices that `limited` may cover.
    ///
    /// A job that asks for any `gpu` counts against the limit of each model, because it may get one.
    pub fn devices_like(&self, limited: &str) -> u64 {
        self.devices.iter().filter(|(name, _)| may_be_same(name, limited)).map(|(_, count)| count).sum()
    }
}

/// Whether a device can match both names.
fn may_be_same(one: &str, other: &str) -> bool {
    let parts = |name| {
        let parts: Vec<&str> = str::split(name, '/').collect();
        match parts[..] {
            [kind] => [None, Some(kind), None],
            [vendor, kind] => [Some(vendor), Some(kind), None],
            _ => [0, 1, 2].map(|at| parts.get(at).copied()),
        }
    };
    parts(one).into_iter().zip(parts(other)).all(|(one, other)| one.is_none() || other.is_none() || one == other)
}

impl Quota {
    /// Validates the proposer's part of the quota.
    pub fn check(&self) -> Result<(), String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
        check_name("quota", &self.name, is_plain, "letters, digits and -")?;
        check_description(&self.description)?;
        for (at, limits) in self.limits.iter().enumerate() {
            if limits.region.is_empty() {
                return Err("each limit of a quota needs a region".to_owned());
            }
            if self.limits.iter().take(at).any(|other| other.region == limits.region) {
                return Err(format!("the quota has two limits for region {:?}", limits.region));
            }
            if limits.devices.iter().any(|device| device.name.is_empty()) {
                return Err("a device limit needs the name of a device, such as \"nvidia/gpu\"".to_owned());
            }
        }
        Ok(())
    }

    /// The limits that have an effect.
    pub fn own_limits(&self) -> Option<&RegionLimits> {
        self.limits.iter().find(|limits| limits.region == self.region)
    }

    /// The limits that `asked` would exceed while `used` is in use, one message each.
    pub fn exceeded_by(&self, used: &QuotaUsage, asked: &QuotaUsage) -> Vec<String> {
        let Some(limits) = self.own_limits() else { return Vec::new() };
        let mebibytes = |limit: Limit| limit.maximum().map(|maximum| maximum.saturating_mul(MIB));
        let plain = [
            ("cpu", limits.cpu.maximum(), used.cpu, asked.cpu),
            ("cores", limits.cores.maximum(), used.cores, asked.cores),
            ("memory", limits.memory_mb.maximum(), used.memory_mb, asked.memory_mb),
            ("memory_max", limits.memory_max_mb.maximum(), used.memory_max_mb, asked.memory_max_mb),
            ("variables", mebibytes(limits.variables_mb), used.variable_bytes, asked.variable_bytes),
            ("host volumes", mebibytes(limits.host_volumes_mb), used.host_volume_bytes, asked.host_volume_bytes),
        ];
        let devices = limits.devices.iter().map(|device| {
            let name = device.name.as_str();
            (name, device.count.maximum(), used.devices_like(name), asked.devices_like(name))
        });
        let exceeded = plain.into_iter().chain(devices).filter_map(|(name, limit, used, asked)| {
            let limit = limit?;
            let needed = used.saturating_add(asked);
            (asked > 0 && needed > limit).then(|| format!("{name} exhausted ({needed} needed > {limit} limit)"))
        });
        exceeded.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{RequestedDevice, Resources};
    use crate::testing::job;

    fn quota(limits: RegionLimits) -> Quota {
        let limits = vec![RegionLimits { region: "global".into(), ..limits }];
        Quota { name: "small".into(), region: "global".into(), limits, ..Quota::default() }
    }

    #[test]
    fn a_limit_counts_what_is_in_use_and_what_is_asked_for() {
        let used = QuotaUsage { cpu: 900, memory_mb: 500, ..QuotaUsage::default() };
        let asked = QuotaUsage { cpu: 200, ..QuotaUsage::default() };
        let limited = |cpu| quota(RegionLimits { cpu: Limit(cpu), memory_mb: Limit(100), ..RegionLimits::default() });
        assert_eq!(limited(1_000).exceeded_by(&used, &asked), ["cpu exhausted (1100 needed > 1000 limit)"]);
        assert!(limited(1_100).exceeded_by(&used, &asked).is_empty(), "memory is exceeded, but not asked for");
        assert!(limited(0).exceeded_by(&used, &asked).is_empty(), "0 is no limit");
        assert_eq!(limited(-1).exceeded_by(&QuotaUsage::default(), &asked).len(), 1, "-1 forbids the resource");
        let elsewhere = Quota { region: "eu".into(), ..limited(-1) };
        assert!(elsewhere.exceeded_by(&used, &asked).is_empty(), "the limits of other regions have no effect");
    }

    #[test]
    fn a_device_counts_against_each_limit_that_it_may_match() {
        let mut group = job("ml", 1).task_groups.remove(0);
        let devices = vec![RequestedDevice { name: "gpu".into(), count: 2, ..RequestedDevice::default() }];
        group.tasks[0].resources = Some(Resources { devices, memory_max_mb: -1, ..Resources::default() });
        let usage = QuotaUsage::of(&group);
        for (name, expected) in [("gpu", 2), ("nvidia/gpu", 2), ("nvidia/gpu/T4", 2), ("fpga", 0), ("amd/fpga", 0)] {
            assert_eq!(usage.devices_like(name), expected, "{name}");
        }
        let mut sum = usage.clone();
        sum.add(&usage);
        assert_eq!(sum.devices, [("gpu".to_owned(), 4)]);
        sum.subtract(&usage);
        assert_eq!(sum, usage, "memory without a limit is counted, too");
        sum.subtract(&usage);
        assert_eq!(sum, QuotaUsage::default());
    }

    #[test]
    fn names_and_regions_are_checked() {
        assert!(quota(RegionLimits::default()).check().is_ok());
        assert!(Quota { name: "a_b".into(), ..quota(RegionLimits::default()) }.check().is_err());
        let mut twice = quota(RegionLimits::default());
        twice.limits.push(twice.limits[0].clone());
        assert!(twice.check().unwrap_err().contains("two limits for region \"global\""));
    }
}
