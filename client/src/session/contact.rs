//! The last contact with the servers. It decides whether the client counts as cut off.

use std::time::{Duration, Instant};

use orch_model::Timestamp;
use parking_lot::Mutex;

use crate::clock::wall_clock;

/// The time at which a heartbeat was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SentAt {
    monotonic: Instant,
    wall: Timestamp,
}

impl SentAt {
    pub(crate) fn now() -> Self {
        Self { monotonic: Instant::now(), wall: wall_clock() }
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.monotonic.elapsed()
    }
}

/// The last answered heartbeat, shared by the session, its heartbeat thread and the agent's loop.
///
/// It counts from when it was sent: the server received it later, so it never gives up the node before the client
/// counts as cut off for as long.
#[derive(Debug)]
pub(crate) struct ServerContact {
    last: Mutex<SentAt>,
    /// Time without an answer after which the client counts as cut off.
    timeout: Duration,
}

impl ServerContact {
    /// `last` is the time of the last contact before the agent was restarted; none counts as now.
    pub(crate) fn new(last: Timestamp, timeout: Duration) -> Self {
        let mut sent = SentAt::now();
        if !last.is_none() {
            sent.wall = last;
        }
        Self { last: Mutex::new(sent), timeout }
    }

    /// Records that a server has answered a heartbeat.
    pub(crate) fn answered(&self, sent: SentAt) {
        let mut last = self.last.lock();
        // Heartbeats of two connections may be answered out of order.
        if sent.monotonic > last.monotonic {
            *last = sent;
        }
    }

    /// The time of the last contact, for the local state.
    pub(crate) fn last(&self) -> Timestamp {
        self.last.lock().wall
    }

    /// Time without an answer after which the client counts as cut off.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Time since the last contact, or since the agent's start.
    pub(crate) fn silence(&self) -> Duration {
        self.last.lock().elapsed()
    }

    /// Time since the last contact, including that in which the agent was stopped or the machine slept.
    pub(crate) fn time_since_last(&self) -> Duration {
        self.silence().max(wall_clock().since(self.last()).to_std())
    }

    /// Whether the client has been cut off for `limit`.
    pub(crate) fn is_lost_for(&self, limit: Duration) -> bool {
        self.was_lost_for(limit, SentAt::now())
    }

    fn was_lost_for(&self, limit: Duration, now: SentAt) -> bool {
        let last = *self.last.lock();
        let silence = now.monotonic.saturating_duration_since(last.monotonic);
        if silence < self.timeout {
            return false;
        }
        // Only the wall clock runs on while the agent is stopped or the machine sleeps. If it has been set back, the time
        // is unknown, and the safe assumption is the longest.
        let since = now.wall.since(last.wall);
        since.0 < 0 || silence.max(since.to_std()) >= limit
    }
}

#[cfg(test)]
mod tests {
    use orch_model::Nanos;

    use super::*;

    #[test]
    fn a_client_is_cut_off_after_a_timeout_and_then_counts_from_the_last_contact() {
        let secs = Duration::from_secs;
        let start = SentAt::now();
        // The monotonic and the wall clock after these seconds.
        let at = |monotonic, wall| SentAt {
            monotonic: start.monotonic + secs(monotonic),
            wall: start.wall.plus(Nanos::from_secs(wall)),
        };
        for (case, now, limit, lost) in [
            ("a missed heartbeat", at(9, 9), 1, false),
            ("a limit below the timeout", at(10, 10), 1, true),
            ("within the limit", at(59, 59), 60, false),
            ("after the limit", at(60, 60), 60, true),
            ("a clock that is put forward", at(3, 3600), 60, false),
            ("a machine that has slept", at(10, 60), 60, true),
            ("a clock that was set back", at(10, -3600), 60, true),
        ] {
            let contact = ServerContact { last: Mutex::new(start), timeout: secs(10) };
            assert_eq!(contact.was_lost_for(secs(limit), now), lost, "{case}");
        }
    }

    #[test]
    fn a_restarted_agent_counts_from_the_stored_contact_but_first_tries_to_connect() {
        let secs = Duration::from_secs;
        let start = SentAt::now();
        let an_hour_ago = start.wall.plus(Nanos::from_secs(-3600));
        let contact = ServerContact::new(an_hour_ago, secs(10));
        let later = |monotonic| SentAt { monotonic: start.monotonic + secs(monotonic), ..start };
        assert_eq!(contact.last(), an_hour_ago);
        assert!(!contact.was_lost_for(secs(60), later(5)));
        assert!(contact.was_lost_for(secs(60), later(11)));
    }
}
