//! Spreads of a group, compiled: the boost that a node gets for its value of the spread's attribute.

use std::collections::BTreeMap;

use orch_model::job::Spread;

use super::Target;
use crate::points::Points;

/// Target value that stands for all values which the spread does not name.
const ALL_OTHERS: &str = "*";

/// A spread, compiled for one group.
#[derive(Debug)]
pub(crate) struct SpreadRule {
    /// The attribute over whose values allocations are spread.
    pub(crate) target: Target,
    distribution: Distribution,
}

/// The desired distribution of allocations over the values.
#[derive(Debug)]
enum Distribution {
    /// The same number of allocations on each value.
    Even,
    /// A desired number per value; `rest` applies to each value that is not named, if it is set.
    Explicit { desired: BTreeMap<String, f64>, rest: Option<f64>, weight: f64 },
}

impl SpreadRule {
    /// Compiles the spreads of a job and its group for `count` allocations.
    pub(crate) fn compile<'s>(spreads: impl Iterator<Item = &'s Spread> + Clone, count: f64) -> Vec<Self> {
        let total_weight: f64 = spreads.clone().map(|spread| spread.weight as f64).sum();
        spreads.map(|spread| Self::from_spread(spread, count, total_weight)).collect()
    }

    fn from_spread(spread: &Spread, count: f64, total_weight: f64) -> Self {
        let target = Target::parse(&spread.attribute);
        if spread.spread_target.is_empty() {
            return Self { target, distribution: Distribution::Even };
        }
        let mut desired = BTreeMap::new();
        for target in &spread.spread_target {
            desired.insert(target.value.clone(), target.percent as f64 / 100.0 * count);
        }
        let left = 100 - spread.spread_target.iter().map(|target| target.percent).sum::<i64>();
        let others = desired.remove(ALL_OTHERS);
        let rest = if left > 0 { Some(left as f64 / 100.0 * count) } else { others };
        let weight = spread.weight as f64 / total_weight.max(1.0);
        Self { target, distribution: Distribution::Explicit { desired, rest, weight } }
    }

    pub(crate) const fn is_even(&self) -> bool {
        match self.distribution {
            Distribution::Even => true,
            Distribution::Explicit { .. } => false,
        }
    }

    /// Boosts of nodes with each of `values`, given how many allocations each value has already (`used`).
    ///
    /// With explicit targets it is `(desired - used - 1) / desired`, times the spread's share of all weights. A value
    /// without a target gets -1. A value with a target of 0 gets the lowest boost of the other values, at most -1.
    ///
    /// Even spreads ignore their weight and compare the values in use: the least used ones get `(most - least) / least`,
    /// or -1 if all are used equally; any other value gets `(least - used) / least`.
    pub(crate) fn boosts(&self, values: &[String], used: &[u32]) -> Vec<Points> {
        match &self.distribution {
            Distribution::Even => {
                let in_use = || used.iter().copied().filter(|used| *used > 0);
                let bounds = in_use().min().zip(in_use().max());
                used.iter().map(|used| even_boost(*used, bounds)).collect()
            }
            Distribution::Explicit { .. } => {
                let boosts: Vec<_> =
                    values.iter().zip(used).map(|(value, used)| self.boost(self.desired(value), *used)).collect();
                let lowest = boosts.iter().flatten().copied().fold(Points::MINUS_ONE, Points::min);
                boosts.into_iter().map(|boost| boost.unwrap_or(lowest)).collect()
            }
        }
    }

    /// The desired number of allocations on a value; `None` if it has no target.
    pub(crate) fn desired(&self, value: &str) -> Option<f64> {
        match &self.distribution {
            Distribution::Even => None,
            Distribution::Explicit { desired, rest, .. } => desired.get(value).copied().or(*rest),
        }
    }

    /// The boost of a value with an explicit target; `None` if that is 0, so that the lowest of the other boosts
    /// applies.
    pub(crate) fn boost(&self, desired: Option<f64>, used: u32) -> Option<Points> {
        let weight = match &self.distribution {
            Distribution::Even => return None,
            Distribution::Explicit { weight, .. } => *weight,
        };
        let Some(desired) = desired else { return Some(Points::MINUS_ONE) };
        if desired <= 0.0 {
            return None;
        }
        Some(Points::from_f64((desired - (f64::from(used) + 1.0)) / desired * weight))
    }
}

