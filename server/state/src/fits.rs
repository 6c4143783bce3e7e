//! Whether an allocation fits a node.
//!
//! The scheduler chooses nodes and `apply` commits placements with the same functions, so a plan is only refused if the
//! state has changed since.
//!
//! The resources of an allocation are free once its client reports that none of its tasks runs. A replacement on the
//! same node may take them over, and starts when the old allocation has ended. Reserved cores and devices belong to one
//! allocation at a time.

use orch_model::allocation::{AllocDevice, AllocPort};
use orch_model::plan::{Misfit, Placement};
use orch_model::units::Usage;
use orch_model::volume::VolumeAsk;
use orch_model::{Allocation, HostVolume};
use smallvec::SmallVec;

use crate::usage::NodeRow;

/// Resources that a new allocation needs, and those that it takes over.
///
/// An allocation that replaces another on the same node takes over the resources of its predecessor, which is stopping.
#[derive(Debug, Clone, Copy, Default)]
pub struct Demand<'a> {
    pub usage: Usage,
    pub ports: &'a [AllocPort],
    /// Cores to reserve.
    pub cores: &'a [u16],
    pub devices: &'a [AllocDevice],
    /// Usage of the predecessor.
    pub handed_over: Usage,
    /// Ports of the predecessor.
    pub handed_over_ports: &'a [AllocPort],
    /// Reserved cores of the predecessor.
    pub handed_over_cores: &'a [u16],
    /// Devices of the predecessor.
    pub handed_over_devices: &'a [AllocDevice],
    pub volumes: &'a [VolumeAsk],
    /// Host volumes of the predecessor.
    pub handed_over_volumes: &'a [VolumeAsk],
}

impl<'a> Demand<'a> {
    /// The resources of `placement`, which needs `volumes`.
    pub fn of(placement: &'a Placement, volumes: &'a [VolumeAsk], taken_over: &'a TakenOver) -> Self {
        Self {
            usage: placement.usage,
            ports: &placement.ports,
            cores: &placement.cores,
            devices: &placement.devices,
            ..Self::taking_over(volumes, taken_over)
        }
    }

    /// The resources of an allocation that has handed them over, and needs `volumes`.
    pub(crate) fn of_alloc(alloc: &'a Allocation, volumes: &'a [VolumeAsk], taken_over: &'a TakenOver) -> Self {
        Self {
            usage: alloc.usage,
            ports: &alloc.ports,
            cores: &alloc.cores,
            devices: &alloc.devices,
            ..Self::taking_over(volumes, taken_over)
        }
    }

    fn taking_over(volumes: &'a [VolumeAsk], taken_over: &'a TakenOver) -> Self {
        Self {
            handed_over: taken_over.usage,
            handed_over_ports: &taken_over.ports,
            handed_over_cores: &taken_over.cores,
            handed_over_devices: &taken_over.devices,
            volumes,
            handed_over_volumes: &taken_over.volumes,
            ..Self::default()
        }
    }
}

/// Resources of allocations that are stopping, which a new one on the same node takes over.
#[derive(Debug, Default)]
pub struct TakenOver {
    pub usage: Usage,
    pub ports: SmallVec<[AllocPort; 1]>,
    pub cores: SmallVec<[u16; 4]>,
    pub devices: Vec<AllocDevice>,
    pub volumes: Vec<VolumeAsk>,
}

impl TakenOver {
    pub fn of<'a>(allocs: impl Iterator<Item = &'a Allocation>) -> Self {
        let mut taken_over = Self::default();
        for alloc in allocs {
            taken_over.usage = taken_over.usage.saturating_add(alloc.usage);
            taken_over.ports.extend_from_slice(&alloc.ports);
            taken_over.cores.extend_from_slice(&alloc.cores);
            taken_over.devices.extend_from_slice(&alloc.devices);
            taken_over.volumes.extend(alloc.host_volumes());
        }
        taken_over
    }
}

/// Checks that an allocation fits a node; the error is the first thing that is missing.
///
/// Constraints and scores are up to the scheduler.
pub fn fits(row: &NodeRow, demand: &Demand<'_>) -> Result<(), Misfit> {
    if row.node.is_none() {
        return Err(Misfit::NodeGone);
    }
    if !row.ready {
        return Err(Misfit::NodeNotReady);
    }
    fits_space(row, row.used, row.allocs, demand)?;
    fits_ports(row, demand)?;
    fits_cores(row, demand)?;
    fits_devices(row, demand)?;
    fits_volumes(row, demand, [].into_iter())
}

