//! Decides the cluster's time from the clocks of the servers. No I/O.

use orch_model::Timestamp;

use crate::clock::agree;

/// The time with which most clocks agree: `own` if that is one of them.
///
/// Of two that have as much support, the one wins that is closer to `counted`, the cluster's time so far.
pub(super) fn elect(counted: Timestamp, own: Timestamp, others: &[Timestamp]) -> Timestamp {
    let clocks = || others.iter().copied().chain([own]);
    let support = |time: Timestamp| clocks().filter(|clock| agree(*clock, time)).count();
    let closeness = |time: Timestamp| -time.since(counted).0.saturating_abs();
    let winner = clocks().max_by_key(|time| (support(*time), closeness(*time))).unwrap_or(own);
    if agree(own, winner) { own } else { winner }
}

#[cfg(test)]
mod tests {
    use orch_model::Nanos;

    use super::*;

    fn elected(counted: i64, own: i64, others: &[i64]) -> i64 {
        let at = |seconds: i64| Timestamp::NONE.plus(Nanos::from_secs(seconds));
        let others: Vec<_> = others.iter().map(|seconds| at(*seconds)).collect();
        elect(at(counted), at(own), &others).0 / 1_000_000_000
    }

    #[test]
    fn the_majority_wins_and_a_tie_changes_as_little_as_possible() {
        assert_eq!(elected(1000, 1001, &[1000, 999]), 1001, "all agree");
        assert_eq!(elected(1000, 9000, &[1000, 1001]), 1000, "the leader is ahead");
        assert_eq!(elected(1000, 1000, &[9000, 1001]), 1000, "a follower is ahead");
        assert_eq!(elected(9000, 9000, &[1000, 1000]), 1000, "two were corrected");
        assert_eq!(elected(1000, 9000, &[1000]), 1000, "one is down, and the leader is ahead");
        assert_eq!(elected(1000, 1000, &[10]), 1000, "one is down, and the follower is behind");
        assert_eq!(elected(1000, 9000, &[]), 9000, "a single server");
    }
}
