//! Changes to nodes by the current plan and by plans in flight.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_model::allocation::AllocDevice;
use orch_model::csi::VolumeKey;
use orch_model::units::Usage;
use orch_model::volume::VolumeAsk;
use orch_state::NodeRow;
use smallvec::SmallVec;

/// Index of a node without changes.
pub(crate) const NO_DELTA: u32 = u32::MAX;

/// Planned changes to one node.
#[derive(Debug, Clone)]
pub(crate) struct NodeDelta {
    pub(crate) row_id: u32,
    /// Resources of planned allocations.
    pub(crate) added: Usage,
    /// Resources that predecessors hand over to planned allocations.
    pub(crate) handed_over: Usage,
    /// Number of additional allocations.
    pub(crate) allocs: u32,
    /// Ports of planned allocations.
    pub(crate) ports: SmallVec<[(IpAddr, u16); 1]>,
    /// Ports that predecessors hand over to planned allocations.
    pub(crate) released: SmallVec<[(IpAddr, u16); 1]>,
    /// `None` for most jobs, because a plan may change thousands of nodes.
    exclusive: Option<Box<ExclusiveChanges>>,
    /// Number of the job's allocations that will run there, per group.
    live: SmallVec<[(u16, u32); 1]>,
}

/// Planned changes to what only one allocation can use at a time.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExclusiveChanges {
    pub(crate) cores: SmallVec<[u16; 4]>,
    pub(crate) released_cores: SmallVec<[u16; 4]>,
    pub(crate) devices: Vec<AllocDevice>,
    pub(crate) released_devices: Vec<AllocDevice>,
    /// Host volumes to which planned allocations write.
    pub(crate) volumes: Vec<VolumeAsk>,
    pub(crate) released_volumes: Vec<VolumeAsk>,
    /// CSI volumes of planned allocations, if the node limits their number.
    pub(crate) csi_volumes: Vec<VolumeKey>,
}

impl ExclusiveChanges {
    pub(crate) fn is_empty(&self) -> bool {
        let Self { cores, released_cores, devices, released_devices, volumes, released_volumes, csi_volumes } = self;
        cores.is_empty()
            && released_cores.is_empty()
            && devices.is_empty()
            && released_devices.is_empty()
            && volumes.is_empty()
            && released_volumes.is_empty()
            && csi_volumes.is_empty()
    }
}

impl NodeDelta {
    fn new(row_id: u32) -> Self {
        Self {
            row_id,
            added: Usage::default(),
            handed_over: Usage::default(),
            allocs: 0,
            ports: SmallVec::new(),
            released: SmallVec::new(),
            exclusive: None,
            live: SmallVec::new(),
        }
    }

    pub(crate) fn exclusive(&self) -> Option<&ExclusiveChanges> {
        self.exclusive.as_deref()
    }

    pub(crate) fn add_exclusive(&mut self, more: ExclusiveChanges) {
        if more.is_empty() {
            return;
        }
        let own = self.exclusive.get_or_insert_default();
        own.cores.extend(more.cores);
        own.released_cores.extend(more.released_cores);
        own.devices.extend(more.devices);
        own.released_devices.extend(more.released_devices);
        own.volumes.extend(more.volumes);
        own.csi_volumes.extend(more.csi_volumes);
        own.released_volumes.extend(more.released_volumes);
    }

    /// Resources in use after the changes.
    pub(crate) fn used(&self, row: &NodeRow) -> Usage {
        row.used.saturating_add(self.added).saturating_sub(self.handed_over)
    }

    pub(crate) fn group_count(&self, group: u16) -> u32 {
        self.live.iter().find(|(other, _)| *other == group).map_or(0, |(_, count)| *count)
    }

    pub(crate) fn job_count(&self) -> u32 {
        self.live.iter().map(|(_, count)| count).sum()
    }

    /// Number of the job's allocations that will run there, per group.
    pub(crate) fn live(&self) -> &[(u16, u32)] {
        &self.live
    }

    pub(crate) fn add_alloc(&mut self, group: u16) {
        match self.live.iter_mut().find(|(other, _)| *other == group) {
            Some((_, count)) => *count += 1,
            None => self.live.push((group, 1)),
        }
    }

    pub(crate) fn remove_alloc(&mut self, group: u16) {
        if let Some((_, count)) = self.live.iter_mut().find(|(other, _)| *other == group) {
            *count = count.saturating_sub(1);
        }
    }
}

/// Planned changes to all nodes.
#[derive(Debug, Default)]
pub(crate) struct PlannedChanges {
    deltas: Vec<NodeDelta>,
    by_row: BTreeMap<u32, u32>,
    /// Number of `deltas` that `by_row` contains.
    indexed: usize,
}

impl PlannedChanges {
    /// Indexes of the changes by row. New entries are indexed here, not in `open`, which placements call often.
    pub(crate) fn by_row(&mut self) -> &BTreeMap<u32, u32> {
        for (number, delta) in self.deltas.iter().enumerate().skip(self.indexed) {
            self.by_row.insert(delta.row_id, u32::try_from(number).unwrap_or(NO_DELTA));
        }
        self.indexed = self.deltas.len();
        &self.by_row
    }

    pub(crate) fn deltas(&self) -> &[NodeDelta] {
        &self.deltas
    }

    pub(crate) fn get(&self, number: u32) -> Option<&NodeDelta> {
        self.deltas.get(number as usize)
    }

    pub(crate) fn get_mut(&mut self, number: u32) -> Option<&mut NodeDelta> {
        self.deltas.get_mut(number as usize)
    }

    /// Adds an entry for a node that has none, and returns its index.
    pub(crate) fn open(&mut self, row_id: u32) -> u32 {
        self.deltas.push(NodeDelta::new(row_id));
        u32::try_from(self.deltas.len() - 1).unwrap_or(NO_DELTA)
    }

    /// The changes to a node, with a new entry if it has none.
    pub(crate) fn at(&mut self, row_id: u32) -> Option<&mut NodeDelta> {
        let number = match self.by_row().get(&row_id) {
            Some(number) => *number,
            None => self.open(row_id),
        };
        self.get_mut(number)
    }
}