/// Checks CPU, memory, disk and the number of allocations.
///
/// `used` and `allocs` may include more than the row does, such as placements that are planned but not committed.
pub fn fits_space(row: &NodeRow, used: Usage, allocs: u32, demand: &Demand<'_>) -> Result<(), Misfit> {
    let wanted = used.saturating_sub(demand.handed_over).saturating_add(demand.usage);
    if wanted.cpu > row.capacity.cpu {
        return Err(Misfit::Cpu);
    }
    if wanted.memory > row.capacity.memory {
        return Err(Misfit::Memory);
    }
    if wanted.disk > row.capacity.disk {
        return Err(Misfit::Disk);
    }
    // A replacement takes its predecessor's place in the count, so it fits on a node that is at the limit.
    let takes_over = demand.handed_over != Usage::default() || !demand.handed_over_ports.is_empty();
    if row.max_allocs > 0 && allocs.saturating_add(u32::from(!takes_over)) > row.max_allocs {
        return Err(Misfit::MaxAllocs);
    }
    Ok(())
}

/// Checks that the ports are free.
fn fits_ports(row: &NodeRow, demand: &Demand<'_>) -> Result<(), Misfit> {
    for port in demand.ports.iter().filter(|port| !port.ignore_collision) {
        let same = |other: &&AllocPort| other.value == port.value && other.address == port.address;
        let taken_over = demand.handed_over_ports.iter().filter(same).count();
        let is_duplicate = demand.ports.iter().filter(same).count() > 1;
        let is_held = row.ports.count(port.address, port.value) > taken_over;
        if is_duplicate || is_held || (taken_over == 0 && is_reserved(row, port)) {
            return Err(Misfit::Port(port.value));
        }
    }
    Ok(())
}

/// Checks that the cores can be reserved and are free.
fn fits_cores(row: &NodeRow, demand: &Demand<'_>) -> Result<(), Misfit> {
    for core in demand.cores {
        let taken_over = usize::from(demand.handed_over_cores.contains(core));
        let is_duplicate = demand.cores.iter().filter(|other| *other == core).count() > 1;
        if is_duplicate || row.cores.count(*core) > taken_over || !row.reservable_cores().contains(core) {
            return Err(Misfit::Cores);
        }
    }
    Ok(())
}

/// Checks that the devices exist, are healthy and free.
fn fits_devices(row: &NodeRow, demand: &Demand<'_>) -> Result<(), Misfit> {
    for device in demand.devices {
        let times = |devices: &[AllocDevice]| devices.iter().filter(|other| other.is_same_device(device)).count();
        let is_held = row.devices.count(&device.model, &device.id) > times(demand.handed_over_devices);
        let mut present = row.device_groups().iter().filter(|group| group.model == device.model);
        let is_healthy = present.any(|group| group.instances.iter().any(|own| own.healthy && own.id == device.id));
        if times(demand.devices) > 1 || is_held || !is_healthy {
            return Err(Misfit::Devices);
        }
    }
    Ok(())
}

/// Checks that the host volumes exist, allow the requested access, and have no conflicting writer.
///
/// `planned` are uses that are not committed yet: `true` for those that are added, followed by `false` for those that
/// end. Volumes from the agent's configuration have no limit on writers. Dynamic ones must offer the requested
/// capability, and an allocation that requires to be the single writer excludes all other writers.
pub fn fits_volumes<'v>(
    row: &NodeRow,
    demand: &Demand<'_>,
    planned: impl Iterator<Item = (&'v VolumeAsk, bool)> + Clone,
) -> Result<(), Misfit> {
    for ask in demand.volumes {
        let Some(dynamic) = has_volume(row, ask)? else { continue };
        if ask.read_only {
            continue;
        }
        let mut writers = row.writers(&dynamic.name);
        for (other, is_added) in planned.clone().filter(|(other, _)| other.source == ask.source) {
            writers.count(other, is_added);
        }
        for other in demand.handed_over_volumes.iter().filter(|other| other.source == ask.source) {
            writers.count(other, false);
        }
        if writers.single > 0 || (ask.is_single_writer() && writers.all > 0) {
            return Err(Misfit::Volume);
        }
    }
    Ok(())
}

