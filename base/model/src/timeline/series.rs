//! The slots of one group or machine, in each resolution.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::{Latencies, LatencyDigest, Resolution};

/// Versions whose requests are kept apart: a canary, its predecessor, and one that is still being replaced.
const VERSIONS: usize = 3;

/// Fine slots that are kept for each version: five minutes.
const VERSION_SLOTS: u32 = 10;

/// What has happened in one fine slot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// Mean CPU usage.
    pub khz: u64,
    /// Memory in use.
    pub kib: u64,
    pub restarts: u16,
    /// Errors and latencies of requests, by the version of the job that has answered.
    pub requests: Vec<(Option<u64>, u32, Latencies)>,
}

impl Activity {
    pub fn add_requests(&mut self, version: Option<u64>, errors: u32, latencies: Latencies) {
        match self.requests.iter_mut().find(|(known, ..)| *known == version) {
            Some((_, all_errors, all_latencies)) => {
                *all_errors = all_errors.saturating_add(errors);
                all_latencies.add(&latencies);
            }
            None => self.requests.push((version, errors, latencies)),
        }
    }
}

/// The sums of one slot. Usage is summed over time, so that slots can be added up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PackedSlot", into = "PackedSlot")]
pub struct Slot {
    pub number: u32,
    /// The time that the sums cover.
    pub seconds: u16,
    pub khz_seconds: u64,
    pub kib_seconds: u64,
    pub restarts: u16,
    pub requests: u32,
    pub errors: u32,
    pub latency: LatencyDigest,
}

/// Names of fields would be most of each file and answer.
type PackedSlot = (u32, u16, u64, u64, u16, u32, u32, u64, u64);

impl From<Slot> for PackedSlot {
    fn from(slot: Slot) -> Self {
        let Slot { number, seconds, khz_seconds, kib_seconds, restarts, requests, errors, latency } = slot;
        let half = |from: usize| u64::from_be_bytes(std::array::from_fn(|position| latency.0[from + position]));
        (number, seconds, khz_seconds, kib_seconds, restarts, requests, errors, half(0), half(8))
    }
}

impl From<PackedSlot> for Slot {
    fn from(packed: PackedSlot) -> Self {
        let (number, seconds, khz_seconds, kib_seconds, restarts, requests, errors, low_ranks, high_ranks) = packed;
        let latency = LatencyDigest((u128::from(low_ranks) << 64 | u128::from(high_ranks)).to_be_bytes());
        Self { number, seconds, khz_seconds, kib_seconds, restarts, requests, errors, latency }
    }
}

impl JsonSchema for Slot {
    fn schema_name() -> Cow<'static, str> {
        "TimelineSlot".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "array", "items": { "type": "integer" } })
    }
}

/// The slots of one resolution, oldest first. A slot without activity takes no room.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tier {
    slots: VecDeque<Slot>,
    /// The latencies of the newest slot. A digest that was made of a digest again and again would creep upwards.
    #[serde(skip)]
    open_latencies: Latencies,
}

impl Tier {
    pub fn since(&self, first: u32) -> Vec<Slot> {
        self.slots.iter().filter(|slot| slot.number >= first).copied().collect()
    }

    fn newest(&self) -> Option<u32> {
        self.slots.back().map(|slot| slot.number)
    }

    fn expire(&mut self, current: u32, kept: u32) {
        // A slot after the current one is from a clock that was wrong.
        let is_kept = |slot: &Slot| slot.number <= current && current - slot.number < kept;
        if self.slots.front().into_iter().chain(self.slots.back()).any(|slot| !is_kept(slot)) {
            self.slots.retain(is_kept);
            self.open_latencies = Latencies::default();
        }
    }

