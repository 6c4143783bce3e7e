//! One pass over the lines of the queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::evaluation::Reservation;
use orch_model::plan::Plan;
use orch_model::queue::Level;
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, Job, JobKey, Nanos, StateIndex, Timestamp};
use orch_state::commands::{ApplyPlans, ChangeQueue, PutEvals, QueueChange};
use orch_state::queue::LineKey;
use orch_state::{Command, RULES_WITH_QUEUE, State};

use super::order::Order;
use super::stuck::{StuckLine, StuckLines};
use super::wakes::Wakes;
use crate::memo::Memo;
use crate::overlay::Overlay;
use crate::request::{Decision, Request};
use crate::reservation::FirstInLine;
use crate::schedule::schedule_in_queue;
use crate::what_if::commit_at;

/// A pass ends after this many plans or placements, so that its log entry stays small and its first jobs start soon.
const MAX_PLANS: usize = 128;
const MAX_PLACEMENTS: usize = 2_000;

/// A job that runs on every node rests this long for each node after its turn, because each turn visits all nodes.
const REST_PER_NODE: Nanos = Nanos(200_000);

/// Small clusters, whose rest would be shorter than this, have none.
const MIN_REST: Nanos = Nanos::from_millis(100);
const MAX_REST: Nanos = Nanos::from_secs(2);

/// The rest of a line on whose first job the scheduler has failed.
const REST_AFTER_FAILURE: Nanos = Nanos::from_secs(60);

/// A pass that is due.
#[derive(Debug)]
pub struct Pass {
    stuck: StuckLines,
    wakes: Wakes,
}

/// The turn of one evaluation.
#[derive(Debug)]
pub struct Turn<'a> {
    /// Its state has the plans of the earlier turns.
    pub request: Request<'a>,
    first: Option<FirstInLine>,
}

impl Turn<'_> {
    pub fn decide(self) -> Decision {
        schedule_in_queue(self.request, self.first)
    }
}

/// What the queue remembers of a pass.
#[derive(Debug)]
pub struct PassResult {
    pub(super) stuck: StuckLines,
    pub(super) timer: Option<Timestamp>,
    /// The changes that the next pass must look at again.
    pub(super) left_over: Wakes,
    /// The job of each plan.
    pub(super) planned: Vec<JobKey>,
}

/// Takes a turn by calling [`Turn::decide`]. Returns `None` if that has failed.
type Decide<'d> = &'d mut dyn FnMut(Turn<'_>) -> Option<Decision>;

impl Pass {
    pub(super) const fn new(stuck: StuckLines, wakes: Wakes) -> Self {
        Self { stuck, wakes }
    }

    /// Gives each line its turn. Returns the command to propose, if anything is to be written.
    pub fn run(
        self,
        (state, overlay): (&State, &Overlay),
        now: Timestamp,
        memo: &mut Memo,
        decide: Decide<'_>,
    ) -> (PassResult, Option<Command>) {
        let Self { mut stuck, wakes } = self;
        if wakes.wakes_all() {
            stuck = StuckLines::default();
        }
        let mut run = PassRun {
            state: state.clone(),
            overlay,
            snapshot_index: state.last_index(),
            now,
            memo,
            decide,
            stuck,
            wakes,
            holders: Vec::new(),
            tried: BTreeSet::new(),
            plans: Vec::new(),
            positions: BTreeMap::new(),
            timer: None,
            is_unfinished: false,
            must_end: false,
        };
        if let Some(expiry) = run.next_expiry() {
            run.is_unfinished = true;
            return (run.finish().0, Some(Command::ChangeQueue(expiry)));
        }
        run.take_turns();
        if !run.is_unfinished {
            run.answer_new_jobs();
        }
        let (result, plans) = run.finish();
        (result, (!plans.is_empty()).then_some(Command::ApplyPlans(ApplyPlans { plans })))
    }
}

/// A job that is first in a pool or a quota.
#[derive(Debug)]
struct FirstJob {
    job: JobKey,
    level: Level,
    runs_on_every_node: bool,
    submitted: StateIndex,
    pool: Option<String>,
    quota: Option<String>,
}

struct PassRun<'r> {
    /// A copy of the state, with the plans of this pass.
    state: State,
    overlay: &'r Overlay,
    snapshot_index: StateIndex,
    now: Timestamp,
    memo: &'r mut Memo,
    decide: Decide<'r>,
    stuck: StuckLines,
    wakes: Wakes,
    holders: Vec<FirstJob>,
    /// The blocked evaluations that have had their last turn.
    tried: BTreeSet<EvalId>,
    plans: Vec<Plan>,
    /// The position of each job's plan. A second plan for a job would be stale.
    positions: BTreeMap<JobKey, usize>,
    timer: Option<Timestamp>,
    /// Whether a line that was woken has not had its turn.
    is_unfinished: bool,
    /// Whether there may be room for an earlier line, which later ones must not get: a plan has freed some, or a job could
    /// take more with a second plan.
    must_end: bool,
}

