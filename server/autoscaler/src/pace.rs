//! How fast a count may change.
//!
//! A policy with a `cooldown` pauses after each change. Without a cooldown, the count rises at once, and falls only to
//! the highest recommendation of the last five minutes.

use std::collections::VecDeque;

use orch_model::scaling::Policy;
use orch_model::{Nanos, Timestamp};

use crate::group::GroupStatus;
use crate::readings::MAX_SILENCE;

const DECREASE_WINDOW: Nanos = Nanos::from_secs(300);
/// Within this time, the count at most doubles or grows by [`MIN_INCREASE`].
const INCREASE_WINDOW: Nanos = Nanos::from_secs(15);
const MIN_INCREASE: u32 = 4;

#[derive(Debug)]
pub(crate) struct Pace {
    /// Since when the load is known without a break.
    pub(crate) observed_since: Timestamp,
    /// The recommendations that no later recommendation has exceeded, so the first is the highest.
    peaks: VecDeque<(Timestamp, u32)>,
    /// The counts before recent increases.
    increases: VecDeque<(Timestamp, u32)>,
}

/// The time from `now` until `end` in whole seconds, if there is any.
pub(crate) fn time_left(now: Timestamp, end: Timestamp) -> Option<Nanos> {
    (now < end).then(|| Nanos::from_secs((end.since(now).0 - 1) / Nanos::from_secs(1).0 + 1))
}

impl Pace {
    pub(crate) const fn new(now: Timestamp) -> Self {
        Self { observed_since: now, peaks: VecDeque::new(), increases: VecDeque::new() }
    }

    pub(crate) fn record_recommendation(&mut self, now: Timestamp, count: u32) {
        self.peaks.retain(|(time, peak)| *peak > count && now.since(*time) < DECREASE_WINDOW);
        self.peaks.push_back((now, count));
    }

    pub(crate) fn record_increase(&mut self, now: Timestamp, from: u32) {
        self.increases.retain(|(time, _)| now.since(*time) < INCREASE_WINDOW);
        self.increases.push_back((now, from));
    }

    /// Fails with the reason while a cooldown lasts.
    pub(crate) fn check_cooldown(now: Timestamp, policy: &Policy, group: &GroupStatus<'_>) -> Result<(), String> {
        let Some((changed, was_increase)) = group.last_change else { return Ok(()) };
        let pause = if was_increase { policy.cooldown_on_scale_up } else { policy.cooldown };
        match pause.and_then(|pause| time_left(now, changed.plus(pause))) {
            Some(left) => Err(format!("the cooldown lasts another {left}")),
            None => Ok(()),
        }
    }

    /// The step from `count` towards a higher count, or why there is none.
    pub(crate) fn increase(&self, now: Timestamp, policy: &Policy, count: u32, wanted: u32) -> Result<u32, String> {
        if policy.cooldown_on_scale_up.is_some() {
            return Ok(wanted);
        }
        let recent = self.increases.iter().find(|(time, _)| now.since(*time) < INCREASE_WINDOW);
        let base = recent.map_or(count, |(_, from)| *from);
        let step = wanted.min(base.saturating_add(base.max(MIN_INCREASE)));
        if step > count { Ok(step) } else { Err(format!("the count at most doubles in {INCREASE_WINDOW}")) }
    }

    /// The step from `count` towards a lower count, or why there is none.
    pub(crate) fn decrease(&self, now: Timestamp, policy: &Policy, count: u32, wanted: u32) -> Result<u32, String> {
        let window = policy.cooldown.map_or(DECREASE_WINDOW, |cooldown| cooldown.clamp(MAX_SILENCE, DECREASE_WINDOW));
        if let Some(left) = time_left(now, self.observed_since.plus(window)) {
            return Err(format!("the autoscaler watches the load for another {left} before its first decrease"));
        }
        if policy.cooldown.is_some() {
            return Ok(wanted);
        }
        let last_high = self.peaks.iter().rev().find(|(_, peak)| *peak >= count);
        match last_high.and_then(|(time, _)| time_left(now, time.plus(DECREASE_WINDOW))) {
            Some(left) => Err(format!("the load has to stay low for another {left}")),
            None => Ok(self.peaks.front().map_or(wanted, |(_, peak)| *peak)),
        }
    }
}
