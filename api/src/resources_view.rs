//! Conversion of the resources of allocations from the model to the API.

use std::collections::BTreeMap;

use orch_model::Allocation as ModelAllocation;
use orch_model::allocation::AllocDevice;
use orch_model::job::{DEFAULT_HOST_NETWORK, NetworkResource, Port, Resources, Task, TaskGroup};
use orch_model::node::DeviceModel;

use crate::allocation::{
    AllocatedCpuResources, AllocatedDeviceResource, AllocatedMemoryResources, AllocatedPortMapping, AllocatedResources,
    AllocatedSharedResources, AllocatedTaskResources,
};

impl AllocatedResources {
    /// Resources that `alloc` holds, from its group and its ports.
    pub fn of(alloc: &ModelAllocation) -> Self {
        let Some(group) = alloc.task_group() else { return Self::default() };
        let shared = AllocatedSharedResources::of(alloc, group);
        Self {
            tasks: task_resources(alloc, group, &shared.ports),
            task_lifecycles: group.tasks.iter().map(|task| (task.name.clone(), task.lifecycle.clone())).collect(),
            shared,
        }
    }
}

/// Resources of each task.
fn task_resources(
    alloc: &ModelAllocation,
    group: &TaskGroup,
    ports: &[AllocatedPortMapping],
) -> BTreeMap<String, AllocatedTaskResources> {
    let of_tasks = group.task_ports();
    let tasks = group.tasks.iter().enumerate().map(|(place, task)| {
        let own = group.cores_of(place, &alloc.cores).unwrap_or_default();
        let mut resources = AllocatedTaskResources::of(task, own, alloc.oversubscribed);
        resources.devices = AllocatedDeviceResource::of(&alloc.devices, &task.name);
        let own_ports = of_tasks.iter().filter(|port| port.task == place).filter_map(|port| {
            let assigned = ports.iter().find(|assigned| assigned.label == port.in_group.label)?;
            Some(AllocatedPortMapping { label: port.label.clone(), ..assigned.clone() })
        });
        let own_ports: Vec<_> = own_ports.collect();
        resources.networks = task.networks().iter().map(|network| assigned_network(network, &own_ports)).collect();
        (task.name.clone(), resources)
    });
    tasks.collect()
}

impl AllocatedTaskResources {
    fn of(task: &Task, reserved_cores: Vec<u16>, oversubscribed: bool) -> Self {
        let default = Resources::default();
        let asked = task.resources.as_ref().unwrap_or(&default);
        Self {
            cpu: AllocatedCpuResources { cpu_shares: asked.cpu, reserved_cores },
            memory: AllocatedMemoryResources {
                memory_mb: asked.memory_mb.saturating_add(asked.secrets_mb),
                memory_max_mb: if oversubscribed { asked.memory_max_mb } else { 0 },
            },
            networks: Vec::new(),
            devices: Vec::new(),
        }
    }
}

impl AllocatedDeviceResource {
    /// The devices of a task, one entry for each model.
    fn of(devices: &[AllocDevice], task: &str) -> Vec<Self> {
        let mut models: Vec<(&DeviceModel, Vec<String>)> = Vec::new();
        for AllocDevice { task: _, model, id } in devices.iter().filter(|device| device.task == task) {
            match models.iter_mut().find(|(known, _)| *known == model) {
                Some((_, ids)) => ids.push(id.clone()),
                None => models.push((model, vec![id.clone()])),
            }
        }
        let entry = |(DeviceModel { vendor, r#type, name }, device_ids): (&DeviceModel, _)| Self {
            vendor: vendor.clone(),
            r#type: r#type.clone(),
            name: name.clone(),
            device_ids,
        };
        models.into_iter().map(entry).collect()
    }
}

impl AllocatedSharedResources {
    fn of(alloc: &ModelAllocation, group: &TaskGroup) -> Self {
        let ports = port_mappings(alloc, group);
        let networks = group.networks.first().map(|network| assigned_network(network, &ports));
        Self { networks: networks.into_iter().collect(), disk_mb: alloc.usage.disk.0, ports }
    }
}

fn port_mappings(alloc: &ModelAllocation, group: &TaskGroup) -> Vec<AllocatedPortMapping> {
    let asks = group.ask().map(|ask| ask.ports).unwrap_or_default();
    let mapping = |port: &orch_model::allocation::AllocPort| {
        let ask = asks.get(usize::from(port.ask))?;
        Some(AllocatedPortMapping {
            label: ask.label.clone(),
            value: u64::from(port.value),
            to: u64::from(ask.to.recorded(port.value)),
            host_ip: port.address.to_string(),
            ignore_collision: ask.ignore_collision,
        })
    };
    alloc.ports.iter().filter_map(mapping).collect()
}

/// The group's network with the address and the numbers that were assigned.
fn assigned_network(network: &NetworkResource, ports: &[AllocatedPortMapping]) -> NetworkResource {
    let assign = |port: &Port| {
        let mut port = port.clone();
        if let Some(mapping) = ports.iter().find(|mapping| mapping.label == port.label) {
            port.value = i64::try_from(mapping.value).unwrap_or(0);
            port.to = i64::try_from(mapping.to).unwrap_or(0);
        }
        if port.host_network.is_empty() {
            port.host_network = DEFAULT_HOST_NETWORK.to_owned();
        }
        port
    };
    let mut assigned = network.clone();
    assigned.ip = ports.first().map(|port| port.host_ip.clone()).unwrap_or_default();
    assigned.reserved_ports = network.reserved_ports.iter().map(assign).collect();
    assigned.dynamic_ports = network.dynamic_ports.iter().map(assign).collect();
    assigned
}

/// The resources of an allocation in the form that jobs ask for them, which older clients read.
pub(crate) struct FlatResources {
    pub(crate) total: Resources,
    pub(crate) shared: Resources,
    pub(crate) tasks: BTreeMap<String, Resources>,
}

impl FlatResources {
    pub(crate) fn of(allocated: &AllocatedResources) -> Self {
        let of_task = |task: &AllocatedTaskResources| Resources {
            cpu: task.cpu.cpu_shares,
            memory_mb: task.memory.memory_mb,
            memory_max_mb: task.memory.memory_max_mb,
            networks: task.networks.clone(),
            ..Resources::default()
        };
        let tasks: BTreeMap<_, _> = allocated.tasks.iter().map(|(name, task)| (name.clone(), of_task(task))).collect();
        let shared = Resources {
            memory_mb: 0,
            disk_mb: i64::try_from(allocated.shared.disk_mb).unwrap_or(i64::MAX),
            networks: allocated.shared.networks.clone(),
            ..Resources::default()
        };
        let sum = |part: fn(&Resources) -> i64| tasks.values().map(part).fold(0, i64::saturating_add);
        let total = Resources {
            cpu: sum(|task| task.cpu),
            memory_mb: sum(|task| task.memory_mb),
            memory_max_mb: sum(|task| task.memory_max_mb.max(task.memory_mb)),
            ..shared.clone()
        };
        Self { total, shared, tasks }
    }
}
