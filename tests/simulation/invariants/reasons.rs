//! Whatever waits has a reason in `job why`: a group that lacks instances is not called healthy, and says more than its count.

use orch_api::why::JobHealth;
use orch_explain::{Audience, Explainer};
use orch_model::Timestamp;
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobType;
use orch_model::seed::Seed;
use orch_scheduler::{Memo, unplaced};
use orch_state::State;

pub(super) fn check(state: &State, now: Timestamp) {
    for row in state.jobs().filter(|row| !row.job.stop && !row.job.is_template()) {
        let key = row.job.key();
        let is_blocked = state.evals_of_job(&key).any(|eval| eval.status == EvalStatus::Blocked);
        let unplaced = if is_blocked { unplaced(state, &key, now, Seed::new(1), &mut Memo::new()) } else { Vec::new() };
        let why = Explainer::new(state, Audience::Reader, now).job(row, &unplaced);
        for (group, explained) in row.job.task_groups.iter().zip(&why.groups) {
            let running =
                state.allocs_of_job(&key).filter(|alloc| alloc.group_name() == group.name && !alloc.is_terminal());
            let runs_for_ever = row.job.kind() == Some(JobType::Service) && !group.ends_on_success();
            let is_short = runs_for_ever && i64::try_from(running.count()).unwrap() < group.count;
            if !is_short && unplaced.iter().all(|waiting| waiting.group != group.name) {
                continue;
            }
            let is_count = |text: &str| text.ends_with(" run") || text.ends_with(" runs");
            let has_cause = explained.reasons.iter().any(|reason| !is_count(&reason.text));
            assert!(has_cause, "{key}.{} waits without a reason: {why:?}", group.name);
            assert!(why.health > Some(JobHealth::Healthy), "{key}.{} waits, but is {why:?}", group.name);
        }
    }
}
