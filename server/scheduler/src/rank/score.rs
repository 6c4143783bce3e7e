//! Formulas of the scores.

use std::sync::Arc;

use orch_model::allocation::{Score, ScoreEntry, Scorer};
use orch_model::operator::Algorithm;
use orch_model::units::Usage;
use smallvec::SmallVec;

use crate::points::{Points, Total};

/// Sum and number of the scores that depend on one node alone: all but the spread boost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BaseScore {
    pub(crate) own: Points,
    /// Number of scores in `own`; 0 if the node has no room.
    pub(crate) count: u8,
}

impl BaseScore {
    pub(crate) const NO_ROOM: Self = Self { own: Points::ZERO, count: 0 };

    pub(crate) const fn has_room(self) -> bool {
        self.count > 0
    }

    /// The final score: the mean, which includes the spread boost unless that is 0.
    pub(crate) fn total(self, spread: Points) -> Total {
        Total::mean(self.own.plus(spread), usize::from(self.count) + usize::from(spread != Points::ZERO))
    }
}

/// Scores of a node for one more allocation of a group.
///
/// The final score is the mean of the scores that count: the fit always, the affinities if the group has any, and the
/// others unless they are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scores {
    /// Bin packing or spreading, depending on the scheduler's algorithm: 0 to 1.
    pub(crate) fit: Points,
    /// Negative if other allocations of the group are on the node.
    pub(crate) anti_affinity: Points,
    /// -1 if the allocation failed there before, else 0.
    pub(crate) penalty: Points,
    /// -1 to 1; `None` if the group has no affinities.
    pub(crate) affinity: Option<Points>,
    /// The score of the affinities of `device` blocks.
    pub(crate) devices: Option<Points>,
    /// Boost of the node's spread values; `None` if the group has no spreads.
    pub(crate) spread: Option<Points>,
}

impl Scores {
    /// Scores without affinities and spreads. `collisions` is the number of other allocations of the group on the node,
    /// and `count` the group's desired count.
    pub(crate) fn new(fit: f64, collisions: u32, count: f64, is_penalised: bool) -> Self {
        let anti_affinity =
            if collisions == 0 { Points::ZERO } else { Points::from_f64(-(f64::from(collisions) + 1.0) / count) };
        Self {
            fit: Points::from_f64(fit),
            anti_affinity,
            penalty: if is_penalised { Points::MINUS_ONE } else { Points::ZERO },
            affinity: None,
            devices: None,
            spread: None,
        }
    }

    pub(crate) fn base_score(&self) -> BaseScore {
        let count = 1
            + u8::from(self.anti_affinity != Points::ZERO)
            + u8::from(self.penalty != Points::ZERO)
            + u8::from(self.affinity.is_some())
            + u8::from(self.devices.is_some());
        let affinities = self.affinity.unwrap_or_default().plus(self.devices.unwrap_or_default());
        let own = self.fit.plus(self.anti_affinity).plus(self.penalty).plus(affinities);
        BaseScore { own, count }
    }

    /// The final score.
    pub(crate) fn total(&self) -> Total {
        self.base_score().total(self.spread.unwrap_or_default())
    }

    /// The scores as they are stored with the allocation.
    pub(crate) fn entries(&self) -> Arc<[ScoreEntry]> {
        let entry = |scorer, score: f64| ScoreEntry { scorer, score: Score::from_f64(score) };
        let mut entries: SmallVec<[ScoreEntry; 7]> = SmallVec::new();
        entries.push(entry(Scorer::Binpack, self.fit.to_f64()));
        entries.push(entry(Scorer::JobAntiAffinity, self.anti_affinity.to_f64()));
        entries.push(entry(Scorer::ReschedulePenalty, self.penalty.to_f64()));
        entries.extend(self.affinity.map(|points| entry(Scorer::NodeAffinity, points.to_f64())));
        entries.extend(self.devices.map(|points| entry(Scorer::Devices, points.to_f64())));
        entries.extend(self.spread.map(|points| entry(Scorer::AllocationSpread, points.to_f64())));
        entries.push(entry(Scorer::Normalized, self.total().to_f64()));
        Arc::from(entries.as_slice())
    }
}

/// The fit score, 0 to 1, of a node with `used` of its `capacity` taken. Bin packing prefers full nodes, spreading
/// empty ones.
///
/// `used` includes the new allocation, and stopping allocations until they have ended.
pub(crate) fn fit(algorithm: Algorithm, used: Usage, capacity: Usage) -> f64 {
    let cpu = power_of_ten(free(f64::from(used.cpu.0), f64::from(capacity.cpu.0)));
    let memory = power_of_ten(free(used.memory.0 as f64, capacity.memory.0 as f64));
    let total = cpu + memory;
    let score = match algorithm {
        Algorithm::Binpack => 20.0 - total,
        Algorithm::Spread => total - 2.0,
    };
    score.clamp(0.0, 18.0) / 18.0
}

