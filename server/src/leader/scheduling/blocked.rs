//! Blocked evaluations: they wait for capacity, and are processed again when some becomes free. A state machine without
//! I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::evaluation::Trigger;
use orch_model::node::ComputedClass;
use orch_model::{EvalId, Evaluation, JobKey, StateIndex};
use orch_scheduler::PRIORITY_GAP;
use orch_state::State;

/// Blocked evaluations, at most one per job.
#[derive(Debug, Default)]
pub struct BlockedEvals {
    by_job: BTreeMap<JobKey, Arc<Evaluation>>,
    /// Index at which capacity in each node class last became free. An evaluation may have been scheduled on an older
    /// state.
    freed: BTreeMap<ComputedClass, StateIndex>,
    /// Index at which each quota last left more room.
    freed_quotas: BTreeMap<String, StateIndex>,
    /// Index at which a CSI volume or its users last changed.
    volumes_changed: StateIndex,
    /// Index at which an allocation of each priority was last placed.
    placed: BTreeMap<i64, StateIndex>,
}

impl BlockedEvals {
    /// Blocks an evaluation. Returns it if capacity that may help has become free since it was scheduled.
    pub fn block(&mut self, eval: Arc<Evaluation>) -> Option<Arc<Evaluation>> {
        let missed = self.freed.iter().any(|(class, index)| {
            *index > eval.snapshot_index && eval.waits_for.as_ref().is_none_or(|waits| waits.may_be_helped_by(*class))
        });
        let quota = eval.waits_for.as_ref().and_then(|waits| self.freed_quotas.get(&waits.quota));
        if missed || quota.is_some_and(|index| *index > eval.snapshot_index) {
            return Some(eval);
        }
        self.by_job.insert(eval.job_key(), eval);
        None
    }

    /// Removes an evaluation that is no longer blocked.
    pub fn forget(&mut self, job: &JobKey, id: &EvalId) {
        if self.by_job.get(job).is_some_and(|eval| eval.id == *id) {
            self.by_job.remove(job);
        }
    }

    /// Unblocks the evaluations that capacity in `class` may help. It became free at `index`.
    pub fn unblock(&mut self, class: ComputedClass, index: StateIndex) -> Vec<Arc<Evaluation>> {
        let newest = self.freed.entry(class).or_default();
        *newest = (*newest).max(index);
        self.take(&|eval| eval.waits_for.as_ref().is_none_or(|waits| waits.may_be_helped_by(class)))
    }

    pub fn eval_of_job(&self, job: &JobKey) -> Option<&Arc<Evaluation>> {
        self.by_job.get(job)
    }

    /// Unblocks the evaluations that may evict an allocation of `priority`, which was placed at `index`.
    pub fn unblock_preemptors(&mut self, priority: i64, index: StateIndex, state: &State) -> Vec<Arc<Evaluation>> {
        self.placed.insert(priority, index);
        self.take(&|eval| may_preempt(state, eval, priority))
    }

    /// Whether an allocation that an evaluation may evict was placed since that was scheduled.
    pub fn has_missed_victim(&self, eval: &Evaluation, state: &State) -> bool {
        self.placed.iter().any(|(priority, index)| *index > eval.snapshot_index && may_preempt(state, eval, *priority))
    }

    /// Unblocks the evaluation of a job whose needs may have changed.
    pub fn unblock_job(&mut self, job: &JobKey) -> Option<Arc<Evaluation>> {
        self.by_job.remove(job)
    }

    /// Unblocks the evaluations that wait for a quota. It left more room at `index`.
    pub fn unblock_quota(&mut self, quota: &str, index: StateIndex) -> Vec<Arc<Evaluation>> {
        self.freed_quotas.insert(quota.to_owned(), index);
        self.take(&|eval| eval.waits_for.as_ref().is_some_and(|waits| waits.quota == quota))
    }

    /// Unblocks the evaluations that `uses_volumes` accepts, because CSI volumes have changed at `index`.
    pub fn unblock_volumes(
        &mut self,
        index: StateIndex,
        uses_volumes: &dyn Fn(&Evaluation) -> bool,
    ) -> Vec<Arc<Evaluation>> {
        self.volumes_changed = index;
        self.take(uses_volumes)
    }

    /// Whether CSI volumes have changed since an evaluation was scheduled.
    pub fn has_missed_volumes(&self, eval: &Evaluation) -> bool {
        self.volumes_changed > eval.snapshot_index
    }

    /// Unblocks the evaluations whose plans were refused too often. They need no capacity, but another attempt.
    pub fn retry_conflicts(&mut self) -> Vec<Arc<Evaluation>> {
        self.take(&|eval| eval.trigger == Trigger::MaxPlanAttempts)
    }