    fn add(&mut self, sums: Slot, latencies: &Latencies, kept: u32) {
        // A slot after this one is from a clock that was wrong.
        self.slots.retain(|slot| slot.number <= sums.number);
        if self.newest() != Some(sums.number) {
            // By number and not by age, so that a clock that jumps forward erases nothing.
            if self.slots.len() >= kept as usize {
                self.slots.pop_front();
            }
            if self.slots.len() == self.slots.capacity() {
                // Doubling would leave up to half of the memory unused.
                self.slots.reserve_exact(8);
            }
            self.slots.push_back(Slot { number: sums.number, ..Slot::default() });
            self.open_latencies = Latencies::default();
        }
        let Some(slot) = self.slots.back_mut() else { return };
        if self.open_latencies.requests() == 0 {
            // The agent may have been restarted within the slot.
            self.open_latencies.add_digest(slot.latency, slot.requests.into());
        }
        self.open_latencies.add(latencies);
        slot.seconds = slot.seconds.saturating_add(sums.seconds);
        slot.khz_seconds = slot.khz_seconds.saturating_add(sums.khz_seconds);
        slot.kib_seconds = slot.kib_seconds.saturating_add(sums.kib_seconds);
        slot.restarts = slot.restarts.saturating_add(sums.restarts);
        slot.requests = u32::try_from(self.open_latencies.requests()).unwrap_or(u32::MAX);
        slot.errors = slot.errors.saturating_add(sums.errors);
        slot.latency = self.open_latencies.digest();
    }
}

/// The past of one group or machine on one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    /// In the order of [`Resolution::ALL`].
    tiers: [Tier; 3],
    versions: BTreeMap<u64, Tier>,
    /// The newest fine slot.
    newest: u32,
}

impl Series {
    pub const fn tier(&self, resolution: Resolution) -> &Tier {
        &self.tiers[resolution as usize]
    }

    pub fn versions(&self) -> impl Iterator<Item = (u64, &Tier)> {
        self.versions.iter().map(|(version, tier)| (*version, tier))
    }

    /// The start of its oldest slot.
    pub fn oldest(&self) -> crate::Timestamp {
        let oldest = self.tier(Resolution::Coarse).slots.front();
        Resolution::Coarse.start_of(oldest.map_or(0, |slot| slot.number))
    }

    pub const fn newest(&self) -> u32 {
        self.newest
    }

    /// Adds the activity of `seconds` within a fine slot.
    pub fn add(&mut self, fine_slot: u32, seconds: u16, activity: &Activity) {
        let mut sums = Slot {
            seconds,
            khz_seconds: activity.khz.saturating_mul(seconds.into()),
            kib_seconds: activity.kib.saturating_mul(seconds.into()),
            restarts: activity.restarts,
            ..Slot::default()
        };
        let mut all_latencies = Latencies::default();
        for (version, errors, latencies) in &activity.requests {
            sums.errors = sums.errors.saturating_add(*errors);
            all_latencies.add(latencies);
            if let Some(version) = version {
                let own = Slot { number: fine_slot, seconds, errors: *errors, ..Slot::default() };
                let tier = self.versions.entry(*version).or_default();
                tier.add(own, latencies, VERSION_SLOTS);
                tier.open_latencies = Latencies::default();
            }
        }
        self.forget_versions(fine_slot);
        let time = Resolution::Fine.start_of(fine_slot);
        for (tier, resolution) in self.tiers.iter_mut().zip(Resolution::ALL) {
            tier.add(Slot { number: resolution.slot_at(time), ..sums }, &all_latencies, resolution.slots());
        }
        // A fine slot gets one addition, so its histogram is of no further use.
        self.tiers[Resolution::Fine as usize].open_latencies = Latencies::default();
        self.newest = fine_slot;
    }

