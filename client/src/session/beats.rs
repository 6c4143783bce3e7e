//! When the session sends a heartbeat frame, and when it gives up on its server.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::heartbeat::SeparateBeats;

/// With heartbeats on their own connection, only one of so many intervals has one on the session's connection.
const BEATS_PER_PROBE: u32 = 4;
/// The same if traffic may cost money, or the client knows no other server to go to.
const BEATS_PER_FAR_PROBE: u32 = 20;
/// Unanswered heartbeats after which the server counts as failed. If this many are unanswered on their own connection,
/// one on the session's is enough.
const MAX_UNANSWERED: u32 = 2;
/// With a long interval, the time after which an unanswered heartbeat is repeated.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// What is due at a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    Beat,
    /// The server does not answer.
    GiveUp,
}

/// The heartbeat frames of one session.
#[derive(Debug)]
pub(super) struct Beats {
    ticks: Interval,
    count: u32,
    /// Counted instead of measuring time, which also passes while this process is suspended.
    unanswered: u32,
    /// Whether the client sets the pace.
    is_long: bool,
}

impl Beats {
    /// Heartbeats at the server's pace.
    pub(super) fn every(interval: Duration) -> Self {
        Self::new(Instant::now() + interval, interval, false)
    }

    /// Heartbeats at the client's pace. The first is sent at once, and tells the server that pace.
    pub(super) fn long(interval: Duration) -> Self {
        Self::new(Instant::now(), interval, true)
    }

    fn new(first: Instant, interval: Duration, is_long: bool) -> Self {
        let mut ticks = interval_at(first, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { ticks, count: 0, unanswered: 0, is_long }
    }

    /// The interval, if the client has to announce it.
    pub(super) fn long_interval(&self) -> Option<Duration> {
        self.is_long.then(|| self.ticks.period())
    }

    /// Records a sign of life of the server.
    pub(super) fn heard(&mut self) {
        self.unanswered = 0;
    }

    /// Records the answer to a heartbeat that was sent `round_trip` ago.
    pub(super) fn answered(&mut self, round_trip: Duration) {
        if self.is_long {
            self.ticks.reset_after(self.ticks.period().saturating_sub(round_trip));
        }
    }

    /// Brings the next heartbeat of a long interval forward, so that a dead connection is noticed when it is needed.
    pub(super) fn probe(&mut self) {
        if self.is_long && self.unanswered == 0 {
            self.ticks.reset_immediately();
        }
    }

    /// Waits for the next tick. Cancel-safe.
    pub(super) async fn tick(&mut self) {
        self.ticks.tick().await;
    }

    /// Decides after a tick; `separate` is the state of the heartbeats on their own connection.
    pub(super) fn due(&mut self, separate: Option<SeparateBeats>) -> Due {
        let limit = if separate.is_some_and(|beats| beats.unanswered >= MAX_UNANSWERED) { 1 } else { MAX_UNANSWERED };
        if self.unanswered >= limit {
            return Due::GiveUp;
        }
        self.count = self.count.wrapping_add(1);
        if let Some(SeparateBeats { unanswered: 0, is_quick }) = separate
            && self.unanswered == 0
            && !self.count.is_multiple_of(if is_quick { BEATS_PER_PROBE } else { BEATS_PER_FAR_PROBE })
        {
            return Due::Nothing;
        }
        self.unanswered += 1;
        if self.is_long {
            self.ticks.reset_after(ANSWER_TIMEOUT.min(self.ticks.period()));
        }
        Due::Beat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broken_connection_is_given_up_soon_after_a_long_interval() {
        let start = Instant::now();
        let mut beats = Beats::long(Duration::from_secs(270));
        let mut timeline = Vec::new();
        for is_answered in [true, false, false, false] {
            beats.tick().await;
            timeline.push((start.elapsed().as_secs(), beats.due(None)));
            if is_answered {
                beats.heard();
                beats.answered(Duration::ZERO);
            }
        }
        assert_eq!(timeline, [(0, Due::Beat), (270, Due::Beat), (285, Due::Beat), (300, Due::GiveUp)]);
    }

    #[tokio::test]
    async fn a_far_server_is_probed_less_often() {
        for (is_quick, expected) in [(true, 10), (false, 2)] {
            let mut beats = Beats::every(Duration::from_secs(3));
            let mut probe = || {
                beats.heard();
                beats.due(Some(SeparateBeats { unanswered: 0, is_quick })) == Due::Beat
            };
            assert_eq!((0..40).filter(|_| probe()).count(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_does_not_wait_for_the_long_interval_and_further_ones_do_not_shorten_its_timeout() {
        let start = Instant::now();
        let mut beats = Beats::long(Duration::from_secs(270));
        beats.tick().await;
        let mut timeline = Vec::new();
        for _ in 0..3 {
            beats.probe();
            beats.tick().await;
            timeline.push((start.elapsed().as_secs(), beats.due(None)));
        }
        assert_eq!(timeline, [(0, Due::Beat), (15, Due::Beat), (30, Due::GiveUp)]);
    }
}
