//! Spreads of the group that is being placed: allocations per value so far, and the resulting boosts.

use std::collections::BTreeMap;

use crate::feasible::{NO_VALUE, RankingInputs, SpreadRule, even_boost};
use crate::points::Points;

/// The spreads of a group, with its allocations counted per value.
#[derive(Debug)]
pub(crate) struct Spreads<'r> {
    spreads: Vec<SpreadCounts<'r>>,
    inputs: &'r RankingInputs,
    /// Sum of the boosts of all spreads, for each combination of values.
    boosts: Vec<Points>,
    is_stale: bool,
}

/// The allocations and the boost of each value of one spread.
#[derive(Debug)]
struct SpreadCounts<'r> {
    rule: &'r SpreadRule,
    values: &'r [String],
    used: Vec<u32>,
    boosts: Vec<Points>,
    /// Desired allocations per value, where the spread has explicit targets.
    desired: Vec<Option<f64>>,
    /// Whether a value has a target of 0, so that its boost depends on the boosts of all other values.
    has_zero_target: bool,
    /// Number of values by how many allocations they have; unused values are left out.
    values_by_use: BTreeMap<u32, u32>,
    /// The least and most allocations on a value in use when `boosts` were computed.
    bounds: Option<(u32, u32)>,
    is_stale: bool,
}

impl<'r> Spreads<'r> {
    /// The spreads of a group without allocations.
    pub(crate) fn new(rules: &'r [SpreadRule], inputs: &'r RankingInputs) -> Self {
        let spreads =
            rules.iter().zip(&inputs.spread_values).map(|(rule, values)| SpreadCounts::new(rule, values)).collect();
        Self { spreads, inputs, boosts: vec![Points::ZERO; inputs.combinations.len()], is_stale: true }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spreads.is_empty()
    }

    /// Adds or removes an allocation on a node with the given combination of values.
    pub(crate) fn count(&mut self, combination: u32, is_added: bool) {
        if self.spreads.is_empty() {
            return;
        }
        let Some(values) = self.inputs.combinations.get(combination as usize) else { return };
        for (spread, value) in self.spreads.iter_mut().zip(values).filter(|(_, value)| **value != NO_VALUE) {
            spread.count(*value, is_added);
        }
        self.is_stale = true;
    }

    /// Recomputes the boosts if counts have changed. A node that lacks an attribute gets -1 for it.
    pub(crate) fn refresh(&mut self) {
        if !self.is_stale {
            return;
        }
        for spread in &mut self.spreads {
            spread.refresh();
        }
        let spreads = &self.spreads;
        let boost_of = |(spread, value): (&SpreadCounts<'_>, &u32)| spread.boosts.get(*value as usize).copied();
        for (boost, values) in self.boosts.iter_mut().zip(&self.inputs.combinations) {
            let parts = spreads.iter().zip(values).map(boost_of);
            *boost = parts.fold(Points::ZERO, |sum, part| sum.plus(part.unwrap_or(Points::MINUS_ONE)));
        }
        self.is_stale = false;
    }

    /// The boost of each combination of values, as of the last `refresh`.
    pub(crate) fn boosts(&self) -> &[Points] {
        &self.boosts
    }
}

impl<'r> SpreadCounts<'r> {
    fn new(rule: &'r SpreadRule, values: &'r [String]) -> Self {
        let desired: Vec<_> = values.iter().map(|value| rule.desired(value)).collect();
        Self {
            rule,
            values,
            used: vec![0; values.len()],
            boosts: Vec::new(),
            has_zero_target: desired.iter().flatten().any(|desired| *desired <= 0.0),
            desired,
            values_by_use: BTreeMap::new(),
            bounds: None,
            is_stale: true,
        }
    }

    /// Adds or removes an allocation on a value. Only its own boost is updated, unless others depend on the change.
    fn count(&mut self, value: u32, is_added: bool) {
        let Some(used) = self.used.get_mut(value as usize) else { return };
        let before = *used;
        *used = if is_added { before.saturating_add(1) } else { before.saturating_sub(1) };
        let now = *used;
        if self.rule.is_even() {
            self.move_value(before, now);
            if self.bounds != self.current_bounds() {
                self.is_stale = true;
            } else if let Some(boost) = self.boosts.get_mut(value as usize) {
                *boost = even_boost(now, self.bounds);
            }
        } else if self.has_zero_target {
            self.is_stale = true;
        } else if let Some(boost) = self.boosts.get_mut(value as usize) {
            let desired = self.desired.get(value as usize).copied().flatten();
            *boost = self.rule.boost(desired, now).unwrap_or(Points::MINUS_ONE);
        }
    }

    /// Updates `values_by_use` after the allocations of a value changed from `before` to `now`.
    fn move_value(&mut self, before: u32, now: u32) {
        if let Some(values) = self.values_by_use.get_mut(&before) {
            *values -= 1;
            if *values == 0 {
                self.values_by_use.remove(&before);
            }
        }
        if now > 0 {
            *self.values_by_use.entry(now).or_default() += 1;
        }
    }

    fn current_bounds(&self) -> Option<(u32, u32)> {
        let least = self.values_by_use.first_key_value().map(|(used, _)| *used);
        least.zip(self.values_by_use.last_key_value().map(|(used, _)| *used))
    }

    fn refresh(&mut self) {
        if self.is_stale {
            self.boosts = self.rule.boosts(self.values, &self.used);
            self.bounds = self.current_bounds();
            self.is_stale = false;
        }
    }
}
