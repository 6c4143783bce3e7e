//! Why lines are stuck, so that only a change that may help has them tried again.

use std::sync::Arc;

use imbl::OrdMap;
use orch_model::evaluation::WaitsFor;
use orch_model::{EvalId, JobKey, Timestamp};
use orch_state::queue::LineKey;
use orch_state::{NodeRow, State};

use crate::request::Needs;
use crate::reservation::FirstInLine;

/// The lines whose first job has not fitted.
#[derive(Debug, Clone, Default)]
pub struct StuckLines(pub(super) OrdMap<LineKey, StuckLine>);

#[derive(Debug, Clone, Default)]
pub(super) struct StuckLine {
    /// The blocked evaluation of the line's first job. The rest says nothing about another one.
    pub(super) eval: EvalId,
    pub(super) waits_for: Arc<WaitsFor>,
    pub(super) needs: Needs,
    /// Where it was first in line, and had nothing to wait for.
    pub(super) reserved_in_vain: FirstInLine,
    /// Whether other plans were in flight. It could not preempt their allocations.
    pub(super) saw_plans_in_flight: bool,
    /// The line is not tried before this time.
    pub(super) rests_until: Timestamp,
    /// Whether a change has woken it during its rest.
    pub(super) is_woken: bool,
}

impl StuckLines {
    /// The record of a line, unless another job has become its first.
    pub(super) fn of_first(&self, key: &LineKey, first: &EvalId) -> Option<&StuckLine> {
        self.0.get(key).filter(|stuck| stuck.eval == *first)
    }

    /// Leaves the line of a job alone `until` a time.
    pub(super) fn rest(&mut self, state: &State, job: &JobKey, until: Timestamp) {
        for key in state.live_evals_of_job(job).filter_map(|eval| state.line_of(&eval.id)) {
            self.0.insert(key.clone(), StuckLine { rests_until: until, is_woken: true, ..StuckLine::default() });
        }
    }

    /// Numbers of blocked evaluations: all, those that any node may help, and those that wait for a quota.
    pub fn counts(&self, state: &State) -> (usize, usize, usize) {
        let (mut all, mut escaped, mut quotas) = (0, 0, 0);
        for (key, line) in state.lines() {
            let blocked = line.tickets.len() - line.unanswered.len();
            all += blocked;
            let Some(stuck) = self.0.get(key) else { continue };
            if stuck.waits_for.escaped {
                escaped += blocked;
            }
            if !stuck.waits_for.quota.is_empty() {
                quotas += blocked;
            }
        }
        (all, escaped, quotas)
    }
}

impl StuckLine {
    /// Whether the node is one on which the job could run, if it had room.
    pub(super) fn accepts(&self, row: &NodeRow) -> bool {
        let class = row.node.as_ref().map(|node| node.computed_class);
        !self.needs.waits_for_parent && class.is_some_and(|class| self.waits_for.may_be_helped_by(class))
    }

    /// Whether the free room of a node may be enough for the job.
    pub(super) fn may_fit(&self, row: &NodeRow) -> bool {
        self.accepts(row) && self.needs.smallest.fits_in(row.capacity.saturating_sub(row.used))
    }
}
