//! A follower's side of the comparison of clocks, which travels with its reports to the leader.
//!
//! Times refer to the leader's uptime, so a request that waits in a queue does not look like a clock that is behind.

use std::time::{Duration, Instant, SystemTime};

use orch_host::clock::{self, Anchor};
use orch_model::{Nanos, Timestamp};
use orch_proto::v1::{ClockReading, SessionDigestReply};

use crate::clock::agree;

/// An answer that took longer says too little about the time.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);

/// The uptime of the leader, as its last timely answer gave it.
#[derive(Debug, Default)]
pub(super) struct LeaderClock {
    /// The term, and the uptime as a time after 1970.
    uptime: Option<(u64, Anchor)>,
}

impl LeaderClock {
    /// This machine's clock, for the leader of `term`.
    pub(super) fn reading(&self, term: u64) -> Option<ClockReading> {
        let (_, uptime) = self.uptime.filter(|(of_term, _)| *of_term == term)?;
        let leader_boot = Timestamp::from(SystemTime::now()).since(uptime.now().into());
        Some(ClockReading { term, leader_boot_ns: leader_boot.0 })
    }

    /// Follows the time in the leader's answer to a request that was `sent`.
    pub(super) fn answered(&mut self, term: u64, sent: Instant, reply: SessionDigestReply) {
        let round_trip = sent.elapsed();
        if reply.uptime_ns == 0 || round_trip > MAX_ROUND_TRIP {
            return;
        }
        let delay = Nanos::from(round_trip / 2);
        self.uptime = Some((term, Anchor::at(Timestamp(reply.uptime_ns).plus(delay).into())));
        if reply.time_ns == 0 {
            return;
        }
        let (own, of_cluster) = (SystemTime::now(), Timestamp(reply.time_ns).plus(delay));
        // The own clock does not jitter with the network.
        clock::keep(if agree(own.into(), of_cluster) { own } else { of_cluster.into() });
    }
}
