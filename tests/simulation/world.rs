//! One or two regions, and the course of a scenario: steps, recovery, checks.

use crate::cluster::{Cluster, REGIONS};
use crate::invariants;
use crate::scenario::{Action, Feature, ROUND_MS, Scenario, Step};

/// Maximum time to settle after the faults.
const SETTLE_MS: u64 = 3_600_000;

/// Time in which a settled cluster must stay settled. Longer than the retention times of the garbage collector.
const SETTLED_MS: u64 = 300_000;

/// Interval at which regions poll each other.
const POLL_MS: u64 = 1000;

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) regions: Vec<Cluster>,
    now_ms: u64,
}

impl World {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let count = if scenario.features.contains(&Feature::Regions) { 2 } else { 1 };
        Self { regions: (0..count).map(|region| Cluster::new(scenario, region)).collect(), now_ms: 0 }
    }

    /// Panics if an invariant is violated.
    pub(crate) fn run(&mut self, scenario: &Scenario) {
        let is_rehearsal = |step: &&Step| matches!(step.action, Action::Rehearse(_));
        for round in scenario.steps.chunk_by(|one, next| one.round == next.round) {
            let began = self.now_ms;
            self.regions.iter_mut().for_each(|region| region.begin_faults(round[0].round));
            for step in round.iter().filter(|step| !is_rehearsal(step)) {
                self.run_until(began + step.at_ms);
                self.take(step);
            }
            self.run_until(began + ROUND_MS);
            self.regions.iter_mut().for_each(Cluster::repair_all);
            self.settle();
            for step in round.iter().filter(is_rehearsal) {
                self.take(step);
                self.settle();
            }
            if scenario.features.contains(&Feature::GarbageCollection) {
                // Garbage collection of finished objects must not cause new work.
                self.run_until(self.now_ms + SETTLED_MS);
                self.settle();
            }
            // So that the ticks and launches of the next round stay in place when shrinking shortens this one.
            self.run_until(self.now_ms.next_multiple_of(20_000));
        }
    }

    fn take(&mut self, step: &Step) {
        let region = usize::from(step.dice.is_multiple_of(2)) % self.regions.len();
        self.regions[region].take(step);
    }

    fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            self.now_ms = (self.now_ms + 1).next_multiple_of(POLL_MS).min(end_ms);
            self.regions.iter_mut().for_each(|region| region.run_until(self.now_ms));
            if let [west, east] = &mut self.regions[..]
                && self.now_ms.is_multiple_of(POLL_MS)
            {
                west.poll(east);
                east.poll(west);
            }
        }
    }

    fn settle(&mut self) {
        let deadline = self.now_ms + SETTLE_MS;
        // Twice in a row, so that all periodic tasks have seen the state.
        let mut calm = 0;
        while calm < 2 {
            self.run_until((self.now_ms + 1).next_multiple_of(POLL_MS));
            calm += 1;
            if let Some(reason) = self.regions.iter().find_map(Cluster::unsettled) {
                assert!(self.now_ms < deadline, "the cluster does not settle: {reason}");
                calm = 0;
            }
        }
        self.regions.iter_mut().for_each(invariants::settled);
    }

    /// What the operator and the world have done, a line each.
    pub(crate) fn story(&self) -> String {
        self.merged(|region| region.trace.story.iter().collect())
    }

    pub(crate) fn trace(&self) -> String {
        self.merged(|region| region.trace.events.iter().collect())
    }

    fn merged(&self, lines_of: fn(&Cluster) -> Vec<&(u64, String)>) -> String {
        let mut lines = Vec::new();
        for (region, name) in self.regions.iter().zip(REGIONS) {
            let place = if self.regions.len() > 1 { name } else { "" };
            let timed =
                |(ms, text): &(u64, String)| (*ms, format!("{:>5}.{:03}s {place} {text}", ms / 1000, ms % 1000));
            lines.extend(lines_of(region).into_iter().map(timed));
        }
        lines.sort_by_key(|(ms, _)| *ms);
        lines.into_iter().map(|(_, line)| line).collect::<Vec<_>>().join("\n")
    }
}