impl PassRun<'_> {
    /// The command that gives up the overdue jobs of a line, if there are any.
    fn next_expiry(&mut self) -> Option<ChangeQueue> {
        let state = self.state.clone();
        for (key, line) in state.lines().filter(|(key, _)| !key.level.is_service) {
            let mut overdue = Vec::new();
            for (_, id) in line.tickets.iter().take(ChangeQueue::MAX_JOBS) {
                let Some(row) = state.eval(id).and_then(|eval| state.job_row(&eval.job_key())) else { break };
                let Some(deadline) = state.wait_deadline(row, self.now) else { break };
                if deadline > self.now {
                    self.wake_by(deadline);
                    break;
                }
                overdue.push(row.job.id.clone());
            }
            if !overdue.is_empty() {
                let change = QueueChange::Expire { jobs: overdue, as_of: self.snapshot_index };
                return Some(ChangeQueue { namespace: key.namespace.clone(), change });
            }
        }
        None
    }

    fn take_turns(&mut self) {
        self.find_holders();
        let mut order = Order::of(&self.state);
        while let Some(key) = order.pop(&self.state) {
            let Some(eval) = self.first_of(&key) else { continue };
            if self.tried.contains(&eval.id) {
                continue;
            }
            let job = self.state.job(&eval.job_key()).cloned();
            let first = job.as_deref().map(|job| self.first_in_line(job)).unwrap_or_default();
            if !self.is_due(&key, &eval, job.as_deref(), first) {
                continue;
            }
            let placements: usize = self.plans.iter().map(|plan| plan.placements.len()).sum();
            if self.must_end || self.plans.len() >= MAX_PLANS || placements >= MAX_PLACEMENTS {
                self.is_unfinished = true;
                return;
            }
            let Some(decision) = self.take_turn(&key, &eval, first) else { continue };
            order.forget_share(&key.namespace);
            order.push(&self.state, &key);
            // With its first allocation, a job moves to a line of its own.
            if let Some(line) = decision.blocked.and_then(|blocked| self.state.line_of(&blocked.id)) {
                order.push(&self.state, line);
            }
        }
    }

    /// Tells the new jobs of stuck lines that they wait. They come last, so that a flood of them delays no other line.
    fn answer_new_jobs(&mut self) {
        let state = self.state.clone();
        let limit = self.plans.len() + MAX_PLANS;
        for (key, line) in state.lines() {
            if self.stuck.0.get(key).is_some_and(|stuck| stuck.rests_until > self.now) {
                continue;
            }
            for eval in line.unanswered.iter().filter_map(|(_, id)| state.eval(id)) {
                if self.plans.len() >= limit {
                    self.is_unfinished = true;
                    return;
                }
                self.decide_and_keep(key, eval, None);
            }
        }
    }

    fn first_of(&self, key: &LineKey) -> Option<Arc<Evaluation>> {
        let (_, id) = self.state.line(key)?.tickets.get_min()?;
        self.state.eval(id).cloned()
    }

    /// Whether the first job of a line gets a turn.
    fn is_due(&mut self, key: &LineKey, eval: &Evaluation, job: Option<&Job>, first: FirstInLine) -> bool {
        let is_woken = match (self.stuck.of_first(key, &eval.id), job) {
            (Some(stuck), Some(job)) => {
                let must_release = stuck
                    .waits_for
                    .reservation
                    .as_ref()
                    .is_some_and(|own| (own.holds_room && !first.in_pool) || (own.holds_quota && !first.in_quota));
                stuck.is_woken
                    || must_release
                    || stuck.needs.retry_at.is_some_and(|time| time <= self.now)
                    // A new job must not get room that this one has not been tried on.
                    || self.state.line(key).is_some_and(|line| !line.unanswered.is_empty())
                    || self.wakes.may_help(stuck, job, &self.state)
                    || self.wakes.may_reserve(stuck, first, &self.state)
            }
            (None, _) | (_, None) => true,
        };
        let Some(resting) = self.stuck.0.get(key).filter(|stuck| is_woken && stuck.rests_until > self.now) else {
            return is_woken;
        };
        self.stuck.0.insert(key.clone(), StuckLine { is_woken: true, ..resting.clone() });
        false
    }

    /// Tries the first job of a line, and notes whether the line is stuck.
    fn take_turn(&mut self, key: &LineKey, eval: &Evaluation, first: FirstInLine) -> Option<Decision> {
        let decision = self.decide_and_keep(key, eval, Some(first))?;
        self.stuck.0.remove(key);
        let Some(blocked) = &decision.blocked else { return Some(decision) };
        let job = self.state.job(&eval.job_key());
        let runs_on_every_node = job.is_some_and(|job| job.runs_on_every_node());
        let rests_until = if runs_on_every_node { self.end_of_rest() } else { Timestamp::NONE };
        // A job that has got some room competes anew for a reservation, with the share that its namespace has now.
        if !decision.plan.placements.is_empty() && rests_until.is_none() {
            return Some(decision);
        }
        let (holds_room, holds_quota) =
            blocked.reservation().map_or((false, false), |own| (own.holds_room, own.holds_quota));
        let stuck = StuckLine {
            eval: blocked.id,
            waits_for: blocked.waits_for.clone().unwrap_or_default(),
            needs: decision.needs,
            reserved_in_vain: FirstInLine {
                in_pool: first.in_pool && !holds_room,
                in_quota: first.in_quota && !holds_quota,
            },
            saw_plans_in_flight: !self.overlay.is_empty(),
            rests_until,
            is_woken: false,
        };
        self.tried.insert(blocked.id);
        if let Some(line) = self.state.line_of(&blocked.id) {
            self.stuck.0.insert(line.clone(), stuck);
        }
        Some(decision)
    }

    /// Runs the scheduler, and adds its plan to the pass. `None` if the evaluation has to wait for another pass.
    fn decide_and_keep(&mut self, key: &LineKey, eval: &Evaluation, first: Option<FirstInLine>) -> Option<Decision> {
        let seed = Seed::of(eval.id.as_uuid(), self.snapshot_index.0);
        let request = Request { state: &self.state, overlay: self.overlay, eval, now: self.now, seed, memo: self.memo };
        let Some(mut decision) = (self.decide)(Turn { request, first }) else {
            let rests_until = self.now.plus(REST_AFTER_FAILURE);
            self.stuck.0.insert(key.clone(), StuckLine { rests_until, is_woken: true, ..StuckLine::default() });
            return None;
        };
        if decision.only_confirms(eval) {
            return Some(decision);
        }
        for written in &mut decision.plan.when_whole {
            // The indexes of the copy are not those of the log.
            written.snapshot_index = written.snapshot_index.min(self.snapshot_index);
        }
        let command = match self.positions.get(&eval.job_key()).and_then(|at| self.plans.get_mut(*at)) {
            None => {
                self.positions.insert(eval.job_key(), self.plans.len());
                self.plans.push(decision.plan.clone());
                Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan.clone()] })
            }
            Some(earlier) if decision.plan.is_empty() && decision.follow_ups.is_empty() => {
                let evals = decision.plan.when_whole.clone();
                add_evals(earlier, &evals);
                Command::PutEvals(PutEvals { evals })
            }
            Some(_) => {
                (self.is_unfinished, self.must_end) = (true, true);
                self.wakes.wake_job(eval.job_key());
                return None;
            }
        };
        let Plan { stops, placements, .. } = &decision.plan;
        self.must_end |= !stops.is_empty() || placements.iter().any(|placement| !placement.preempts.is_empty());
        let reserved = self.reservation_of(&eval.job_key());
        commit_at(&mut self.state, command, self.now);
        if let Some(reserved) = reserved
            && self.reservation_of(&eval.job_key()).is_none_or(|kept| kept.instances != reserved.instances)
        {
            self.wakes.add_release(&eval.job_key(), &reserved, &self.state);
        }
        self.find_holders();
        // A plan that the copy refuses leaves its evaluation as it was, and another turn would repeat it.
        let is_unchanged = self.state.eval(&eval.id).is_some_and(|stored| stored.modify_index == eval.modify_index);
        if is_unchanged {
            self.tried.insert(eval.id);
            self.wakes.wake_job(eval.job_key());
            self.is_unfinished = true;
            return None;
        }
        Some(decision)
    }

    fn reservation_of(&self, job: &JobKey) -> Option<Reservation> {
        let mut holders = self.state.holders();
        holders.find(|holder| holder.job.key() == *job).map(|holder| holder.reservation.clone())
    }

    fn find_holders(&mut self) {
        self.holders.clear();
        for holder in self.state.holders() {
            let quota = self.state.quota_of(&holder.job.namespace).filter(|_| holder.reservation.holds_quota);
            self.holders.push(FirstJob {
                job: holder.job.key(),
                level: Level::of(holder.job),
                runs_on_every_node: holder.job.runs_on_every_node(),
                submitted: holder.job.job_modify_index,
                pool: holder.reservation.holds_room.then(|| holder.job.node_pool.clone()),
                quota: quota.map(|quota| quota.name.clone()),
            });
        }
    }

    /// Where a job whose turn it is may reserve: where no other job of its level has.
    ///
    /// A higher level may wait for other nodes, so it does not keep a lower one from reserving. Nor do jobs that run on every
    /// node compete with the others: they wait for a little of each node.
    fn first_in_line(&self, job: &Job) -> FirstInLine {
        if self.state.rules() < RULES_WITH_QUEUE {
            return FirstInLine::default();
        }
        let quota = self.state.quota_of(&job.namespace).map(|quota| &quota.name);
        let mut first = FirstInLine { in_pool: true, in_quota: quota.is_some() };
        let level = Level::of(job);
        let key = job.key();
        let is_holder = self.holders.iter().any(|holder| holder.job == key);
        for other in &self.holders {
            // Of two holders, the older stays.
            let gives_way = is_holder && (other.submitted, &other.job) >= (job.job_modify_index, &key);
            if other.level != level || other.runs_on_every_node != job.runs_on_every_node() || gives_way {
                continue;
            }
            first.in_pool &= other.pool.as_ref() != Some(&job.node_pool);
            first.in_quota &= other.quota.as_ref() != quota;
        }
        first
    }

    fn end_of_rest(&self) -> Timestamp {
        let nodes = i64::try_from(self.state.usage().rows().count()).unwrap_or(i64::MAX);
        let rest = Nanos(REST_PER_NODE.0.saturating_mul(nodes)).min(MAX_REST);
        if rest < MIN_REST { Timestamp::NONE } else { self.now.plus(rest) }
    }

    fn wake_by(&mut self, time: Timestamp) {
        self.timer = Some(time.min(self.timer.unwrap_or(time)));
    }

    fn finish(mut self) -> (PassResult, Vec<Plan>) {
        for (key, stuck) in &self.stuck.0.clone() {
            let Some(first) = self.first_of(key) else {
                self.stuck.0.remove(key);
                continue;
            };
            if stuck.is_woken || stuck.eval != first.id {
                self.wake_by(stuck.rests_until);
            } else if let Some(time) = stuck.needs.retry_at {
                self.wake_by(time.max(stuck.rests_until));
            }
        }
        let mut left_over = Wakes::default();
        if self.is_unfinished {
            left_over = self.wakes;
            left_over.continue_pass();
        }
        let planned = self.plans.iter().map(|plan| plan.job.job.clone()).collect();
        (PassResult { stuck: self.stuck, timer: self.timer, left_over, planned }, self.plans)
    }
}

/// Adds the evaluations of a job's second turn to the plan of its first.
fn add_evals(plan: &mut Plan, evals: &[Evaluation]) {
    for eval in evals {
        let Some(earlier) = plan.when_whole.iter_mut().find(|earlier| earlier.id == eval.id) else {
            plan.when_whole.push(eval.clone());
            continue;
        };
        let explained = std::mem::replace(earlier, eval.clone()).outcome;
        let Some(mut outcome) = explained else { continue };
        // The earlier outcome explains the placements of the plan, and the later one what is still missing.
        if let Some(later) = &eval.outcome {
            let merged = Arc::make_mut(&mut outcome);
            merged.failed.clone_from(&later.failed);
            merged.queued.clone_from(&later.queued);
        }
        earlier.outcome = Some(outcome);
    }
}
