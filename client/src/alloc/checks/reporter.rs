//! Rate limit for the status reports of an allocation's services.

use std::sync::Arc;

use orch_model::allocation::AllocServices;
use orch_model::{Nanos, Timestamp};

/// Turns for the better are reported no more often, so that a flapping check does not burden the servers.
const REPORT_INTERVAL: Nanos = Nanos::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct StatusReporter {
    /// The last report to the servers.
    reported: Option<Arc<AllocServices>>,
    /// When that last was a turn for the better.
    improved_at: Option<Timestamp>,
    /// When a report that is held back is due.
    due: Option<Timestamp>,
}

impl StatusReporter {
    /// The report to send now: the `current` status, or the last report while a turn for the better is held back.
    pub(crate) fn report(&mut self, current: AllocServices, now: Timestamp) -> Arc<AllocServices> {
        let ready =
            |services: &AllocServices| services.services.iter().filter(|service| service.status.is_ready()).count();
        let is_better = self.reported.as_ref().is_some_and(|reported| ready(&current) > ready(reported));
        self.due = self.improved_at.map(|at| at.plus(REPORT_INTERVAL)).filter(|due| is_better && *due > now);
        if let Some(reported) = self.reported.as_ref().filter(|reported| self.due.is_some() || ***reported == current) {
            return Arc::clone(reported);
        }
        if is_better {
            self.improved_at = Some(now);
        }
        Arc::clone(self.reported.insert(Arc::new(current)))
    }

    pub(crate) fn reported(&self) -> Option<&AllocServices> {
        self.reported.as_deref()
    }

    /// When to ask for a report again.
    pub(crate) const fn due(&self) -> Option<Timestamp> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ServiceReport;
    use orch_model::allocation::ServiceStatus::{Critical, Passing, Starting};

    use super::*;

    #[test]
    fn a_flapping_instance_is_reported_sick_at_once_and_well_once_a_second() {
        let mut reporter = StatusReporter::default();
        let at = |millis| Timestamp(1).plus(Nanos::from_millis(millis));
        for (millis, status, expected, due) in [
            (0, Starting, Starting, None),
            (100, Passing, Passing, None),
            (200, Critical, Critical, None),
            (300, Passing, Critical, Some(1100)),
            (400, Critical, Critical, None),
            (1099, Passing, Critical, Some(1100)),
            (1100, Passing, Passing, None),
            (1101, Critical, Critical, None),
            (1200, Passing, Critical, Some(2100)),
        ] {
            let services = vec![ServiceReport { status, ..ServiceReport::default() }];
            let reported = reporter.report(AllocServices { services, ..AllocServices::default() }, at(millis));
            assert_eq!((reported.services[0].status, reporter.due()), (expected, due.map(at)), "at {millis} ms");
        }
    }
}