    fn forget_versions(&mut self, fine_slot: u32) {
        self.versions.values_mut().for_each(|tier| tier.expire(fine_slot, VERSION_SLOTS));
        self.versions.retain(|_, tier| !tier.slots.is_empty());
        while self.versions.len() > VERSIONS {
            let least_recent = self.versions.iter().min_by_key(|(_, tier)| tier.newest()).map(|(version, _)| *version);
            self.versions.retain(|version, _| Some(*version) != least_recent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document;

    /// The first fine slot of an hour.
    const START: u32 = 60_000_000;

    fn requests(version: u64, seconds: f64, count: u64) -> Activity {
        let mut latencies = Latencies::default();
        latencies.record(seconds, count);
        Activity { requests: vec![(Some(version), 1, latencies)], ..Activity::default() }
    }

    /// A week of a busy group, whose latencies range from 0.1 ms to a minute and whose versions change all the time.
    fn full_series() -> Series {
        let mut latencies = Latencies::default();
        (0..77).for_each(|bucket| latencies.record(1e-4 * (f64::from(bucket) / 4.0).exp2(), 100));
        let mut series = Series::default();
        let week = Resolution::Fine.slot_at(Resolution::Coarse.start_of(Resolution::Coarse.slots()));
        // The slots that each tier still has at the end are all written.
        let is_needed = |slot: &u32| slot.is_multiple_of(20) || week - slot <= Resolution::Fine.slots();
        for slot in (0..week).filter(is_needed) {
            let requests = (0..5).map(|version| (Some(version), 300, latencies.clone())).collect();
            series.add(START + slot, 30, &Activity { khz: 8_000_000, kib: 16 << 20, restarts: 2, requests });
        }
        series
    }

    #[test]
    fn a_full_series_keeps_to_its_budget_in_memory_and_on_disk() {
        let series = full_series();
        let lengths = Resolution::ALL.map(|resolution| series.tier(resolution).slots.len());
        assert_eq!(lengths, [120, 144, 168]);
        let tiers = series.tiers.iter().chain(series.versions.values());
        let heap = tiers.map(|tier| {
            let buckets = if tier.open_latencies.requests() > 0 { 77 } else { 0 };
            size_of::<Tier>() + tier.slots.capacity() * size_of::<Slot>() + buckets * size_of::<(u8, u64)>()
        });
        let memory = size_of::<Series>() + heap.sum::<usize>();
        let disk = document::encode(&series).unwrap().len();
        assert!(memory <= 26 << 10 && disk <= 23 << 10, "{memory} bytes of memory, {disk} on disk");
    }

    #[test]
    fn a_coarse_slot_has_the_sums_and_percentiles_of_its_fine_slots_also_after_a_restart() {
        let mut series = Series::default();
        for slot in 0..20 {
            let activity = requests(1, if slot == 3 { 2.0 } else { 0.125 }, 100);
            series.add(START + slot, 30, &Activity { khz: 1000, restarts: 1, ..activity });
            if slot == 10 {
                series = document::decode(&document::encode(&series).unwrap()).unwrap();
            }
        }
        let [slot] = series.tier(Resolution::Medium).since(0)[..] else { panic!("{series:?}") };
        assert_eq!(
            (slot.seconds, slot.khz_seconds, slot.restarts, slot.requests, slot.errors),
            (600, 600_000, 20, 2000, 20)
        );
        let mut latencies = Latencies::default();
        latencies.add_digest(slot.latency, 2000);
        assert_eq!([90, 99].map(|rank| latencies.percentile_ms(rank)), [Some(125.0), Some(2000.0)]);
    }

    #[test]
    fn slots_from_a_clock_that_was_ahead_give_way() {
        let mut series = Series::default();
        for slot in [START, START + 50, START + 1] {
            series.add(slot, 30, &Activity::default());
        }
        let numbers: Vec<_> = series.tier(Resolution::Fine).since(0).iter().map(|slot| slot.number).collect();
        assert_eq!(numbers, [START, START + 1]);
    }

    #[test]
    fn the_versions_with_the_latest_requests_are_kept_apart() {
        let mut series = Series::default();
        for (slot, version) in (START..).zip([1, 2, 3, 1, 4]) {
            series.add(slot, 30, &requests(version, 0.1, 10));
        }
        assert_eq!(series.versions().map(|(version, _)| version).collect::<Vec<_>>(), [1, 3, 4]);
        series.add(START + 4 + VERSION_SLOTS, 30, &Activity::default());
        assert_eq!(series.versions().count(), 0);
    }
}
