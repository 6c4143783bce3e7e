//! Spreads periodic work on all allocations over time. In one burst, it would hold up the node's other work.

use std::time::Duration;

/// The pause before each of `count` allocations, in work that is repeated every `interval`.
///
/// All pauses together take at most half of the interval, and much less on a node with few allocations.
pub(super) fn gap(interval: Duration, count: usize) -> Duration {
    interval / 2 / u32::try_from(count.max(100)).unwrap_or(u32::MAX)
}
