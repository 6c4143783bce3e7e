//! All series of a node, within a fixed budget.

use std::collections::BTreeMap;

use orch_model::timeline::{Activity, GroupId, GroupTimeline, NodeTimeline, Resolution, Series, TimelineQuery};
use serde::{Deserialize, Serialize};

/// Beyond this number, the groups that have not run for the longest time are forgotten.
pub(super) const MAX_GROUPS: usize = 1200;

/// What has happened on the node in one fine slot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) slot: u32,
    /// Less than the slot if the agent has started within it.
    pub(crate) seconds: u16,
    pub(crate) machine: Activity,
    /// The used part of the disk that has the allocations.
    #[serde(default)]
    pub(crate) disk_kib: Option<u64>,
    pub(crate) groups: Vec<(GroupId, Activity)>,
}

#[derive(Debug, Default)]
pub(super) struct Store {
    pub(super) machine: Series,
    pub(super) disk: Series,
    pub(super) groups: BTreeMap<GroupId, Series>,
}

impl Store {
    pub(super) fn apply(&mut self, Round { slot, seconds, machine, disk_kib, groups }: &Round) {
        self.machine.add(*slot, *seconds, machine);
        if let Some(kib) = *disk_kib {
            self.disk.add(*slot, *seconds, &Activity { kib, ..Activity::default() });
        }
        let (known, new): (Vec<_>, Vec<_>) = groups.iter().partition(|(id, _)| self.groups.contains_key(id));
        for (id, activity) in known {
            self.groups.get_mut(id).into_iter().for_each(|series| series.add(*slot, *seconds, activity));
        }
        self.make_room(*slot, new.len());
        for (id, activity) in new.into_iter().take(MAX_GROUPS.saturating_sub(self.groups.len())) {
            self.groups.entry(id.clone()).or_default().add(*slot, *seconds, activity);
        }
    }

    /// Forgets expired groups, and as many that had no activity in `slot` as `wanted` new ones need.
    fn make_room(&mut self, slot: u32, wanted: usize) {
        // The machine has a slot for all the time that has really passed, which a clock that jumps does not change.
        let oldest = self.machine.oldest();
        self.groups.retain(|_, series| Resolution::Fine.start_of(series.newest()) >= oldest);
        let excess = (self.groups.len() + wanted).saturating_sub(MAX_GROUPS);
        if excess == 0 {
            return;
        }
        let idle = self.groups.iter().filter(|(_, series)| series.newest() != slot);
        let mut idle: Vec<_> = idle.map(|(id, series)| (series.newest(), id.clone())).collect();
        idle.sort_unstable();
        for (_, id) in idle.into_iter().take(excess) {
            self.groups.remove(&id);
        }
    }

    pub(super) fn answer(&self, query: &TimelineQuery) -> NodeTimeline {
        let slots = |series: &Series| series.tier(query.resolution).since(query.first_slot);
        let first_fine_slot = Resolution::Fine.slot_at(query.resolution.start_of(query.first_slot));
        let found = query.groups.iter().flat_map(|wanted| {
            let of_job = self.groups.range(wanted..).take_while(|(id, _)| id.is_in_job_of(wanted));
            of_job.filter(|(id, _)| wanted.name.is_empty() || id.name == wanted.name)
        });
        let groups: Vec<_> = found
            .map(|(id, series)| GroupTimeline {
                name: id.name.clone(),
                slots: slots(series),
                versions: series.versions().map(|(version, tier)| (version, tier.since(first_fine_slot))).collect(),
            })
            .filter(|group| !group.slots.is_empty())
            .collect();
        // Servers ask many nodes that have never seen the job.
        let is_of_use = query.groups.is_none() || !groups.is_empty();
        let disk = if query.groups.is_none() { slots(&self.disk) } else { Vec::new() };
        NodeTimeline { machine: if is_of_use { slots(&self.machine) } else { Vec::new() }, disk, groups }
    }
}
