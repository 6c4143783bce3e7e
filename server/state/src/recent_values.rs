//! Lets records with equal parts share them.
//!
//! Jobs that wait in a queue have the same reasons and counts, and each of those maps takes kilobytes. Sharing changes
//! no value, so it is not part of snapshots, and servers may differ in it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use orch_model::Evaluation;
use orch_model::evaluation::{EvalOutcome, WaitsFor};

use crate::row::GroupSummary;

/// The number of different values that are remembered of each kind.
const CAPACITY: usize = 16;

#[derive(Debug, Clone, Default)]
pub(crate) struct RecentValues {
    outcomes: Recent<EvalOutcome>,
    conditions: Recent<WaitsFor>,
    summaries: Recent<BTreeMap<String, GroupSummary>>,
}

impl RecentValues {
    pub(crate) fn share_eval(&mut self, eval: &mut Evaluation) {
        // The scores of placements hardly ever repeat.
        if let Some(outcome) = eval.outcome.as_mut().filter(|outcome| outcome.placed.is_empty()) {
            self.outcomes.share(outcome);
        }
        if let Some(waits_for) = &mut eval.waits_for {
            self.conditions.share(waits_for);
        }
    }

    pub(crate) fn share_summary(&mut self, summary: &mut Arc<BTreeMap<String, GroupSummary>>) {
        if summary.values().any(|counts| counts.queued > 0) {
            self.summaries.share(summary);
        }
    }
}

/// The latest different values, newest first.
#[derive(Debug, Clone, Default)]
struct Recent<T>(Arc<VecDeque<Arc<T>>>);

impl<T: PartialEq> Recent<T> {
    /// Replaces `value` with an equal one, or remembers it.
    fn share(&mut self, value: &mut Arc<T>) {
        if let Some(known) = self.0.iter().find(|known| *known == value) {
            *value = Arc::clone(known);
            return;
        }
        let values = Arc::make_mut(&mut self.0);
        values.truncate(CAPACITY - 1);
        values.push_front(Arc::clone(value));
    }
}
