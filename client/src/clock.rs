//! The node's clocks: [`Clock`] follows the machine's time of day, and [`SteadyClock`] never jumps.
//!
//! Timeouts use the steady clock. Times that are stored or reported are those of the machine, so that they are right once
//! its clock is.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orch_host::clock::{Anchor, is_plausible, uptime};
use orch_model::clock_steps::ClockSteps;
use orch_model::{Nanos, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A smaller difference from the machine's clock is not followed.
const SMALLEST_STEP: Nanos = Nanos::from_secs(1);

/// What the agent's next start needs to tell a step of the clock from time that has passed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredClock {
    time: Timestamp,
    /// The machine's uptime at that time.
    uptime: Nanos,
    steps: ClockSteps,
}

/// The machine's time of day. It follows a step within seconds, and remembers it.
#[derive(Debug, Clone)]
pub(crate) struct Clock(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    began: SteadyClock,
    /// The same start on a clock that tests cannot pause.
    began_really: std::time::Instant,
    /// The sum of the steps since the start.
    offset: watch::Sender<Nanos>,
    steps: Mutex<ClockSteps>,
    of_servers: Mutex<Option<Anchor>>,
}

impl Clock {
    #[cfg(test)]
    pub(crate) fn start() -> Self {
        Self::starting_at(wall_clock(), ClockSteps::default())
    }

    fn starting_at(time: Timestamp, steps: ClockSteps) -> Self {
        Self(Arc::new(Shared {
            began: SteadyClock { time, start: Instant::now() },
            began_really: std::time::Instant::now(),
            offset: watch::Sender::new(Nanos::ZERO),
            steps: Mutex::new(steps),
            of_servers: Mutex::default(),
        }))
    }

    /// Goes on from the agent's last run, whose latest stored time is `seen`. Also returns the step by which stored times must move.
    pub(crate) fn resume(stored: &StoredClock, seen: Timestamp, rebooted: bool) -> (Self, Nanos) {
        let (now, steps, step) = stored.resume(seen, rebooted, wall_clock(), uptime().into());
        (Self::starting_at(now, steps), step)
    }

    pub(crate) fn stored(&self) -> StoredClock {
        StoredClock { time: self.now(), uptime: uptime().into(), steps: self.0.steps.lock().clone() }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.0.began.now().plus(*self.0.offset.borrow())
    }

    /// The time against which ages of up to `period` are judged before something is erased.
    pub(crate) fn proven(&self, period: Nanos) -> Timestamp {
        self.0.steps.lock().proven(self.now(), period)
    }

    /// The monotonic instant of `at`, for timers.
    pub(crate) fn instant(&self, at: Timestamp) -> Instant {
        Instant::now() + at.since(self.now()).to_std()
    }

    /// A clock that shows the same time now, and the steps that it does not take.
    pub(crate) fn steady(&self) -> (SteadyClock, ClockWatch) {
        let mut offsets = self.0.offset.subscribe();
        let first = *offsets.borrow_and_update();
        let began = self.0.began;
        (SteadyClock { time: began.time.plus(first), ..began }, ClockWatch { offsets, first })
    }

    /// Records that it is `time` on the servers.
    pub(crate) fn compare(&self, time: Timestamp) {
        *self.0.of_servers.lock() = Some(Anchor::at(time.into()));
    }

    /// The cluster's time, if the servers have told it.
    pub(crate) fn of_cluster(&self) -> Option<Timestamp> {
        self.0.of_servers.lock().map(|anchor| anchor.now().into())
    }

    /// How far the machine's clock is ahead of the servers', if they have told their time.
    pub(crate) fn skew(&self) -> Option<Nanos> {
        Some(wall_clock().since(self.of_cluster()?))
    }

    /// Follows the machine's clock. Never returns.
    pub(crate) async fn follow(self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let machine = wall_clock();
            let counted = self.0.began.time.plus(self.0.began_really.elapsed().into()).plus(*self.0.offset.borrow());
            if machine.since(counted).0.saturating_abs() > SMALLEST_STEP.0 && is_plausible(machine.into()) {
                warn!(step = %machine.since(counted), "clock of this machine stepped");
                self.step(counted, machine);
            }
        }
    }

    pub(crate) fn step(&self, from: Timestamp, to: Timestamp) {
        // First, so that nothing is erased by the new time alone.
        self.0.steps.lock().record(from, to);
        self.0.offset.send_modify(|offset| offset.0 = offset.0.saturating_add(to.since(from).0));
    }
}

