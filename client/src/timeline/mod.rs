//! The past of this node's machine and groups, for charts.
//!
//! The sampler ends a round in each fine slot. Between two rounds, requests are collected here.

mod file;
mod store;

use std::collections::BTreeMap;
use std::path::Path;

use orch_failure::OutageLog;
use orch_model::timeline::{Activity, GroupId, GroupRequests, NodeTimeline, TimelineQuery};
use parking_lot::Mutex;
use tracing::warn;

pub(crate) use self::file::FILE;
use self::file::TimelineFile;
pub(crate) use self::store::Round;
use self::store::{MAX_GROUPS, Store};

#[derive(Debug)]
pub(crate) struct Timeline {
    store: Mutex<Store>,
    /// The requests since the last round.
    requests: Mutex<BTreeMap<GroupId, Activity>>,
    /// `None` on a node that keeps its past only in memory.
    file: Option<Mutex<(TimelineFile, OutageLog)>>,
}

impl Timeline {
    /// A missing or damaged file gives as much of the past as can be read.
    pub(crate) fn open(state_dir: &Path, is_saved: bool) -> Self {
        let file = is_saved.then(|| TimelineFile::new(state_dir));
        let store = file.as_ref().map(TimelineFile::load).unwrap_or_default();
        let file = file.map(|file| Mutex::new((file, OutageLog::default())));
        Self { store: Mutex::new(store), requests: Mutex::default(), file }
    }

    pub(crate) fn record_requests(&self, reports: Vec<GroupRequests>) {
        let mut requests = self.requests.lock();
        for GroupRequests { group, version, errors, latencies } in reports {
            if requests.len() < MAX_GROUPS || requests.contains_key(&group) {
                requests.entry(group).or_default().add_requests(version, errors, latencies);
            }
        }
    }

    /// The groups that have had requests since the last call.
    pub(crate) fn take_requests(&self) -> BTreeMap<GroupId, Activity> {
        std::mem::take(&mut *self.requests.lock())
    }

    /// Blocks while it writes the file.
    pub(crate) fn record(&self, round: &Round) {
        self.store.lock().apply(round);
        let Some(file) = &self.file else { return };
        let (file, outage) = &mut *file.lock();
        let saved = file.save(round, &self.store);
        outage.record(&saved, |error| warn!(%error, "cannot save the history for charts"));
    }

    pub(crate) fn answer(&self, query: &TimelineQuery) -> NodeTimeline {
        self.store.lock().answer(query)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use orch_model::timeline::Resolution;

    use super::*;

    fn group(job: &str, created: u64) -> GroupId {
        GroupId { namespace: "default".into(), job: job.into(), created, name: "web".into() }
    }

    fn round(slot: u32, groups: impl IntoIterator<Item = GroupId>) -> Round {
        let activity = Activity { kib: 1024, ..Activity::default() };
        let groups = groups.into_iter().map(|group| (group, activity.clone())).collect();
        Round { slot, seconds: 30, machine: activity, disk_kib: Some(7), groups }
    }

    fn slots(timeline: &Timeline, group: GroupId) -> Vec<u32> {
        let answer = timeline.answer(&TimelineQuery { groups: Some(group), ..TimelineQuery::default() });
        answer.groups.iter().flat_map(|group| &group.slots).map(|slot| slot.number).collect()
    }

    #[test]
    fn each_round_outlives_a_killed_agent_and_a_torn_one_costs_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Timeline::open(directory.path(), true);
        let timeline = open();
        (1..=3).for_each(|slot| timeline.record(&round(slot, [group("shop", 5)])));
        assert_eq!(slots(&open(), group("shop", 5)), [1, 2, 3]);

        let path = directory.path().join(FILE);
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 5]).unwrap();
        open().record(&round(4, [group("shop", 5)]));
        assert_eq!(slots(&open(), group("shop", 5)), [1, 2, 4]);

        fs::write(&path, [0xff; 64]).unwrap();
        assert_eq!(slots(&open(), group("shop", 5)), [0; 0]);
    }

    #[test]
    fn a_node_that_does_not_save_writes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let timeline = Timeline::open(directory.path(), false);
        timeline.record(&round(1, [group("shop", 5)]));
        assert_eq!((slots(&timeline, group("shop", 5)), fs::read_dir(directory.path()).unwrap().count()), (vec![1], 0));
    }

    #[test]
    fn a_job_gets_neither_the_past_of_a_purged_job_nor_that_of_another_namespace() {
        let timeline = Timeline::open(Path::new(""), false);
        timeline.record(&round(1, [group("shop", 5), GroupId { namespace: "other".into(), ..group("shop", 9) }]));
        timeline.record(&round(2, [group("shop", 9), group("shop2", 9)]));
        assert_eq!(slots(&timeline, GroupId { name: String::new(), ..group("shop", 9) }), [2]);
    }

    #[test]
    fn beyond_the_limit_groups_that_have_ended_make_room_and_running_ones_keep_their_past() {
        let timeline = Timeline::open(Path::new(""), false);
        let running = || (1..MAX_GROUPS).map(|number| group(&format!("z{number}"), 1));
        timeline.record(&round(1, running().chain([group("ended", 1)])));
        timeline.record(&round(2, [group("a", 1), group("b", 1)].into_iter().chain(running())));
        let found = ["ended", "a", "b", "z1"].map(|job| slots(&timeline, group(job, 1)));
        assert_eq!(found, [vec![], vec![2], vec![], vec![1, 2]]);

        let week_later = 2 + Resolution::Fine.slot_at(Resolution::Coarse.start_of(Resolution::Coarse.slots()));
        timeline.record(&round(week_later, []));
        assert_eq!(slots(&timeline, group("z1", 1)), [1, 2], "the clock has only jumped");
        let coarse = Resolution::Fine.slot_at(Resolution::Coarse.start_of(1));
        (1..=Resolution::Coarse.slots()).for_each(|slot| timeline.record(&round(week_later + slot * coarse, [])));
        assert_eq!(slots(&timeline, group("z1", 1)), [0; 0]);
    }
}
