//! Adds the slots of several nodes up to curves.

use std::collections::BTreeMap;

use orch_api::timeline::{Curves, GroupCurves, Stats, VersionTraffic};
use orch_model::timeline::{GroupId, Latencies, NodeTimeline, Resolution, Slot, TimelineQuery};
use orch_model::units::float;
use orch_model::{Nanos, Timestamp};

use crate::error::Error;

/// The time that [`GroupCurves::versions`] covers, in fine slots.
const VERSION_SLOTS: u32 = 10;

/// The slots that a request asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    resolution: Resolution,
    first: u32,
    last: u32,
    /// The newest fine slot that has ended.
    last_fine: u32,
}

impl Window {
    pub(super) fn parse(since: &str, now: Timestamp) -> Result<Self, Error> {
        let period = if since.is_empty() { Some(Resolution::Fine.retention()) } else { Nanos::parse_with_days(since) };
        let found = period
            .filter(|period| *period > Nanos::ZERO)
            .and_then(|period| Some((period, Resolution::covering(period)?)));
        let (period, resolution) = found.ok_or_else(|| {
            Error::invalid(format!("since must be a duration up to a week, such as 30m, 6h or 7d, not {since:?}"))
        })?;
        let last_fine = Resolution::Fine.slot_at(now).saturating_sub(1);
        let last = resolution.slot_at(Resolution::Fine.start_of(last_fine));
        let count = period.to_std().as_secs().div_ceil(resolution.seconds().into()).max(1);
        let first = (last + 1).saturating_sub(u32::try_from(count).unwrap_or(1));
        Ok(Self { resolution, first, last, last_fine })
    }

    pub(super) const fn start(self) -> Timestamp {
        self.resolution.start_of(self.first)
    }

    pub(super) const fn query(self, groups: Option<GroupId>) -> TimelineQuery {
        TimelineQuery { groups, resolution: self.resolution, first_slot: self.first }
    }
}

/// One point of all curves.
#[derive(Debug, Clone, Default)]
struct Point {
    mhz: f64,
    mib: f64,
    restarts: f64,
    requests: f64,
    errors: f64,
    latencies: Latencies,
}

impl Point {
    /// `seconds` is the time for which the node has measured in the slot, which the newest slot has not filled yet.
    fn add(&mut self, slot: &Slot, seconds: u16) {
        let seconds = f64::from(seconds.max(1));
        self.mhz += float(slot.khz_seconds) / seconds / 1000.0;
        self.mib += float(slot.kib_seconds) / seconds / 1024.0;
        self.restarts += f64::from(slot.restarts);
        self.requests += f64::from(slot.requests) / seconds;
        self.errors += f64::from(slot.errors) / seconds;
        self.latencies.add_digest(slot.latency, slot.requests.into());
    }
}

/// Points by the number of their slot.
type Points = BTreeMap<u32, Point>;

#[derive(Debug, Default)]
struct GroupSums {
    points: Points,
    /// Errors and latencies by version.
    versions: BTreeMap<u64, (u64, Latencies)>,
}

#[derive(Debug)]
pub(super) struct Sums {
    window: Window,
    first_counted: u32,
    total: Points,
    disk: Points,
    groups: BTreeMap<String, GroupSums>,
    /// The newest slot that all nodes have ended. A node measures its tasks for some seconds after the end of a slot.
    last_complete: u32,
}

impl Sums {
    pub(super) const fn new(window: Window) -> Self {
        Self {
            window,
            first_counted: window.first,
            total: Points::new(),
            disk: Points::new(),
            groups: BTreeMap::new(),
            last_complete: window.last,
        }
    }

    pub(super) fn ignore_before(&mut self, time: Timestamp) {
        self.first_counted = self.first_counted.max(self.window.resolution.slot_at(time));
    }