/// The boost of a value under an even spread; `bounds` are the least and most allocations on a value in use.
pub(crate) fn even_boost(used: u32, bounds: Option<(u32, u32)>) -> Points {
    let Some((least, most)) = bounds else { return Points::ZERO };
    let used = f64::from(used);
    let least = f64::from(least);
    let most = f64::from(most);
    if used != least {
        Points::from_f64((least - used) / least)
    } else if least == most {
        Points::MINUS_ONE
    } else {
        Points::from_f64((most - least) / least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::job::SpreadTarget;

    fn rule(targets: &[(&str, i64)], count: f64) -> SpreadRule {
        let spread_target =
            targets.iter().map(|(value, percent)| SpreadTarget { value: (*value).into(), percent: *percent }).collect();
        let spread = Spread { attribute: "${node.datacenter}".into(), weight: 50, spread_target };
        SpreadRule::compile([spread].iter(), count).remove(0)
    }

    /// The boost of each value, given the allocations that it has.
    fn boosts(rule: &SpreadRule, used: &[(&str, u32)]) -> Vec<f64> {
        let (values, used): (Vec<String>, Vec<u32>) = used.iter().map(|(v, n)| ((*v).to_owned(), *n)).unzip();
        rule.boosts(&values, &used).into_iter().map(Points::to_f64).collect()
    }

    fn assert_near(found: &[f64], expected: &[f64]) {
        let near = found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 5e-5);
        assert!(near, "{found:?} is not {expected:?}");
    }

    #[test]
    fn explicit_targets_score_as_in_the_reference() {
        let rule = rule(&[("dc1", 70), ("dc2", 30)], 10.0);
        for (used, expected) in [
            ([("dc1", 0), ("dc2", 0), ("dc3", 0)], [0.8571, 0.6667, -1.0]),
            ([("dc1", 3), ("dc2", 2), ("dc3", 0)], [0.4286, 0.0, -1.0]),
            ([("dc1", 6), ("dc2", 3), ("dc3", 4)], [0.0, -0.3333, -1.0]),
            ([("dc1", 7), ("dc2", 0), ("dc3", 0)], [-0.1429, 0.6667, -1.0]),
        ] {
            assert_near(&boosts(&rule, &used), &expected);
        }
    }

    #[test]
    fn the_remaining_percentage_applies_to_every_other_value() {
        assert_near(&boosts(&rule(&[("dc1", 50)], 10.0), &[("dc1", 0), ("dc2", 1)]), &[0.8, 0.6]);
        let none = boosts(&rule(&[("dc1", 100), ("dc2", 0)], 2.0), &[("dc1", 5), ("dc2", 0), ("dc3", 0)]);
        assert_near(&none, &[-2.0, -2.0, -1.0]);
        assert_near(&boosts(&rule(&[("dc1", 100), ("dc2", 0)], 2.0), &[("dc1", 0), ("dc2", 0)]), &[0.5, -1.0]);
    }

    #[test]
    fn even_spreads_score_as_in_the_reference() {
        let rule = rule(&[], 10.0);
        for (used, expected) in [
            ([("a", 0), ("b", 0), ("c", 0)], [0.0, 0.0, 0.0]),
            ([("a", 1), ("b", 0), ("c", 0)], [-1.0, 1.0, 1.0]),
            ([("a", 2), ("b", 1), ("c", 0)], [-1.0, 1.0, 1.0]),
            ([("a", 3), ("b", 3), ("c", 0)], [-1.0, -1.0, 1.0]),
            ([("a", 5), ("b", 2), ("c", 2)], [-1.5, 1.5, 1.5]),
        ] {
            assert_near(&boosts(&rule, &used), &expected);
        }
    }

    #[test]
    fn weights_apply_between_spreads_with_explicit_targets() {
        let spread = |weight, value: &str| Spread {
            attribute: "${meta.rack}".into(),
            weight,
            spread_target: vec![SpreadTarget { value: value.into(), percent: 100 }],
        };
        let rules = SpreadRule::compile([spread(75, "a"), spread(25, "b")].iter(), 2.0);
        assert_near(&boosts(&rules[0], &[("a", 0)]), &[0.375]);
        assert_near(&boosts(&rules[1], &[("b", 0)]), &[0.125]);
    }
}
