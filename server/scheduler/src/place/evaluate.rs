//! Scores one node for another allocation, or finds the obstacle.

use orch_model::Allocation;
use orch_model::allocation::{AllocDevice, AllocPort};
use orch_model::node::DeviceModel;
use orch_model::operator::Algorithm;
use orch_model::plan::Misfit;
use orch_model::units::{Mhz, Usage};
use orch_state::NodeRow;
use orch_state::fits::{Demand, fits_space, fits_volumes};
use smallvec::SmallVec;

use super::group_context::GroupContext;
use super::reserved::Newcomer;
use crate::feasible::{DeviceChoice, DistinctScope, GroupRules};
use crate::obstacle::Obstacle;
use crate::ports::{PortUsage, static_ports_fit};
use crate::rank::{Candidate, NO_DELTA, NodeDelta, PlannedChanges, Scores, fit};

/// Changes to the room and score of a node that apply to one placement only.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeAdjustment<'a> {
    /// Resources that the predecessor on this node hands over.
    pub(super) handed_over: Usage,
    pub(super) handed_over_ports: &'a [AllocPort],
    pub(super) handed_over_cores: &'a [u16],
    pub(super) handed_over_devices: &'a [AllocDevice],
    pub(super) predecessor: Option<&'a Allocation>,
    /// Whether an allocation of the group leaves the node.
    pub(super) leaves: bool,
    pub(super) is_penalised: bool,
    /// The room that the predecessor on this node holds or keeps. No reservation has a claim to it.
    pub(super) own_room: Option<Usage>,
    /// Whether the instance's data is on this node. It does not leave that behind for a reservation.
    pub(super) is_home: bool,
    pub(super) is_preempting: bool,
}

/// Scores a node for another allocation, or returns the obstacle.
///
/// Distinct properties are not checked here: their limits apply to all nodes with the same value.
#[inline]
pub(super) fn evaluate(
    context: &GroupContext<'_>,
    algorithm: Algorithm,
    candidate: &Candidate<'_>,
    planned: &PlannedChanges,
    adjustment: &NodeAdjustment<'_>,
    cache: &mut FitCache,
) -> Result<Scores, Obstacle> {
    let rules = context.rules;
    let row = candidate.row;
    let delta = if candidate.delta == NO_DELTA { None } else { planned.get(candidate.delta) };
    if is_crowded(context, delta, adjustment) {
        return Err(Obstacle::DistinctHosts);
    }
    let (used, usage) = room(context, candidate, delta, adjustment)?;
    let used = used.saturating_sub(adjustment.handed_over).saturating_add(usage);
    let fit = cache.fit(algorithm, used, row.capacity);
    let is_penalised = adjustment.is_penalised || row.is_impaired;
    let mut scores = Scores::new(fit, collisions(context, delta, adjustment), rules.count, is_penalised);
    if !rules.affinities.is_empty() {
        scores.affinity = Some(context.inputs.affinity(candidate.row_id, candidate.class));
    }
    if !rules.devices.is_empty() {
        let is_free = free_devices(row, delta, adjustment);
        let choice = DeviceChoice::find(&rules.devices, row.device_groups(), is_free);
        scores.devices = choice.ok_or(Obstacle::Exhausted(Misfit::Devices))?.affinity;
    }
    if !context.spreads.is_empty() {
        scores.spread = context.spreads.boosts().get(candidate.combination as usize).copied();
    }
    Ok(scores)
}

/// Number of other allocations of the group on a node.
#[inline]
fn collisions(context: &GroupContext<'_>, delta: Option<&NodeDelta>, adjustment: &NodeAdjustment<'_>) -> u32 {
    delta.map_or(0, |delta| delta.group_count(context.group)).saturating_sub(u32::from(adjustment.leaves))
}

/// Whether `distinct_hosts` excludes a node.
#[inline]
pub(super) fn is_crowded(
    context: &GroupContext<'_>,
    delta: Option<&NodeDelta>,
    adjustment: &NodeAdjustment<'_>,
) -> bool {
    match context.rules.distinct {
        None => false,
        Some(DistinctScope::Group) => collisions(context, delta, adjustment) > 0,
        Some(DistinctScope::Job) => delta.map_or(0, NodeDelta::job_count) > u32::from(adjustment.leaves),
    }
}

/// The resources in use on a node, and those that the allocation would take, if there is room.
#[inline]
pub(super) fn room(
    context: &GroupContext<'_>,
    candidate: &Candidate<'_>,
    delta: Option<&NodeDelta>,
    adjustment: &NodeAdjustment<'_>,
) -> Result<(Usage, Usage), Obstacle> {
    let rules = context.rules;
    let row = candidate.row;
    if row.has_full_disk {
        return Err(Obstacle::FullDisk);
    }
    let (used, allocs) = match delta {
        None => (row.used, row.allocs),
        Some(delta) => (delta.used(row), row.allocs.saturating_add(delta.allocs)),
    };
    let usage = usage_on(rules, row);
    let asked = Demand {
        usage,
        handed_over: adjustment.handed_over,
        handed_over_ports: adjustment.handed_over_ports,
        ..Demand::default()
    };
    fits_space(row, used, allocs, &asked).map_err(Obstacle::Exhausted)?;
    if rules.ask.cores > 0 && lowest_cores(rules, row, delta, adjustment).is_none() {
        return Err(Obstacle::Exhausted(Misfit::Cores));
    }
    if !rules.ask.ports.is_empty() {
        static_ports_fit(&rules.ask.ports, &port_usage(row, delta, adjustment))?;
    }
    if !context.volumes.is_empty() {
        volumes_fit(context.volumes, row, delta, adjustment)?;
    }
    if context.reserved.concerns(row) && !adjustment.own_room.is_some_and(|own| usage.fits_in(own)) {
        context.reserved.check(&Newcomer {
            rules,
            volumes: &context.volumes.host,
            row,
            row_id: candidate.row_id,
            delta,
            used: used.saturating_sub(adjustment.handed_over).saturating_add(usage),
            allocs: allocs.saturating_add(u32::from(adjustment.handed_over == Usage::default())),
            is_home: adjustment.is_home,
            is_preempting: adjustment.is_preempting,
        })?;
    }
    Ok((used, usage))
}

