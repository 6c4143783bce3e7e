//! Tells a slow start in a deployment from a check that fails.

use orch_model::{Allocation, Nanos, Timestamp};

const WARM_UP: Nanos = Nanos::from_secs(30);

/// Whether the checks of a new allocation only say that its program does not answer yet, and it is not late.
pub(super) fn is_warming_up(alloc: &Allocation, now: Timestamp) -> bool {
    if alloc.deployment_id.is_none() || alloc.health.is_some() || alloc.tasks.iter().any(|task| task.restarts > 0) {
        return false;
    }
    // The result of a check goes with its allocation, so it must be shown well before the deadline.
    let deadline = alloc.update_strategy().and_then(|update| update.healthy_deadline);
    let allowed = deadline.map_or(WARM_UP, |deadline| WARM_UP.min(Nanos(deadline.0 / 10)));
    let started = alloc.tasks.iter().map(|task| task.started_at).max().unwrap_or_default();
    let mut reports = alloc.services.iter().flat_map(|all| &all.services);
    now.since(started) < allowed && reports.all(|report| report.failure.is_empty() || is_unanswered(&report.failure))
}

/// A closed port or a failed command, in the words of a client. A status such as 404 is an answer.
fn is_unanswered(failure: &str) -> bool {
    failure.contains("Connection refused")
        || failure.ends_with(" accepts no connections")
        || failure.ends_with(" fails")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::{AllocServices, ServiceReport, TaskState};
    use orch_model::{DeploymentId, testing};

    use super::*;

    #[test]
    fn a_closed_port_is_no_problem_until_it_is_late_or_the_task_has_restarted() {
        let refused = "check GET /: Connection refused (os error 111)";
        for (failure, secs, restarts, expected) in
            [(refused, 29, 0, true), (refused, 30, 0, false), (refused, 3, 1, false), ("check GET /: 404", 3, 0, false)]
        {
            let services = vec![ServiceReport { failure: failure.into(), ..ServiceReport::default() }];
            let alloc = Allocation {
                deployment_id: Some(DeploymentId::from_uuid(uuid::Uuid::max())),
                tasks: Arc::from([TaskState { started_at: Timestamp(1), restarts, ..TaskState::default() }]),
                services: Some(AllocServices { services, ..AllocServices::default() }.into()),
                ..testing::alloc(1, &Arc::new(testing::job("web", 1)))
            };
            let now = Timestamp(1).plus(Nanos::from_secs(secs));
            assert_eq!(is_warming_up(&alloc, now), expected, "{failure} after {secs} s");
        }
    }
}