    /// Removes the evaluations that match.
    fn take(&mut self, matches: &dyn Fn(&Evaluation) -> bool) -> Vec<Arc<Evaluation>> {
        let taken: Vec<_> = self.by_job.iter().filter(|(_, eval)| matches(eval)).map(|(job, _)| job.clone()).collect();
        taken.iter().filter_map(|job| self.by_job.remove(job)).collect()
    }

    /// Number of blocked evaluations, of those that wait for capacity in any class, and of those that wait for a quota.
    pub fn counts(&self) -> (usize, usize, usize) {
        let waiting = self.by_job.values().filter_map(|eval| eval.waits_for.as_deref());
        let (escaped, quotas) = waiting.fold((0, 0), |(escaped, quotas), waits| {
            (escaped + usize::from(waits.escaped), quotas + usize::from(!waits.quota.is_empty()))
        });
        (self.by_job.len(), escaped, quotas)
    }
}

fn may_preempt(state: &State, eval: &Evaluation, priority: i64) -> bool {
    priority <= i64::from(eval.priority) - PRIORITY_GAP && state.meta().scheduler.preemption.is_enabled_for(eval.kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::evaluation::{EvalStatus, WaitsFor};
    use orch_model::job::JobType;
    use uuid::Uuid;

    fn blocked(job: &str, feasible: u64, infeasible: u64) -> Arc<Evaluation> {
        let key = JobKey::new(&"default".into(), &job.into());
        let mut eval = Evaluation::new(
            EvalId::from_uuid(Uuid::from_u128(u128::from(feasible))),
            &key,
            50,
            JobType::Service,
            Trigger::QueuedAllocs,
        );
        eval.status = EvalStatus::Blocked;
        eval.snapshot_index = StateIndex(10);
        let classes = BTreeMap::from([(ComputedClass(feasible), true), (ComputedClass(infeasible), false)]);
        eval.waits_for = Some(Arc::new(WaitsFor { classes, ..WaitsFor::default() }));
        Arc::new(eval)
    }

    #[test]
    fn capacity_unblocks_only_evaluations_that_it_may_help() {
        let mut all = BlockedEvals::default();
        assert!(all.block(blocked("a", 1, 2)).is_none());
        assert!(all.block(blocked("b", 2, 1)).is_none());
        let woken = all.unblock(ComputedClass(1), StateIndex(11));
        assert_eq!(woken.iter().map(|eval| eval.job_id.as_str()).collect::<Vec<_>>(), ["a"]);
        assert_eq!(all.counts(), (1, 0, 0));
        assert_eq!(all.unblock(ComputedClass(9), StateIndex(12)).len(), 1, "a new class may help");
    }

    #[test]
    fn room_in_a_quota_unblocks_the_evaluations_that_wait_for_it() {
        let mut all = BlockedEvals::default();
        let mut eval = (*blocked("a", 2, 1)).clone();
        let classes = BTreeMap::from([(ComputedClass(1), false)]);
        eval.waits_for = Some(Arc::new(WaitsFor { classes, quota: "small".into(), ..WaitsFor::default() }));
        let eval = Arc::new(eval);
        assert!(all.block(Arc::clone(&eval)).is_none());
        assert_eq!(all.counts(), (1, 0, 1));
        assert!(all.unblock(ComputedClass(1), StateIndex(11)).is_empty(), "free capacity does not help");
        assert!(all.unblock_quota("large", StateIndex(11)).is_empty());
        assert_eq!(all.unblock_quota("small", StateIndex(11)).len(), 1);
        assert!(all.block(eval).is_some(), "the quota left more room while the evaluation was scheduled");
    }

    #[test]
    fn capacity_that_became_free_during_scheduling_is_not_missed() {
        let mut all = BlockedEvals::default();
        all.unblock(ComputedClass(1), StateIndex(11));
        assert!(all.block(blocked("a", 1, 2)).is_some());
        all.unblock(ComputedClass(3), StateIndex(9));
        assert!(all.block(blocked("b", 3, 1)).is_none());
    }

    #[test]
    fn a_new_allocation_unblocks_the_evaluations_that_may_evict_it() {
        let state = State::default();
        let system = Arc::new(Evaluation { kind: JobType::System, ..Evaluation::clone(&blocked("a", 1, 2)) });
        let mut all = BlockedEvals::default();
        all.block(Arc::clone(&system));
        all.block(blocked("service", 2, 1));
        assert!(all.unblock_preemptors(41, StateIndex(11), &state).is_empty());
        assert!(!all.has_missed_victim(&system, &state));
        assert_eq!(all.unblock_preemptors(40, StateIndex(12), &state), [Arc::clone(&system)]);
        assert!(all.has_missed_victim(&system, &state));
    }
}
