//! The queue: gives waiting jobs their turn, by level, then by the share of their namespace, then by age.
//!
//! The state sorts waiting jobs into lines, in which no job fits if the first does not. A *pass* tries the first job of
//! each line that a change may have helped, one after another, and stops a line at its first failure. It applies each plan
//! to a copy of the state, so the next job sees the room, quota and shares that the earlier ones have left. The plans of a
//! pass are committed together, and then the next pass may begin.
//!
//! In each node pool and each quota, the first job of each level that does not fit reserves what it needs. That is stored, and binds
//! every evaluation. The queue itself only remembers why lines are stuck, so a new leader tries each line once.

use std::collections::BTreeMap;

use orch_model::plan::PlanResult;
use orch_model::{JobKey, Nanos, Timestamp};
use orch_state::{Changes, Reply, State};

mod order;
mod overtaking;
mod pass;
mod stuck;
mod wakes;

pub use crate::reservation::FirstInLine;
pub use order::share_permille;
pub use overtaking::overtaken_job;
pub use pass::{Pass, PassResult, Turn};
pub use stuck::StuckLines;

use wakes::Wakes;

/// The pause after a pass whose outcome is unknown.
const PAUSE_AFTER_FAILURE: Nanos = Nanos::from_secs(1);

/// A job whose plans were refused in this many passes in a row rests, so that the queue does not spin.
const MAX_REFUSALS: u32 = 5;
const REST_AFTER_REFUSALS: Nanos = Nanos::from_secs(10);

/// What the leader knows about the queue beyond the state.
#[derive(Debug, Default)]
pub struct Queue {
    stuck: StuckLines,
    /// The changes since the last pass began.
    wakes: Wakes,
    is_passing: bool,
    /// When a line is to be tried although nothing has changed.
    timer: Option<Timestamp>,
    paused_until: Timestamp,
    /// The jobs whose plans the last pass had refused, with the number of passes in a row.
    refusals: BTreeMap<JobKey, u32>,
}

impl Queue {
    /// Has all lines tried, after an election or missed changes.
    pub fn wake_all(&mut self) {
        self.wakes.wake_all();
    }

    /// Has the line of a job tried.
    pub fn wake_job(&mut self, job: JobKey) {
        self.wakes.wake_job(job);
    }

    /// Notes what has changed. `state` has these changes, and may have later ones.
    pub fn take_changes(&mut self, changes: &Changes, state: &State) {
        if changes.wakes_queue {
            // The clock may have been set back.
            self.paused_until = Timestamp::NONE;
        }
        if state.lines().next().is_some() {
            self.wakes.add(changes, state);
        } else if !self.is_passing {
            *self = Self::default();
        }
    }

    /// When the next pass is due; `None` if nothing is to be done, or while a pass runs.
    pub fn due_at(&self) -> Option<Timestamp> {
        if self.is_passing {
            return None;
        }
        let due = if self.wakes.is_empty() { self.timer? } else { Timestamp::NONE };
        Some(due.max(self.paused_until))
    }

    pub const fn is_passing(&self) -> bool {
        self.is_passing
    }

    /// Begins a pass, if one is due. It must run on the state whose changes the queue has taken, not on a later one: there
    /// a less important job could take room of which the queue has not heard.
    pub fn begin_pass(&mut self, now: Timestamp) -> Option<Pass> {
        if self.due_at().is_none_or(|due| due > now) {
            return None;
        }
        self.is_passing = true;
        Some(Pass::new(self.stuck.clone(), std::mem::take(&mut self.wakes)))
    }

    /// Ends a pass. `reply` is the reply to its command, if it had one.
    pub fn finish_pass(&mut self, result: PassResult, reply: Option<&Reply>, state: &State, now: Timestamp) {
        self.is_passing = false;
        self.stuck = result.stuck;
        self.timer = result.timer;
        self.wakes.absorb(result.left_over);
        let earlier = std::mem::take(&mut self.refusals);
        let Some(Reply::Plans(outcomes)) = reply else { return };
        for (job, outcome) in result.planned.into_iter().zip(outcomes) {
            if matches!(outcome, PlanResult::Committed { refused, .. } if refused.is_empty()) {
                continue;
            }
            let refusals = earlier.get(&job).map_or(1, |count| count + 1);
            if refusals >= MAX_REFUSALS {
                self.stuck.rest(state, &job, now.plus(REST_AFTER_REFUSALS));
            }
            self.wakes.add_refusal(&job, state);
            self.refusals.insert(job, refusals);
        }
    }

    /// Ends a pass that has failed, or whose command may or may not have been committed.
    pub fn fail_pass(&mut self, now: Timestamp) {
        self.is_passing = false;
        self.paused_until = now.plus(PAUSE_AFTER_FAILURE);
        self.wake_all();
    }

    /// The lines that the last pass has left stuck. Cloning them is cheap.
    pub const fn stuck(&self) -> &StuckLines {
        &self.stuck
    }
}
