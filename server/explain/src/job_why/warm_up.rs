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
    now.since(started) < allowed && reports.all(|report| report.failure.is_empty() || report.is_unanswered)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::{AllocServices, ServiceReport, TaskState};
    use orch_model::{DeploymentId, testing};

    use super::*;

    #[test]
    fn a_closed_port_is_no_problem_until_it_is_late_or_the_task_has_restarted() {
        for (is_unanswered, secs, restarts, expected) in
            [(true, 29, 0, true), (true, 30, 0, false), (true, 3, 1, false), (false, 3, 0, false)]
        {
            let services =
                vec![ServiceReport { failure: "check GET /".into(), is_unanswered, ..ServiceReport::default() }];
            let alloc = Allocation {
                deployment_id: Some(DeploymentId::from_uuid(uuid::Uuid::max())),
                tasks: Arc::from([TaskState { started_at: Timestamp(1), restarts, ..TaskState::default() }]),
                services: Some(AllocServices { services, ..AllocServices::default() }.into()),
                ..testing::alloc(1, &Arc::new(testing::job("web", 1)))
            };
            let now = Timestamp(1).plus(Nanos::from_secs(secs));
            assert_eq!(is_warming_up(&alloc, now), expected, "{is_unanswered} after {secs} s");
        }
    }
}
