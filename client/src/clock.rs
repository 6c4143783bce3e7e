//! Wall-clock time that never jumps, unless it was known to be wrong.

use std::time::SystemTime;

use orch_model::Timestamp;
use tokio::time::Instant;

/// The machine's time at the start of the agent, advanced by the monotonic clock.
///
/// Deadlines are stored as timestamps; a change of the machine's clock does not move them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    wall: Timestamp,
    start: Instant,
    /// Whether the machine's clock was behind a time that the agent had seen before, as on a board without a battery.
    is_provisional: bool,
}

impl Clock {
    #[cfg(test)]
    pub(crate) fn start() -> Self {
        Self::start_after(Timestamp::NONE)
    }

    /// Starts no earlier than `seen`. If the machine's clock is behind that, it counts again once it has been set.
    pub(crate) fn start_after(seen: Timestamp) -> Self {
        let wall = wall_clock();
        Self { wall: wall.max(seen), start: Instant::now(), is_provisional: wall < seen }
    }

    pub(crate) fn now(&self) -> Timestamp {
        let counted = self.wall.plus(self.start.elapsed().into());
        if self.is_provisional { counted.max(wall_clock()) } else { counted }
    }

    /// The monotonic instant of `at`, for timers.
    pub(crate) fn instant(&self, at: Timestamp) -> Instant {
        if self.is_provisional {
            Instant::now() + at.since(self.now()).to_std()
        } else {
            self.start + at.since(self.wall).to_std()
        }
    }
}

/// The machine's time, which may jump.
pub(crate) fn wall_clock() -> Timestamp {
    SystemTime::now().into()
}
