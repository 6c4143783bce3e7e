//! Evaluations that run later.

use orch_model::evaluation::{Evaluation, Trigger};
use orch_model::plan::FollowUp;
use orch_model::{AllocId, Timestamp};

use super::DecisionBuilder;
use crate::reconcile::RESCHEDULE_WINDOW;

impl DecisionBuilder<'_> {
    /// Delayed evaluations that reschedule failed allocations and declare disconnected ones lost.
    pub(super) fn follow_ups(&mut self) -> Vec<Evaluation> {
        let delayed_reschedules = std::mem::take(&mut self.delayed_reschedules);
        let disconnect_timeouts = std::mem::take(&mut self.disconnect_timeouts);
        let mut follow_ups =
            self.follow_ups_for(delayed_reschedules, Trigger::AllocReschedule, "created for delayed rescheduling");
        follow_ups.extend(self.follow_ups_for(
            disconnect_timeouts,
            Trigger::MaxDisconnectTimeout,
            "created for disconnect timeout",
        ));
        follow_ups
    }

    /// One evaluation for all allocations that become due within `RESCHEDULE_WINDOW` of each other.
    fn follow_ups_for(
        &mut self,
        mut times: Vec<(Timestamp, AllocId)>,
        trigger: Trigger,
        description: &'static str,
    ) -> Vec<Evaluation> {
        times.sort_unstable();
        let mut follow_ups = Vec::new();
        let mut rest = times.as_slice();
        while let Some((first, _)) = rest.first() {
            let (together, after) =
                rest.split_at(rest.partition_point(|(due, _)| due.since(*first) <= RESCHEDULE_WINDOW));
            let mut follow_up = self.successor(trigger);
            follow_up.status_description = description.into();
            // No allocation may be lost before its full timeout, so the latest timeout counts.
            follow_up.wait_until = if trigger == Trigger::MaxDisconnectTimeout {
                together.last().map_or(*first, |(due, _)| *due)
            } else {
                *first
            };
            let noted = together.iter().map(|(_, alloc_id)| FollowUp { alloc_id: *alloc_id, eval_id: follow_up.id });
            self.plan.follow_ups.extend(noted);
            follow_ups.push(follow_up);
            rest = after;
        }
        follow_ups
    }
}
