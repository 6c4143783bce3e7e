//! Skips nodes that cannot be among the best, for evaluations with few placements.

use orch_model::operator::Algorithm;
use orch_model::units::Usage;

use crate::points::Total;
use crate::reconcile::PlacementRequest;

use super::group_context::GroupContext;

/// Number of placements for which the best nodes of a scan suffice: each placement changes the score of one node.
pub(super) const MAX_PLACEMENTS: usize = crate::explain::TOP_NODES - 1;

/// Whether nodes can be pruned for a group: fullness alone decides between them, and no predecessor hands over
/// resources.
pub(super) fn applies(context: &GroupContext<'_>, algorithm: Algorithm, requests: &[PlacementRequest<'_>]) -> bool {
    let hands_over = |request: &PlacementRequest<'_>| {
        request.previous.is_some_and(|previous| previous.holds_resources() || previous.keeps_room_until().is_some())
    };
    requests.len() <= MAX_PLACEMENTS
        && algorithm == Algorithm::Binpack
        && context.spreads.is_empty()
        && context.limits.is_empty()
        && context.rules.affinities.is_empty()
        && context.rules.ask.cores == 0
        && context.rules.devices.is_empty()
        && !requests.iter().any(hands_over)
}

/// How full a node must be to reach a score.
#[derive(Debug, Clone, Copy)]
pub(super) struct FillThreshold {
    score: Total,
    /// Minimum sum of the shares of CPU and memory in use.
    min_fill: f64,
}

impl FillThreshold {
    /// The threshold for a score that consists of the fit alone.
    ///
    /// The fit is 20 less two powers of ten, whose sum is at least twice the power of the mean of their exponents. So a
    /// node can reach the score only if its free shares together are at most `2 log10(sum / 2)`.
    fn new(score: Total) -> Self {
        const MARGIN: f64 = 1e-6;
        let sum = 20.0 - 18.0 * score.to_f64();
        Self { score, min_fill: 2.0 - 2.0 * (sum / 2.0).log10() - MARGIN }
    }

    /// Whether a node is so empty that it certainly scores less than `worst`; `threshold` caches the last result.
    #[inline]
    pub(super) fn excludes(threshold: &mut Option<Self>, worst: Total, used: Usage, capacity: Usage) -> bool {
        let threshold = match threshold {
            Some(threshold) if threshold.score == worst => threshold,
            _ => threshold.insert(Self::new(worst)),
        };
        let cpu = f64::from(used.cpu.0);
        let all_cpu = f64::from(capacity.cpu.0);
        let memory = used.memory.0 as f64;
        let all_memory = capacity.memory.0 as f64;
        cpu * all_memory + memory * all_cpu < threshold.min_fill * all_cpu * all_memory
    }
}
