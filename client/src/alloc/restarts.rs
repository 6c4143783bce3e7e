//! Counts the restarts of tasks between two rounds of the timeline.

use std::collections::BTreeMap;

use orch_model::allocation::{EventKind, TaskEvent};
use orch_model::timeline::GroupId;
use orch_model::{AllocId, Timestamp};

use super::registry::AllocView;

#[derive(Debug)]
pub(super) struct RestartCounter {
    /// The restarts of each allocation at the last count.
    totals: BTreeMap<AllocId, u32>,
    counted_at: Timestamp,
}

impl RestartCounter {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { totals: BTreeMap::new(), counted_at: now }
    }

    /// The restarts since the last call, for the groups that have had any.
    pub(super) fn count(&mut self, views: &[AllocView], now: Timestamp) -> BTreeMap<GroupId, u16> {
        let previous = std::mem::take(&mut self.totals);
        let since = std::mem::replace(&mut self.counted_at, now);
        let mut groups = BTreeMap::<GroupId, u16>::new();
        for view in views {
            let total: u32 = view.tasks.iter().map(|task| task.restarts).sum();
            let is_new_restart =
                |event: &&TaskEvent| event.time > since && matches!(event.kind, EventKind::Restarting { .. });
            let added = match previous.get(&view.alloc.id) {
                Some(before) => total.saturating_sub(*before) as usize,
                // After a start of the agent, the total includes restarts that its predecessor has counted.
                None => view.tasks.iter().flat_map(|task| &task.events).filter(is_new_restart).count(),
            };
            self.totals.insert(view.alloc.id, total);
            if added > 0 {
                let count = groups.entry(GroupId::new(&view.alloc.job, view.alloc.group_name())).or_default();
                *count = count.saturating_add(u16::try_from(added).unwrap_or(u16::MAX));
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::{ClientStatus, TaskState};
    use orch_model::{Nanos, testing};

    use super::*;

    fn view(restarts: u32, times: &[i64]) -> AllocView {
        let kind = EventKind::Restarting { reason: "".into(), delay: Nanos::ZERO };
        let events = times.iter().map(|time| TaskEvent::new(Timestamp(*time), kind.clone())).collect();
        AllocView {
            alloc: Arc::new(testing::alloc(1, &Arc::new(testing::job("shop", 1)))),
            runner: None,
            status: ClientStatus::Running,
            tasks: Arc::from([TaskState { restarts, events, ..TaskState::default() }]),
            collected: false,
        }
    }

    #[test]
    fn each_restart_counts_once_also_across_a_start_of_the_agent() {
        let mut counter = RestartCounter::new(Timestamp(100));
        let mut count = |view, now| counter.count(&[view], Timestamp(now)).into_values().sum::<u16>();
        assert_eq!(count(view(7, &[90, 110]), 130), 1);
        assert_eq!(count(view(7, &[90, 110]), 160), 0);
        assert_eq!(count(view(27, &[189]), 190), 20, "more than the events that are kept");
    }
}