/// Checks that the node has a volume that allows this use, regardless of other users. Returns it if it is dynamic.
pub fn has_volume<'r>(row: &'r NodeRow, ask: &VolumeAsk) -> Result<Option<&'r HostVolume>, Misfit> {
    if let Some(node) = &row.node
        && let Some(configured) = node.described.configured_volume(&ask.source)
    {
        let is_allowed = (ask.read_only || !configured.read_only) && ask.accepts_configured(node.id);
        return if is_allowed { Ok(None) } else { Err(Misfit::Volume) };
    }
    let dynamic = row.dynamic_volume(&ask.source).filter(|volume| volume.allows(ask));
    dynamic.map(|volume| Some(&**volume)).ok_or(Misfit::Volume)
}

/// Whether the node's configuration reserves a port for the host.
pub fn is_reserved(row: &NodeRow, port: &AllocPort) -> bool {
    let Some(node) = &row.node else { return false };
    node.described.reserved.ports.contains(port.value)
        || node.described.resources.networks.iter().flat_map(|network| &network.addresses).any(|address| {
            address.reserved_ports.contains(port.value)
                && address.address.parse().is_ok_and(|ip: std::net::IpAddr| ip == port.address)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UsageView;
    use orch_model::testing::{alloc, job, node};
    use std::sync::Arc;

    #[test]
    fn a_core_is_reserved_by_one_allocation_at_a_time() {
        let mut described = node(1).description();
        described.resources.reservable_cores = vec![1, 2, 3];
        let node = Arc::new(node(1).described(described).build());
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [].into_iter());
        let mut row = view.row(&node.id).cloned().unwrap();
        row.cores = crate::usage::CoresInUse::of(&[2]);
        let asks = |cores: &[u16], handed_over_cores: &[u16]| {
            fits(&row, &Demand { cores, handed_over_cores, ..Demand::default() })
        };
        assert_eq!(asks(&[1, 3], &[]), Ok(()));
        assert_eq!(asks(&[1, 2], &[]), Err(Misfit::Cores), "2 is held");
        assert_eq!(asks(&[1, 2], &[2]), Ok(()), "2 is handed over");
        assert_eq!(asks(&[0], &[]), Err(Misfit::Cores), "0 is not reservable");
        assert_eq!(asks(&[3, 3], &[]), Err(Misfit::Cores));
    }

    #[test]
    fn a_device_is_given_to_one_allocation_at_a_time() {
        let mut described = node(1).devices("nvidia/gpu/T4", 3, &[]).description();
        described.resources.devices[0].instances[2].healthy = false;
        let node = Arc::new(node(1).described(described).build());
        let device =
            |model: &str, id: &str| AllocDevice { task: "app".into(), model: model.parse().unwrap(), id: id.into() };
        let gpu = |id| device("nvidia/gpu/T4", id);
        let mut holder = alloc(1, &Arc::new(job("gpu", 1)));
        holder.devices = Arc::from([gpu("1")]);
        let holder = Arc::new(holder);
        let view = UsageView::rebuild([&node].into_iter(), [].into_iter(), [&holder].into_iter());
        let row = view.row(&node.id).unwrap();
        let asks = |devices: &[AllocDevice], handed_over_devices: &[AllocDevice]| {
            fits(row, &Demand { devices, handed_over_devices, ..Demand::default() })
        };
        assert_eq!(asks(&[gpu("0")], &[]), Ok(()));
        assert_eq!(asks(&[gpu("0"), gpu("1")], &[]), Err(Misfit::Devices), "1 is held");
        assert_eq!(asks(&[gpu("0"), gpu("1")], &[gpu("1")]), Ok(()), "1 is handed over");
        assert_eq!(asks(&[gpu("0"), gpu("0")], &[]), Err(Misfit::Devices));
        assert_eq!(asks(&[gpu("2")], &[]), Err(Misfit::Devices), "2 is unhealthy");
        assert_eq!(asks(&[device("nvidia/gpu/A2", "0")], &[]), Err(Misfit::Devices), "there is no such model");
    }
}