/// Checks that the volumes are available.
pub(super) fn volumes_fit(
    needs: &super::VolumeNeeds<'_>,
    row: &NodeRow,
    delta: Option<&NodeDelta>,
    adjustment: &NodeAdjustment<'_>,
) -> Result<(), Obstacle> {
    let handed_over: Vec<_> = adjustment.predecessor.iter().flat_map(|old| old.host_volumes()).collect();
    let asked = Demand { volumes: &needs.host, handed_over_volumes: &handed_over, ..Demand::default() };
    let changes = delta.and_then(NodeDelta::exclusive);
    let (come, go) = changes.map_or((&[][..], &[][..]), |changes| (&changes.volumes, &changes.released_volumes));
    let planned = come.iter().map(|ask| (ask, true)).chain(go.iter().map(|ask| (ask, false)));
    fits_volumes(row, &asked, planned).map_err(|_| Obstacle::Volumes)?;
    if !needs.has_csi() {
        return Ok(());
    }
    let planned = changes.map_or(&[][..], |changes| &changes.csi_volumes);
    needs.csi_fits(row, planned, adjustment.predecessor.map(|old| old.id))
}

/// The resources of an allocation on a node; reserved cores count with the CPU speed of that node.
pub(super) fn usage_on(rules: &GroupRules, row: &NodeRow) -> Usage {
    let mut usage = rules.ask.usage;
    if rules.ask.cores > 0 {
        usage.cpu = usage.cpu.saturating_add(Mhz(row.core_speed().0.saturating_mul(rules.ask.cores)));
    }
    usage
}

/// The lowest free cores of a node, as many as requested; `None` if there are not enough.
pub(super) fn lowest_cores(
    rules: &GroupRules,
    row: &NodeRow,
    delta: Option<&NodeDelta>,
    adjustment: &NodeAdjustment<'_>,
) -> Option<SmallVec<[u16; 4]>> {
    let wanted = rules.ask.cores as usize;
    let times = |cores: &[u16], core: u16| cores.iter().filter(|other| **other == core).count();
    let changes = delta.and_then(NodeDelta::exclusive);
    let is_free = |core: &u16| {
        let (planned, released) =
            changes.map_or((0, 0), |changes| (times(&changes.cores, *core), times(&changes.released_cores, *core)));
        row.cores.count(*core) + planned <= released + times(adjustment.handed_over_cores, *core)
    };
    let mut free: SmallVec<[u16; 4]> = row.reservable_cores().iter().copied().filter(is_free).collect();
    free.sort_unstable();
    free.truncate(wanted);
    (free.len() == wanted).then_some(free)
}

/// Whether a device of a node is free for the placement.
pub(super) fn free_devices<'h>(
    row: &'h NodeRow,
    delta: Option<&'h NodeDelta>,
    adjustment: &'h NodeAdjustment<'_>,
) -> impl Fn(&DeviceModel, &str) -> bool + Copy + 'h {
    move |model, id| {
        let times =
            |devices: &[AllocDevice]| devices.iter().filter(|device| device.id == id && device.model == *model).count();
        let changes = delta.and_then(NodeDelta::exclusive);
        let (planned, released) =
            changes.map_or((0, 0), |changes| (times(&changes.devices), times(&changes.released_devices)));
        row.devices.count(model, id) + planned <= released + times(adjustment.handed_over_devices)
    }
}

pub(super) fn port_usage<'h>(
    row: &'h NodeRow,
    delta: Option<&'h NodeDelta>,
    adjustment: &NodeAdjustment<'h>,
) -> PortUsage<'h> {
    PortUsage {
        row,
        planned: delta.map_or(&[][..], |delta| &delta.ports),
        released: delta.map_or(&[][..], |delta| &delta.released),
        handed_over: adjustment.handed_over_ports,
    }
}

/// The last fit scores. A cluster has few sizes of nodes, and its empty nodes of one size score alike.
#[derive(Debug, Default)]
pub(super) struct FitCache {
    /// Usage, capacity and score.
    entries: [Option<(Usage, Usage, f64)>; 4],
    newest: usize,
}

impl FitCache {
    #[inline]
    fn fit(&mut self, algorithm: Algorithm, used: Usage, capacity: Usage) -> f64 {
        if let Some((.., score)) = self.entries.iter().flatten().find(|entry| entry.1 == capacity && entry.0 == used) {
            return *score;
        }
        let score = fit(algorithm, used, capacity);
        self.newest = (self.newest + 1) % self.entries.len();
        self.entries[self.newest] = Some((used, capacity, score));
        score
    }
}