/// The free share of a resource; 0 if the node has none of it.
fn free(used: f64, capacity: f64) -> f64 {
    if capacity <= 0.0 { 0.0 } else { (1.0 - used / capacity).clamp(0.0, 1.0) }
}

/// `10^x` for `x` from 0 to 1, to nine digits.
///
/// It uses only sums and products, so all machines compute the same result. It must be fast: the scheduler spends most
/// of its time here.
fn power_of_ten(x: f64) -> f64 {
    const TERMS: [f64; 8] = [
        1.0,
        std::f64::consts::LN_2,
        0.240_226_506_959_100_7,
        0.055_504_108_664_821_58,
        0.009_618_129_107_628_477,
        0.001_333_355_814_642_844_3,
        0.000_154_035_303_933_816_1,
        0.000_015_252_733_804_059_84,
    ];
    const POWERS: [f64; 5] = [1.0, 2.0, 4.0, 8.0, 16.0];
    let y = x * std::f64::consts::LOG2_10;
    #[expect(clippy::cast_possible_truncation, reason = "0 to 4; rounding down is a call into a library")]
    let whole = (y + 0.5) as i32;
    let part = y - f64::from(whole);
    let [a, b, c, d, e, f, g, h] = TERMS;
    let square = part * part;
    let low = (a + b * part) + square * (c + d * part);
    let high = (e + f * part) + square * (g + h * part);
    let fraction = low + square * square * high;
    let scale = usize::try_from(whole).ok().and_then(|whole| POWERS.get(whole)).copied().unwrap_or(1.0);
    fraction * scale
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::{MebiBytes, Mhz};

    fn usage(cpu: u32, memory: u64) -> Usage {
        Usage { cpu: Mhz(cpu), memory: MebiBytes(memory), disk: MebiBytes(0) }
    }

    #[test]
    fn fit_scores_match_the_reference() {
        for (capacity, used, binpack, spread) in [
            ((4000, 8192), (0, 0), 0.0, 1.0),
            ((4000, 8192), (500, 256), 0.1775, 0.8225),
            ((4000, 8192), (1000, 2048), 0.4863, 0.5137),
            ((4000, 8192), (2000, 4096), 0.7597, 0.2403),
            ((4000, 8192), (4000, 8192), 1.0, 0.0),
            ((2048, 2048), (1024, 512), 0.6230, 0.3770),
            ((10000, 16000), (9000, 1000), 0.5601, 0.4399),
        ] {
            let capacity = usage(capacity.0, capacity.1);
            let used = usage(used.0, used.1);
            for (algorithm, expected) in [(Algorithm::Binpack, binpack), (Algorithm::Spread, spread)] {
                let score = fit(algorithm, used, capacity);
                assert!((score - expected).abs() < 5e-5, "{algorithm} {used:?} of {capacity:?}: {score}");
            }
        }
    }

    #[test]
    fn powers_of_ten_are_exact_to_eight_digits() {
        for step in 0..=1000 {
            let x = f64::from(step) / 1000.0;
            let error = (power_of_ten(x) / 10_f64.powf(x) - 1.0).abs();
            assert!(error < 1e-8, "10^{x} is off by {error}");
        }
    }

    #[test]
    fn the_final_score_is_the_mean_of_the_scores_that_count() {
        let scores = |fit, collisions, count, is_penalised, affinity: Option<f64>, spread: Option<f64>| Scores {
            affinity: affinity.map(Points::from_f64),
            spread: spread.map(Points::from_f64),
            ..Scores::new(fit, collisions, count, is_penalised)
        };
        for (scores, expected) in [
            (scores(0.5, 0, 3.0, false, None, None), 0.5),
            (scores(0.5, 1, 3.0, false, None, None), -0.0833),
            (scores(0.5, 0, 3.0, false, Some(1.0), None), 0.75),
            (scores(0.5, 0, 3.0, false, Some(0.0), None), 0.25),
            (scores(0.8, 0, 3.0, true, None, None), -0.1),
            (scores(0.6, 1, 4.0, false, None, Some(0.25)), 0.1167),
            (scores(0.6, 0, 4.0, false, None, Some(0.0)), 0.6),
            (scores(0.6, 1, 4.0, true, None, None), -0.3),
        ] {
            let total = scores.total().to_f64();
            assert!((total - expected).abs() < 5e-5, "{scores:?}: {total}");
        }
    }
}
