//! Quotas.

use orch_go_json::GoJson;
use orch_model::StateIndex;
use orch_model::job::RequestedDevice;
use orch_model::quota::{DeviceLimit, Limit, Quota, QuotaUsage as Used, RegionLimits};

use crate::json::Blob;

/// Bytes in a MiB.
const MIB: u64 = 1 << 20;

/// A quota: limits for what namespaces use together.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaSpec {
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Limits by region.
    pub limits: Vec<QuotaLimit>,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// The limits of a quota in one region.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaLimit {
    /// The region.
    pub region: String,
    /// The limits: 0 for none, less to forbid a resource.
    pub region_limit: Option<QuotaResources>,
    /// Deprecated: `RegionLimit.Storage.VariablesMB`.
    pub variables_limit: Option<i64>,
    /// Identifies the limit in the usage of the quota.
    pub hash: Blob,
}

/// Amounts of resources.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaResources {
    /// CPU in MHz.
    #[json(rename = "CPU")]
    pub cpu: i64,
    /// Reserved CPU cores.
    pub cores: i64,
    /// Memory in MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: i64,
    /// Memory with oversubscription in MiB.
    #[json(rename = "MemoryMaxMB")]
    pub memory_max_mb: i64,
    /// Devices.
    pub devices: Vec<QuotaDevice>,
    /// Storage.
    pub storage: Option<QuotaStorage>,
}

/// An amount of devices.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaDevice {
    /// `type`, `vendor/type` or `vendor/type/model`.
    pub name: String,
    /// Number of devices.
    pub count: Option<i64>,
}

/// Amounts of storage.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaStorage {
    /// Encrypted size of all variables in MiB.
    #[json(rename = "VariablesMB")]
    pub variables_mb: i64,
    /// Requested size of all dynamic host volumes in MiB.
    #[json(rename = "HostVolumesMB")]
    pub host_volumes_mb: i64,
}

/// What the namespaces of a quota use together.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QuotaUsage {
    /// Name of the quota.
    pub name: String,
    /// Amounts in use, by the hash of the limit.
    pub used: std::collections::BTreeMap<String, QuotaLimit>,
    /// Index of the quota's creation.
    pub create_index: u64,
    /// Index of the quota's last change.
    pub modify_index: u64,
}

impl QuotaSpec {
    /// Converts a stored quota. `hash` identifies a limit.
    pub fn of(quota: &Quota, hash: impl Fn(&RegionLimits) -> Blob) -> Self {
        let limit = |limits: &RegionLimits| {
            let RegionLimits { region, cpu, cores, memory_mb, memory_max_mb, devices, variables_mb, host_volumes_mb } =
                limits;
            let devices =
                devices.iter().map(|device| QuotaDevice { name: device.name.clone(), count: Some(device.count.0) });
            QuotaLimit {
                region: region.clone(),
                region_limit: Some(QuotaResources {
                    cpu: cpu.0,
                    cores: cores.0,
                    memory_mb: memory_mb.0,
                    memory_max_mb: memory_max_mb.0,
                    devices: devices.collect(),
                    storage: Some(QuotaStorage { variables_mb: variables_mb.0, host_volumes_mb: host_volumes_mb.0 }),
                }),
                variables_limit: Some(variables_mb.0),
                hash: hash(limits),
            }
        };
        Self {
            name: quota.name.clone(),
            description: quota.description.clone(),
            limits: quota.limits.iter().map(limit).collect(),
            create_index: quota.create_index.0,
            modify_index: quota.modify_index.0,
        }
    }

    /// Converts the quota for storage in the cluster of `region`.
    pub fn to_model(&self, region: &str) -> Result<Quota, String> {
        let limits = self.limits.iter().map(|limit| {
            let asked = limit.region_limit.clone().unwrap_or_default();
            let storage = asked.storage.unwrap_or_else(|| QuotaStorage {
                variables_mb: limit.variables_limit.unwrap_or_default(),
                ..QuotaStorage::default()
            });
            let devices = asked.devices.into_iter().map(|device| DeviceLimit {
                name: device.name,
                count: Limit(device.count.unwrap_or(RequestedDevice::default().count)),
            });
            RegionLimits {
                region: limit.region.clone(),
                cpu: Limit(asked.cpu),
                cores: Limit(asked.cores),
                memory_mb: Limit(asked.memory_mb),
                memory_max_mb: Limit(asked.memory_max_mb),
                devices: devices.collect(),
                variables_mb: Limit(storage.variables_mb),
                host_volumes_mb: Limit(storage.host_volumes_mb),
            }
        });
        let quota = Quota {
            name: self.name.clone(),
            description: self.description.clone(),
            limits: limits.collect(),
            region: region.to_owned(),
            create_index: StateIndex(self.create_index),
            modify_index: StateIndex(self.modify_index),
        };
        quota.check().map(|()| quota)
    }
}

impl QuotaUsage {
    /// Converts the usage of a quota. Only the limits of the cluster's own region are known.
    pub fn of(quota: &Quota, used: &Used, hash: impl Fn(&RegionLimits) -> Blob) -> Self {
        let amount = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
        let own = quota.own_limits().map(|limits| {
            let devices = limits.devices.iter().map(|device| QuotaDevice {
                name: device.name.clone(),
                count: Some(amount(used.devices_like(&device.name))),
            });
            let variables = amount(used.variable_bytes.div_ceil(MIB));
            let resources = QuotaResources {
                cpu: amount(used.cpu),
                cores: amount(used.cores),
                memory_mb: amount(used.memory_mb),
                memory_max_mb: amount(used.memory_max_mb),
                devices: devices.collect(),
                storage: Some(QuotaStorage {
                    variables_mb: variables,
                    host_volumes_mb: amount(used.host_volume_bytes.div_ceil(MIB)),
                }),
            };
            let hash = hash(limits);
            let limit = QuotaLimit {
                region: limits.region.clone(),
                region_limit: Some(resources),
                variables_limit: Some(variables),
                hash: hash.clone(),
            };
            (hash.to_string(), limit)
        });
        Self {
            name: quota.name.clone(),
            used: own.into_iter().collect(),
            create_index: quota.create_index.0,
            modify_index: quota.modify_index.0,
        }
    }
}
