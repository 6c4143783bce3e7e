//! The recent steps of a clock, which tell how much of an apparent age has really passed.

use serde::{Deserialize, Serialize};

use crate::time::{Nanos, Timestamp};

/// Beyond this number, the oldest steps are merged.
const MAX_STEPS: usize = 16;

/// A change of a clock that was not seen to take that time: the clock was set, or its machine was off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClockStep {
    /// When it happened, by the clock as it is now.
    pub at: Timestamp,
    /// Negative if the clock went back.
    pub by: Nanos,
}

/// Oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClockSteps(Vec<ClockStep>);

impl ClockSteps {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the clock went from one time to another.
    pub fn record(&mut self, from: Timestamp, to: Timestamp) {
        let by = to.since(from);
        for step in &mut self.0 {
            step.at = step.at.plus(by);
        }
        self.0.push(ClockStep { at: to, by });
        if self.0.len() <= MAX_STEPS {
            return;
        }
        let oldest = self.0.remove(0);
        if let Some(next) = self.0.first_mut() {
            // Merging may make something seem younger than it is, but never older.
            next.by = Nanos(next.by.0.saturating_add(oldest.by.0.max(0)));
        }
    }

    /// The most that the steps of the last `period` have added to any age, with the time of the first step that counts.
    pub fn gain(&self, now: Timestamp, period: Nanos) -> Option<ClockStep> {
        let mut sum = Nanos::ZERO;
        let mut most = ClockStep::default();
        for step in self.0.iter().rev().take_while(|step| now.since(step.at) < period) {
            sum = Nanos(sum.0.saturating_add(step.by.0));
            if sum > most.by {
                most = ClockStep { at: step.at, by: sum };
            }
        }
        (most.by > Nanos::ZERO).then_some(most)
    }

    /// The time against which ages of up to `period` are judged before something is erased. A step forward does not count.
    pub fn proven(&self, now: Timestamp, period: Nanos) -> Timestamp {
        let gain = self.gain(now, period).map_or(Nanos::ZERO, |step| step.by);
        now.plus(Nanos(-gain.0))
    }

    /// Whether `period` has really passed since a time.
    pub fn has_passed(&self, since: Timestamp, period: Nanos, now: Timestamp) -> bool {
        self.proven(now, period).since(since) >= period
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Nanos = Nanos::from_secs(24 * 3600);

    fn hour(hours: i64) -> Timestamp {
        Timestamp::NONE.plus(Nanos::from_secs(hours * 3600))
    }

    #[test]
    fn after_a_step_forward_a_day_has_passed_only_a_day_later() {
        let mut steps = ClockSteps::default();
        steps.record(hour(110), hour(9000));
        assert!(!steps.has_passed(hour(100), DAY, hour(9013)));
        assert!(steps.has_passed(hour(100), DAY, hour(9014)));
        assert!(!steps.has_passed(hour(9001), DAY, hour(9024)), "for what was stamped after the step, too");
        assert!(steps.has_passed(hour(9001), DAY, hour(9025)));
    }

    #[test]
    fn a_step_that_was_taken_back_adds_nothing() {
        let mut steps = ClockSteps::default();
        steps.record(hour(100), hour(9000));
        steps.record(hour(9001), hour(101));
        assert_eq!(steps.proven(hour(102), DAY), hour(102));
    }

    #[test]
    fn what_was_stamped_while_the_clock_was_behind_does_not_age_by_the_correction() {
        let mut steps = ClockSteps::default();
        steps.record(hour(9000), hour(100));
        steps.record(hour(102), hour(9002));
        assert!(!steps.has_passed(hour(101), DAY, hour(9003)));
    }

    #[test]
    fn merged_steps_still_count() {
        let mut steps = ClockSteps::default();
        (0..40).for_each(|number| steps.record(hour(number), hour(number + 1)));
        assert_eq!((steps.0.len(), steps.proven(hour(40), DAY)), (MAX_STEPS, hour(0)));
    }
}