impl StoredClock {
    /// The time to start with, the steps so far, and the step of stored times.
    fn resume(
        &self,
        seen: Timestamp,
        rebooted: bool,
        machine: Timestamp,
        uptime: Nanos,
    ) -> (Timestamp, ClockSteps, Nanos) {
        let mut steps = self.steps.clone();
        let is_same_boot = !rebooted && !self.time.is_none();
        let passed = if is_same_boot { Nanos(uptime.0.saturating_sub(self.uptime.0)) } else { Nanos::ZERO };
        let at_least = self.time.plus(passed).max(seen);
        if at_least.is_none() {
            return (machine, steps, Nanos::ZERO);
        }
        if !is_plausible(machine.into()) {
            return (at_least, steps, Nanos::ZERO);
        }
        let step = machine.since(at_least);
        if step.0.saturating_abs() <= SMALLEST_STEP.0 {
            return (machine, steps, Nanos::ZERO);
        }
        steps.record(at_least, machine);
        // While the machine was off, any time may have passed. That is no reason to erase anything, but tasks are as old as it says.
        (machine, steps, if is_same_boot { step } else { step.min(Nanos::ZERO) })
    }
}

/// A time of day that is advanced by the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SteadyClock {
    time: Timestamp,
    start: Instant,
}

impl SteadyClock {
    pub(crate) fn now(self) -> Timestamp {
        self.time.plus(self.start.elapsed().into())
    }

    /// The monotonic instant of `at`, for timers.
    pub(crate) fn instant(self, at: Timestamp) -> Instant {
        self.start + at.since(self.time).to_std()
    }
}

/// The steps of the machine's clock since a [`SteadyClock`] began.
#[derive(Debug)]
pub(crate) struct ClockWatch {
    offsets: watch::Receiver<Nanos>,
    first: Nanos,
}

impl ClockWatch {
    /// What turns a time of the steady clock into the machine's.
    pub(crate) fn offset(&self) -> Nanos {
        Nanos(self.offsets.borrow().0.saturating_sub(self.first.0))
    }

    /// Waits for the next step. Cancel-safe.
    pub(crate) async fn stepped(&mut self) {
        if self.offsets.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// The machine's time, which may jump.
pub(crate) fn wall_clock() -> Timestamp {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Nanos = Nanos::from_secs(24 * 3600);

    const fn hours(hours: i64) -> Nanos {
        Nanos::from_secs(hours * 3600)
    }

    /// Hours after a day in 2027.
    const fn at(hour: i64) -> Timestamp {
        Timestamp(1_800_000_000_000_000_000).plus(hours(hour))
    }

    #[test]
    fn a_start_tells_time_that_has_passed_from_a_clock_that_was_set() {
        let stored = StoredClock { time: at(0), uptime: hours(10), steps: ClockSteps::default() };
        // Whether it has rebooted, its clock and uptime; then the time, the step of stored times, and the proven time.
        for (case, rebooted, machine, uptime, expected) in [
            ("an hour has passed", false, at(1), 11, (at(1), 0, at(1))),
            ("set forward", false, at(100), 11, (at(100), 99, at(1))),
            ("set back", false, at(-4), 11, (at(-4), -5, at(-4))),
            ("off, or ahead", true, at(100), 0, (at(100), 0, at(0))),
            ("it was ahead before the reboot", true, at(-5), 0, (at(-5), -5, at(-5))),
            ("no battery", true, Timestamp(1), 0, (at(0), 0, at(0))),
        ] {
            let (now, steps, step) = stored.resume(at(-1), rebooted, machine, hours(uptime));
            assert_eq!((now, step, steps.proven(now, DAY)), (expected.0, hours(expected.1), expected.2), "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_clock_does_not_take_a_step() {
        let clock = Clock::starting_at(at(0), ClockSteps::default());
        clock.step(at(0), at(2));
        let (steady, watch) = clock.steady();
        clock.step(at(2), at(7));
        assert_eq!((clock.now(), steady.now(), watch.offset()), (at(7), at(2), hours(5)));
    }
}
