//! Delays between retries.

use std::time::Duration;

/// Exponential backoff: a limit that doubles with each failure, from a first to a longest delay.
///
/// A delay is between half and all of the limit, so that processes that failed together do not retry together.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// Returns the current delay, and doubles the limit for the next one.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        self.double();
        delay
    }

    /// The current delay, with jitter.
    pub fn delay(&self) -> Duration {
        self.delay_after(self.failures)
    }

    /// The delay after `failures` doublings, for callers that count failures themselves.
    pub fn delay_after(&self, failures: u32) -> Duration {
        let limit = self.limit_after(failures);
        rand::random_range(limit / 2..=limit)
    }

    /// The current delay without jitter.
    pub fn limit(&self) -> Duration {
        self.limit_after(self.failures)
    }

    /// Doubles the limit, up to the longest delay.
    pub fn double(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Starts over with the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    fn limit_after(&self, failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(failures)).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const FIRST: Duration = Duration::from_millis(100);
    const LONGEST: Duration = Duration::from_millis(500);

    #[test]
    fn delays_double_up_to_the_longest() {
        let mut backoff = Backoff::new(FIRST, LONGEST);
        for limit in [100, 200, 400, 500, 500].map(Duration::from_millis) {
            assert_eq!(backoff.limit(), limit);
            assert!((limit / 2..=limit).contains(&backoff.next_delay()));
        }
    }

    #[test]
    fn a_reset_starts_over_with_the_first_delay() {
        let mut backoff = Backoff::new(FIRST, LONGEST);
        backoff.double();
        backoff.reset();
        assert_eq!(backoff.limit(), FIRST);
    }

    #[test]
    fn delays_have_jitter() {
        let backoff = Backoff::new(FIRST, LONGEST);
        let delays: BTreeSet<Duration> = (0..20).map(|_| backoff.delay()).collect();
        assert!(delays.len() > 1);
    }

    #[test]
    fn many_failures_do_not_overflow() {
        let delay = Backoff::new(FIRST, LONGEST).delay_after(u32::MAX);
        assert!((LONGEST / 2..=LONGEST).contains(&delay));
    }

    #[test]
    fn a_first_delay_of_zero_stays_zero() {
        assert_eq!(Backoff::new(Duration::ZERO, LONGEST).delay_after(3), Duration::ZERO);
    }
}