    /// Returns the time for which the node's agent did not run, if there is any.
    pub(super) fn add_machine(&mut self, timeline: &NodeTimeline) -> Option<Nanos> {
        timeline.machine.iter().for_each(|slot| self.total.entry(slot.number).or_default().add(slot, slot.seconds));
        timeline.disk.iter().for_each(|slot| self.disk.entry(slot.number).or_default().add(slot, slot.seconds));
        self.gap(&timeline.machine, timeline.machine.first()?.number)
    }

    /// Returns the time for which the node's agent did not run since it has a part of the job, if there is any.
    pub(super) fn add_groups(&mut self, timeline: &NodeTimeline) -> Option<Nanos> {
        let measured: BTreeMap<_, _> = timeline.machine.iter().map(|slot| (slot.number, slot.seconds)).collect();
        let mut first_of_job = None;
        for group in &timeline.groups {
            let slots: BTreeMap<_, _> = group.slots.iter().map(|slot| (slot.number, slot)).collect();
            let Some((&first, _)) = slots.range(self.first_counted..).next() else { continue };
            first_of_job = Some(first.min(first_of_job.unwrap_or(first)));
            let sums = self.groups.entry(group.name.clone()).or_default();
            // A group that is absent from a slot that its node has measured has used nothing there.
            for (number, seconds) in measured.range(first..) {
                let slot = slots.get(number).map_or_else(Slot::default, |slot| **slot);
                sums.points.entry(*number).or_default().add(&slot, *seconds);
                self.total.entry(*number).or_default().add(&slot, *seconds);
            }
            for (version, slots) in &group.versions {
                for slot in
                    slots.iter().filter(|slot| slot.number.saturating_add(VERSION_SLOTS) > self.window.last_fine)
                {
                    let (errors, latencies) = sums.versions.entry(*version).or_default();
                    *errors += u64::from(slot.errors);
                    latencies.add_digest(slot.latency, slot.requests.into());
                }
            }
        }
        let first = first_of_job?;
        if timeline.machine.last()?.number.saturating_add(1) == self.window.last {
            self.last_complete = self.window.last - 1;
        }
        self.gap(&timeline.machine, first)
    }

    /// The slots from `first` on that a machine lacks. It may be about to end the last one.
    fn gap(&self, machine: &[Slot], first: u32) -> Option<Nanos> {
        let expected = first..self.window.last;
        let present = machine.iter().filter(|slot| expected.contains(&slot.number)).count();
        let absent = u32::try_from(expected.len().saturating_sub(present)).ok().filter(|absent| *absent > 0)?;
        Some(self.window.resolution.start_of(absent).since(Timestamp::NONE))
    }

    pub(super) fn into_stats(self) -> Stats {
        let groups = self.groups.iter().map(|(name, sums)| GroupCurves {
            name: name.clone(),
            curves: self.curves(&sums.points),
            versions: sums.versions.iter().map(version_traffic).collect(),
        });
        Stats {
            start: self.window.start().into(),
            step_seconds: self.window.resolution.seconds(),
            total: self.curves(&self.total),
            disk_mb: if self.disk.is_empty() { Vec::new() } else { self.curves(&self.disk).memory_mb },
            groups: groups.collect(),
            ..Stats::default()
        }
    }

    fn curves(&self, points: &Points) -> Curves {
        let curve = |value: &dyn Fn(&Point) -> Option<f64>| {
            let point = |number| points.get(&number).filter(|_| number <= self.last_complete);
            (self.window.first..=self.window.last).map(|number| value(point(number)?).map(rounded)).collect()
        };
        Curves {
            cpu: curve(&|point| Some(point.mhz)),
            memory_mb: curve(&|point| Some(point.mib)),
            restarts: curve(&|point| Some(point.restarts)),
            requests: curve(&|point| Some(point.requests)),
            errors: curve(&|point| Some(point.errors)),
            median_ms: curve(&|point| point.latencies.percentile_ms(50)),
            p95_ms: curve(&|point| point.latencies.percentile_ms(95)),
        }
    }
}

