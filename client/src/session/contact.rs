//! The last contact with the servers. It decides whether the client counts as cut off, and never by the time of day.

use std::time::{Duration, Instant};

use orch_host::clock::uptime;
use orch_model::{Nanos, Timestamp};
use parking_lot::Mutex;

/// The time at which a heartbeat was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SentAt {
    monotonic: Instant,
    /// The machine's uptime, which runs on while the agent is stopped or the machine sleeps. Negative before the boot.
    uptime: Nanos,
}

impl SentAt {
    pub(crate) fn now() -> Self {
        Self { monotonic: Instant::now(), uptime: uptime().into() }
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.monotonic.elapsed()
    }

    fn whole_time_until(self, later: Self) -> Duration {
        let awake = later.monotonic.saturating_duration_since(self.monotonic);
        Nanos(later.uptime.0.saturating_sub(self.uptime.0)).to_std().max(awake)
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
    /// `ago` is the time since the last contact before the agent was restarted.
    pub(crate) fn new(ago: Nanos, timeout: Duration) -> Self {
        let mut sent = SentAt::now();
        sent.uptime.0 = sent.uptime.0.saturating_sub(ago.0);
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

    /// When the last answered heartbeat was sent.
    pub(crate) fn last_sent(&self) -> SentAt {
        *self.last.lock()
    }

    /// The time of the last contact by a clock that shows `now`, for the local state.
    pub(crate) fn last(&self, now: Timestamp) -> Timestamp {
        now.plus(Nanos(-Nanos::from(self.time_since_last()).0))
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
        self.last.lock().whole_time_until(SentAt::now())
    }

    /// Whether the client has been cut off for `limit`.
    pub(crate) fn is_lost_for(&self, limit: Duration) -> bool {
        self.was_lost_for(limit, SentAt::now())
    }

    fn was_lost_for(&self, limit: Duration, now: SentAt) -> bool {
        let last = *self.last.lock();
        now.monotonic.saturating_duration_since(last.monotonic) >= self.timeout && last.whole_time_until(now) >= limit
    }
}

impl super::Session {
    /// Takes the cluster's time from a frame; 0 if it has none.
    pub(super) fn compare_clocks(&self, time_ns: i64) {
        let time = Timestamp(time_ns);
        if !time.is_none() {
            self.clock.compare(time);
            self.transport.tls().set_time(time.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_cut_off_after_a_timeout_and_then_counts_from_the_last_contact() {
        let secs = Duration::from_secs;
        let start = SentAt::now();
        // The monotonic clock and the uptime after these seconds.
        let at = |monotonic, uptime| SentAt {
            monotonic: start.monotonic + secs(monotonic),
            uptime: Nanos(start.uptime.0 + Nanos::from_secs(uptime).0),
        };
        for (case, now, limit, lost) in [
            ("a missed heartbeat", at(9, 9), 1, false),
            ("a limit below the timeout", at(10, 10), 1, true),
            ("within the limit", at(59, 59), 60, false),
            ("after the limit", at(60, 60), 60, true),
            ("a machine that has just woken", at(3, 3600), 60, false),
            ("a machine that has slept", at(10, 60), 60, true),
        ] {
            let contact = ServerContact { last: Mutex::new(start), timeout: secs(10) };
            assert_eq!(contact.was_lost_for(secs(limit), now), lost, "{case}");
        }
    }

    #[test]
    fn a_restarted_agent_counts_from_the_stored_contact_but_first_tries_to_connect() {
        let secs = Duration::from_secs;
        let contact = ServerContact::new(Nanos::from_secs(3600), secs(10));
        let start = SentAt::now();
        let later = |monotonic| SentAt { monotonic: start.monotonic + secs(monotonic), ..start };
        assert!(!contact.was_lost_for(secs(60), later(0)));
        assert!(contact.was_lost_for(secs(60), later(11)));
    }
}
