//! Clocks: the cluster's time as a [`Timestamp`], and monotonic time without the pauses of this process.

use std::time::{Duration, Instant, SystemTime};

use orch_model::{Nanos, Timestamp};
use orch_state::{RULES_WITH_CLOCK_STEPS, State};
use parking_lot::Mutex;

/// A server that starts believes its clock if the stored time is this close to it.
const BELIEVED_GAP: Nanos = Nanos::from_secs(60);

/// Clocks that differ by no more than this agree. The cluster's time follows smaller changes without a step.
const TOLERANCE: Nanos = Nanos::from_secs(5);

pub(crate) fn agree(one: Timestamp, other: Timestamp) -> bool {
    one.since(other).0.saturating_abs() <= TOLERANCE.0
}

/// The cluster's time, on which the servers agree; this machine's while there is no leader. `apply` never reads it.
pub fn wall_clock() -> Timestamp {
    orch_host::clock::now().into()
}

/// The time that follows from the stored time without a step.
pub(crate) fn counted_time(state: &State) -> Timestamp {
    state.resumed_time(stamp(state))
}

/// The stamp of a new entry. It stands still until the leader has compared the clocks, if its own may have jumped.
pub(crate) fn stamp(state: &State) -> Timestamp {
    if let Some(kept) = orch_host::clock::kept() {
        return kept.into();
    }
    let machine = Timestamp::from(SystemTime::now());
    let may_have_jumped = !state.now().is_none() && machine.since(state.now()) > BELIEVED_GAP;
    if may_have_jumped && state.rules() >= RULES_WITH_CLOCK_STEPS { state.now() } else { machine }
}

/// The longest time counted between two ticks, which are about a second apart.
const MAX_GAP: Duration = Duration::from_millis(1_500);

/// Monotonic time that excludes pauses of the thread that ticks it.
///
/// A process that is stopped or starved of CPU reads no heartbeats, although its clients send them. Such a pause must
/// not count as their silence. So the thread that reads heartbeats ticks this clock every second. A late tick reveals a
/// pause, of which at most 1.5 s count.
#[derive(Debug)]
pub struct AwakeClock {
    began: Instant,
    time: Mutex<AwakeTime>,
}

impl Default for AwakeClock {
    fn default() -> Self {
        Self { began: Instant::now(), time: Mutex::default() }
    }
}

impl AwakeClock {
    /// Records that the thread is running.
    pub fn tick(&self) {
        self.time.lock().tick(self.began.elapsed());
    }

    /// Time since the clock was created, without pauses.
    pub fn now(&self) -> Duration {
        self.time.lock().at(self.began.elapsed())
    }

    /// [`AwakeClock::now`] as an instant, comparable only with other instants of this clock.
    pub fn instant(&self) -> Instant {
        self.began + self.now()
    }
}

/// The computation behind [`AwakeClock`]. Callers pass in the monotonic time.
#[derive(Debug, Clone, Copy, Default)]
pub struct AwakeTime {
    /// Monotonic time at the last tick.
    ticked: Duration,
    /// Total of all pauses until then.
    paused: Duration,
}

impl AwakeTime {
    /// Records that the thread is running at monotonic time `real`.
    pub fn tick(&mut self, real: Duration) {
        self.paused = real.saturating_sub(self.at(real));
        self.ticked = real;
    }

    /// Monotonic time `real` without pauses.
    pub fn at(&self, real: Duration) -> Duration {
        let since_tick = real.saturating_sub(self.ticked).min(MAX_GAP);
        (self.ticked + since_tick).saturating_sub(self.paused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn at_most_one_and_a_half_seconds_of_a_pause_count() {
        let mut time = AwakeTime::default();
        (1..=10).for_each(|second| time.tick(secs(second)));
        assert_eq!(time.at(secs(10)), secs(10));
        assert_eq!(time.at(secs(40)), secs(10) + MAX_GAP, "before the late tick");
        time.tick(secs(40));
        assert_eq!(time.at(secs(40)), secs(10) + MAX_GAP, "after it");
        time.tick(secs(41));
        assert_eq!(time.at(secs(41)), secs(11) + MAX_GAP);
    }
}
