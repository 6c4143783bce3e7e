//! Finds the best feasible node for each placement of a group.

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};

use orch_model::seed::Seed;
use orch_state::NodeRow;

use super::limits::{PropertyLimits, PropertyValue};
use super::planned_changes::NO_DELTA;
use super::score::BaseScore;
use crate::feasible::NodeTable;
use crate::points::{Points, Total};

/// Number of placements up to which a scan over all nodes is cheaper than heaps.
const SCAN_LIMIT: usize = 4;

/// Largest number of scores in a base score: fit, collisions, affinities and device affinities.
const MAX_SCORES: usize = 4;

/// A feasible node.
#[derive(Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) row: &'a NodeRow,
    pub(crate) row_id: u32,
    pub(crate) class: u32,
    /// Index of its planned changes, or [`NO_DELTA`].
    pub(crate) delta: u32,
    /// Index of its combination of spread values.
    pub(crate) combination: u32,
    pub(crate) base_score: BaseScore,
    /// Whether the candidate is in no heap, because a distinct property has reached its limit.
    is_parked: bool,
}

impl<'a> Candidate<'a> {
    pub(crate) const fn new(row: &'a NodeRow, row_id: u32, class: u32, combination: u32) -> Self {
        Self { row, row_id, class, delta: NO_DELTA, combination, base_score: BaseScore::NO_ROOM, is_parked: false }
    }
}

/// The candidates of a group, ordered by score.
///
/// Changes of spread boosts do not reorder candidates with the same combination of spread values and the same number of
/// scores. Each such bucket has a heap, and the best candidate is the best of their heads.
#[derive(Debug)]
pub(crate) struct Ranking<'a, 't> {
    candidates: Vec<Candidate<'a>>,
    /// `MAX_SCORES` heaps for each combination of spread values; empty if every placement scans all candidates.
    buckets: Vec<BinaryHeap<HeapEntry>>,
    /// Parked candidates, by the value that has reached its limit.
    parked: BTreeMap<PropertyValue, Vec<u32>>,
    /// Upper bound of the scores of pruned nodes; `None` if no node was pruned.
    pruned_below: Option<Total>,
    table: &'t NodeTable,
    seed: Seed,
}

/// A candidate in a heap; stale once the base score of the candidate has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HeapEntry {
    /// Base score as an integer that sorts in the same order.
    own: u64,
    tie: u64,
    candidate: u32,
}

impl Ord for HeapEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.own, self.tie, other.candidate).cmp(&(other.own, other.tie, self.candidate))
    }
}

impl PartialOrd for HeapEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<'a, 't> Ranking<'a, 't> {
    /// Ranks `candidates`, sorted by row, for `placements` placements over `combinations` combinations of spread
    /// values.
    pub(crate) fn new(
        candidates: Vec<Candidate<'a>>,
        placements: usize,
        combinations: usize,
        table: &'t NodeTable,
        seed: Seed,
    ) -> Self {
        let mut ranking =
            Self { candidates, buckets: Vec::new(), parked: BTreeMap::new(), pruned_below: None, table, seed };
        if placements <= SCAN_LIMIT {
            return ranking;
        }
        let mut entries: Vec<Vec<HeapEntry>> = Vec::new();
        entries.resize_with(combinations.max(1) * MAX_SCORES, Vec::new);
        for (candidate, number) in ranking.candidates.iter().zip(0_u32..) {
            let bucket = bucket_of(candidate).and_then(|bucket| entries.get_mut(bucket));
            if let Some(bucket) = bucket {
                let tie = ranking.tie(candidate.row_id);
                bucket.push(HeapEntry { own: candidate.base_score.own.ordered(), tie, candidate: number });
            }
        }
        ranking.buckets = entries.into_iter().map(BinaryHeap::from).collect();
        ranking
    }

    /// Records that feasible nodes with lower scores than this were pruned.
    pub(crate) fn with_pruned(self, pruned_below: Option<Total>) -> Self {
        Self { pruned_below, ..self }
    }

