//! The machine's clocks, and the cluster's time on a server.
//!
//! A machine's time of day can be wrong, and can jump. So a server [keeps](keep) the time on which the servers have
//! agreed, and counts on from it with a clock that nobody can set. A process has one time, so that is global.

use std::time::{Duration, SystemTime};

use nix::time::{ClockId, clock_gettime};
use parking_lot::RwLock;

/// How long the cluster's time holds without confirmation. After that, the machine's clock is the better guess.
const HOLD: Duration = Duration::from_secs(30);

/// The beginning of 2026, in seconds since 1970. No release is older.
const EARLIEST: Duration = Duration::from_secs(1_767_225_600);

static KEPT: RwLock<Option<Anchor>> = RwLock::new(None);

/// A time of day that was known at one moment, from which later times are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anchor {
    time: SystemTime,
    uptime: Duration,
}

impl Anchor {
    /// It is `time` now.
    pub fn at(time: SystemTime) -> Self {
        Self { time, uptime: uptime() }
    }

    pub fn age(self) -> Duration {
        uptime().saturating_sub(self.uptime)
    }

    /// The present time by this anchor.
    pub fn now(self) -> SystemTime {
        self.time + self.age()
    }
}

/// Time since the boot, including the time in which the machine slept.
pub fn uptime() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default()
}

/// Whether a clock may be right. A board without a battery starts in 1970, or at the date of its image.
pub fn is_plausible(time: SystemTime) -> bool {
    time >= earliest()
}

/// A time that has passed for certain.
pub fn earliest() -> SystemTime {
    SystemTime::UNIX_EPOCH + EARLIEST
}

/// Sets the cluster's time. A server does so every second.
pub fn keep(time: SystemTime) {
    *KEPT.write() = Some(Anchor::at(time));
}

/// The cluster's time; `None` on a client, and on a server that has had no leader for a while.
pub fn kept() -> Option<SystemTime> {
    let anchor = (*KEPT.read())?;
    let age = anchor.age();
    (age < HOLD).then(|| anchor.time + age)
}

/// The cluster's time if it is known, and the machine's otherwise.
pub fn now() -> SystemTime {
    kept().unwrap_or_else(SystemTime::now)
}
