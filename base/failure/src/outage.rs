//! Logging a repeated failure once.

/// Tracks an operation that is retried, so that only the first failure of each outage is logged.
#[derive(Debug, Default)]
pub struct OutageLog {
    is_failing: bool,
}

impl OutageLog {
    /// Calls `log` if this failure begins an outage.
    pub fn failed(&mut self, log: impl FnOnce()) {
        if !std::mem::replace(&mut self.is_failing, true) {
            log();
        }
    }

    /// Returns whether this success ends an outage.
    pub fn succeeded(&mut self) -> bool {
        std::mem::take(&mut self.is_failing)
    }

    /// [`Self::failed`] or [`Self::succeeded`], according to `result`.
    pub fn record<T, E>(&mut self, result: &Result<T, E>, log: impl FnOnce(&E)) {
        match result {
            Ok(_) => self.is_failing = false,
            Err(error) => self.failed(|| log(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_failure_of_each_outage_is_logged() {
        let mut outage = OutageLog::default();
        let mut logged = Vec::new();
        for result in [Err(1), Err(2), Ok(()), Err(3), Err(4)] {
            outage.record(&result, |error| logged.push(*error));
        }
        assert_eq!(logged, [1, 3]);
        assert_eq!([outage.succeeded(), outage.succeeded()], [true, false]);
    }
}
