//! The stored times of tasks, after the clock has stepped while the agent was away.

use orch_model::{Nanos, Timestamp};

use super::{StoredMeta, StoredState};
use crate::clock::Clock;

impl StoredState {
    /// Starts the node's clock, and moves the stored times with it.
    pub(crate) fn resume_clock(&mut self, rebooted: bool) -> Clock {
        let events = self.tasks.values().filter_map(|task| task.state.events.last());
        let seen = events.map(|event| event.time).fold(self.meta.last_contact, Timestamp::max);
        let (clock, step) = Clock::resume(&self.meta.clock, seen, rebooted);
        self.tasks.values_mut().for_each(|task| task.state.move_times(step));
        self.meta.last_contact = self.meta.last_contact.moved(step);
        self.meta.clock = clock.stored();
        clock
    }
}

impl StoredMeta {
    /// Zero for a node that has never had a server.
    pub(crate) fn time_since_contact(&self, now: Timestamp) -> Nanos {
        if self.last_contact.is_none() { Nanos::ZERO } else { now.since(self.last_contact) }
    }
}