fn version_traffic((version, (errors, latencies)): (&u64, &(u64, Latencies))) -> VersionTraffic {
    VersionTraffic {
        version: *version,
        requests: latencies.requests(),
        errors: *errors,
        median_ms: latencies.percentile_ms(50).map_or(0.0, rounded),
        p95_ms: latencies.percentile_ms(95).map_or(0.0, rounded),
    }
}

/// One request in an hour is still more than nothing.
fn rounded(value: f64) -> f64 {
    (value * 10_000.0).round() / 10_000.0
}

#[cfg(test)]
mod tests {
    use orch_model::timeline::GroupTimeline;

    use super::*;

    /// The five fine slots from 1000 to 1004.
    fn window() -> Window {
        Window::parse("150s", Resolution::Fine.start_of(1005)).unwrap()
    }

    /// A node that has measured in some slots, and has had 10 MiB of the group in some of them.
    fn node(measured: &[u32], with_group: &[u32]) -> NodeTimeline {
        let slot = |number: &u32| Slot { number: *number, seconds: 30, kib_seconds: 30 * 10_240, ..Slot::default() };
        let group =
            GroupTimeline { name: "web".into(), slots: with_group.iter().map(slot).collect(), versions: Vec::new() };
        NodeTimeline { machine: measured.iter().map(slot).collect(), disk: Vec::new(), groups: vec![group] }
    }

    fn memory_and_gaps(nodes: &[NodeTimeline]) -> (Vec<Option<f64>>, Vec<Option<Nanos>>) {
        let mut sums = Sums::new(window());
        let gaps = nodes.iter().map(|node| sums.add_groups(node)).collect();
        (sums.into_stats().total.memory_mb, gaps)
    }

    const ALL: &[u32] = &[1000, 1001, 1002, 1003, 1004];

    #[test]
    fn a_group_has_no_points_before_it_began_and_zeros_after_it_ended() {
        let (memory, gaps) = memory_and_gaps(&[node(ALL, &[1001, 1002]), node(ALL, &[1002])]);
        assert_eq!((memory, gaps), (vec![None, Some(10.0), Some(20.0), Some(0.0), Some(0.0)], vec![None, None]));
    }

    #[test]
    fn a_time_without_an_agent_is_a_gap_and_no_zero() {
        let (memory, gaps) = memory_and_gaps(&[node(&[1000, 1003, 1004], &[1000, 1003, 1004])]);
        assert_eq!(memory, [Some(10.0), None, None, Some(10.0), Some(10.0)]);
        assert_eq!(gaps, [Some(Nanos::from_secs(60))]);
    }

    #[test]
    fn the_newest_point_waits_for_a_node_that_is_still_measuring() {
        let (memory, gaps) = memory_and_gaps(&[node(ALL, ALL), node(&ALL[..4], &ALL[..4])]);
        assert_eq!((&memory[3..], gaps), (&[Some(20.0), None][..], vec![None, None]));
    }

    #[test]
    fn a_slot_that_is_not_full_yet_has_the_rate_of_its_measured_time() {
        let mut sums =
            Sums::new(Window::parse("2h", Resolution::Medium.start_of(500).plus(Nanos::from_secs(70))).unwrap());
        let slot = Slot { number: 500, seconds: 60, requests: 120, ..Slot::default() };
        let group = GroupTimeline { slots: vec![slot], ..GroupTimeline::default() };
        sums.add_groups(&NodeTimeline { machine: vec![slot], disk: Vec::new(), groups: vec![group] });
        let requests = sums.into_stats().total.requests;
        assert_eq!((requests.len(), requests[11]), (12, Some(2.0)));
    }

    #[test]
    fn a_period_is_positive_and_at_most_a_week() {
        let is_valid = |since| Window::parse(since, Timestamp(1 << 60)).is_ok();
        assert!(["", "1s", "90m", "7d", "168h"].into_iter().all(is_valid));
        assert!(!["0s", "-1h", "8d", "d", "1", "99999999999d", "soon"].into_iter().any(is_valid));
    }
}
