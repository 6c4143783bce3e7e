//! Explanations of unplaced groups for the latest state. Each change makes all open web pages ask for the same ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use orch_model::JobKey;
use orch_model::evaluation::Unplaced;
use orch_model::seed::Seed;
use orch_scheduler::Memo;
use orch_state::State;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct UnplacedCache(Mutex<ExplainedState>);

#[derive(Debug, Default)]
struct ExplainedState {
    /// Weak, so that an outdated state is freed.
    state: Weak<State>,
    jobs: BTreeMap<JobKey, Vec<Unplaced>>,
}

impl UnplacedCache {
    /// The unplaced groups of each of `jobs`. Blocks while it runs the scheduler, or while another caller does.
    pub(super) fn get(&self, state: &Arc<State>, jobs: Vec<JobKey>, seed: Seed) -> Vec<Vec<Unplaced>> {
        let mut explained = self.0.lock();
        if explained.state.as_ptr() != Arc::as_ptr(state) {
            *explained = ExplainedState { state: Arc::downgrade(state), jobs: BTreeMap::new() };
        }
        let mut memo = Memo::new();
        let mut explain = |job: &JobKey| orch_scheduler::unplaced(state, job, state.now(), seed, &mut memo);
        jobs.into_iter().map(|job| explained.jobs.entry(job).or_insert_with_key(&mut explain).clone()).collect()
    }
}