    /// Whether a pruned node may be better than the best candidate.
    pub(crate) fn may_have_pruned_better(&self, best: Option<Total>) -> bool {
        self.pruned_below.is_some_and(|pruned_below| best.is_none_or(|best| best < pruned_below))
    }

    /// Decides between nodes of equal score: the highest wins.
    pub(crate) fn tie(&self, row_id: u32) -> u64 {
        self.table.ids.get(row_id as usize).map_or(0, |id| self.seed.rank(id.as_uuid()))
    }

    pub(crate) fn candidates(&self) -> &[Candidate<'a>] {
        &self.candidates
    }

    pub(crate) fn get(&self, number: u32) -> Option<&Candidate<'a>> {
        self.candidates.get(number as usize)
    }

    pub(crate) fn get_mut(&mut self, number: u32) -> Option<&mut Candidate<'a>> {
        self.candidates.get_mut(number as usize)
    }

    /// Index of the candidate on a row.
    pub(crate) fn find(&self, row_id: u32) -> Option<u32> {
        let at = self.candidates.binary_search_by_key(&row_id, |candidate| candidate.row_id).ok()?;
        u32::try_from(at).ok()
    }

    /// The best candidate that has room and is within all limits, except those in `without`. `boosts` holds the spread
    /// boost of each combination of values.
    pub(crate) fn best(&mut self, without: &[u32], boosts: &[Points], limits: &PropertyLimits<'_>) -> Option<u32> {
        if self.buckets.is_empty() {
            self.best_of_all(without, boosts, limits)
        } else {
            self.best_of_heads(without, boosts, limits)
        }
    }

    fn best_of_all(&self, without: &[u32], boosts: &[Points], limits: &PropertyLimits<'_>) -> Option<u32> {
        let mut best: Option<(u32, Total, Option<u64>)> = None;
        for (candidate, number) in self.candidates.iter().zip(0_u32..) {
            if !candidate.base_score.has_room() {
                continue;
            }
            let total = candidate.base_score.total(boost_of(boosts, candidate.combination));
            if best.is_some_and(|(_, leading, _)| total < leading)
                || without.contains(&number)
                || limits.exhausted_value(candidate.row_id, candidate.class).is_some()
            {
                continue;
            }
            match &mut best {
                Some((leader, leading, tie)) if total == *leading => {
                    let own = self.tie(candidate.row_id);
                    let theirs = tie.unwrap_or_else(|| self.get(*leader).map_or(0, |leader| self.tie(leader.row_id)));
                    if own > theirs {
                        best = Some((number, total, Some(own)));
                    } else {
                        *tie = Some(theirs);
                    }
                }
                Some(_) | None => best = Some((number, total, None)),
            }
        }
        best.map(|(number, ..)| number)
    }

    fn best_of_heads(&mut self, without: &[u32], boosts: &[Points], limits: &PropertyLimits<'_>) -> Option<u32> {
        let mut best: Option<(Total, u64, u32)> = None;
        let mut aside: Vec<(usize, HeapEntry)> = Vec::new();
        for bucket in 0..self.buckets.len() {
            let combination = u32::try_from(bucket / MAX_SCORES).unwrap_or(u32::MAX);
            let boost = boost_of(boosts, combination);
            let count = u8::try_from(bucket % MAX_SCORES).unwrap_or(u8::MAX).saturating_add(1);
            while let Some(entry) = self.buckets.get(bucket).and_then(BinaryHeap::peek).copied() {
                let own = Points::from_ordered(entry.own);
                let total = BaseScore { own, count }.total(boost);
                if best.is_some_and(|(leading, tie, _)| (total, entry.tie) < (leading, tie)) {
                    break;
                }
                if !self.is_current(entry, own, count) {
                    self.pop(bucket);
                } else if without.contains(&entry.candidate) {
                    aside.extend(self.pop(bucket).map(|entry| (bucket, entry)));
                } else if let Some(value) = self.exhausted_value(entry.candidate, limits) {
                    self.pop(bucket);
                    self.park(entry.candidate, value);
                } else {
                    best = Some((total, entry.tie, entry.candidate));
                    break;
                }
            }
        }
        for (bucket, entry) in aside {
            if let Some(heap) = self.buckets.get_mut(bucket) {
                heap.push(entry);
            }
        }
        best.map(|(_, _, number)| number)
    }

    fn pop(&mut self, bucket: usize) -> Option<HeapEntry> {
        self.buckets.get_mut(bucket)?.pop()
    }

    /// Whether an entry matches the current state of its candidate.
    fn is_current(&self, entry: HeapEntry, own: Points, count: u8) -> bool {
        let candidate = self.get(entry.candidate);
        candidate.is_some_and(|known| known.base_score == BaseScore { own, count } && !known.is_parked)
    }

    fn exhausted_value(&self, number: u32, limits: &PropertyLimits<'_>) -> Option<PropertyValue> {
        if limits.is_empty() {
            return None;
        }
        let candidate = self.get(number)?;
        limits.exhausted_value(candidate.row_id, candidate.class)
    }

    /// Removes a candidate from the heaps until `value` is available again.
    fn park(&mut self, number: u32, value: PropertyValue) {
        if let Some(candidate) = self.candidates.get_mut(number as usize) {
            candidate.is_parked = true;
            self.parked.entry(value).or_default().push(number);
        }
    }

    /// Returns the candidates that waited for `value` to the heaps.
    pub(crate) fn unpark(&mut self, value: PropertyValue) {
        for number in self.parked.remove(&value).unwrap_or_default() {
            let Some(candidate) = self.candidates.get_mut(number as usize) else { continue };
            candidate.is_parked = false;
            self.push(number);
        }
    }

    /// Adds a candidate to the heap of its bucket, if it has room.
    fn push(&mut self, number: u32) {
        let Some(candidate) = self.get(number) else { return };
        let entry =
            HeapEntry { own: candidate.base_score.own.ordered(), tie: self.tie(candidate.row_id), candidate: number };
        let bucket = bucket_of(candidate);
        if let Some(heap) = bucket.and_then(|bucket| self.buckets.get_mut(bucket)) {
            heap.push(entry);
        }
    }

    /// Updates the base score of a candidate.
    pub(crate) fn rescore(&mut self, number: u32, base_score: BaseScore) {
        let Some(candidate) = self.candidates.get_mut(number as usize) else { return };
        if candidate.base_score == base_score {
            return;
        }
        let before = bucket_of(candidate);
        candidate.base_score = base_score;
        let after = bucket_of(candidate);
        let row_id = candidate.row_id;
        let is_parked = candidate.is_parked;
        if self.buckets.is_empty() || is_parked {
            return;
        }
        let entry = HeapEntry { own: base_score.own.ordered(), tie: self.tie(row_id), candidate: number };
        // The candidate that was just chosen heads its heap: its entry is replaced or removed now, so that it does not
        // go stale.
        if let Some(heap) = before.and_then(|bucket| self.buckets.get_mut(bucket))
            && let Some(mut first) = heap.peek_mut()
            && first.candidate == number
        {
            if before == after {
                *first = entry;
                return;
            }
            PeekMut::pop(first);
        }
        if let Some(heap) = after.and_then(|bucket| self.buckets.get_mut(bucket)) {
            heap.push(entry);
        }
    }
}

/// Index of a candidate's bucket; `None` if it has no room.
fn bucket_of(candidate: &Candidate<'_>) -> Option<usize> {
    let count = usize::from(candidate.base_score.count).checked_sub(1)?;
    Some(candidate.combination as usize * MAX_SCORES + count)
}

fn boost_of(boosts: &[Points], combination: u32) -> Points {
    boosts.get(combination as usize).copied().unwrap_or_default()
}
