//! The leader: its real components, called directly instead of from asynchronous tasks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::evaluation::Evaluation;
use orch_model::job::JobType;
use orch_model::plan::{Plan, PlanResult};
use orch_model::{DeploymentId, HostVolumeId, JobKey, RaftId, StateIndex, Timestamp};
use orch_scheduler::queue::{PassResult, StuckLines, Turn, overtaken_job};
use orch_scheduler::{LaunchCalendar, Memo, Overlay, Request, give_up, schedule};
use orch_server::clock::AwakeTime;
use orch_server::config::DetectionConfig;
use orch_server::leader::deployments::{self, DeploymentAction, DeploymentEvent, DeploymentWatcher, observe};
use orch_server::leader::failure_detection::detector::{Detector, MonitoredNode, NodeVerdict};
use orch_server::leader::scheduling::broker::{FailedAttempt, Lease};
use orch_server::leader::scheduling::queues::{Ending, EvalQueues, Processed, fail_with_follow_up};
use orch_server::sessions::SilentSession;
use orch_state::commands::{NodeTransitions, PutEvals};
use orch_state::{Changes, Command, Reply, State};

use crate::cluster::Controllers;
use crate::invariants::{availability, home_nodes, judged_canaries, priorities, queue_order, rolling_limits};

/// Number of evaluations that are processed concurrently.
const MAX_WORKERS: usize = 4;

/// The plans of a pass have the leases from here on in the overlay.
const FIRST_PASS_LEASE: u64 = 1 << 63;

/// State that only the leader has. A new leader rebuilds it from the replicated state.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) term: u64,
    pub(crate) queues: EvalQueues,
    pub(crate) detector: Detector,
    detector_clock: AwakeTime,
    pub(crate) watcher: DeploymentWatcher,
    pub(crate) launches: LaunchCalendar,
    pub(crate) controllers: Controllers,
    /// By the create index of their notifier.
    pub(crate) watches: BTreeMap<StateIndex, orch_notify::Watch>,
    pub(crate) workers: BTreeMap<u64, Worker>,
    /// Published state changes that the leader has not processed.
    pub(crate) changes: VecDeque<Changes>,
    /// The loops that wait for a proposal, once for each.
    pub(crate) waiting_tasks: Vec<LeaderTask>,
    /// Since when the attempts of each move have failed.
    pub(crate) failing_moves: BTreeMap<StateIndex, Timestamp>,
    /// When a drain last sought a node for each volume.
    pub(crate) sought_volumes: BTreeMap<HostVolumeId, Timestamp>,
    /// Whether all plans of this leader were answered promptly.
    pub(crate) is_prompt: bool,
    /// Deployments that changed since the deployment watcher last saw them.
    changed_deployments: BTreeSet<DeploymentId>,
    /// A pass of the queue that waits for the reply to its command, with the jobs of its plans.
    proposed_pass: Option<(PassResult, Vec<JobKey>)>,
    overlay: Overlay,
    memo: Memo,
    next_token: u64,
}

/// The loops of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderTask {
    FailureDetector,
    Drains,
    Launches,
    Moves,
    VolumeCopies,
    ForgottenVolumes,
    Attachments,
    RestoredMounts,
    Locks,
    Rollouts,
    Fetches,
    Sources,
    Notifications,
}

impl LeaderTask {
    pub(crate) const ALL: [Self; 13] = [
        Self::FailureDetector,
        Self::Drains,
        Self::Launches,
        Self::Moves,
        Self::VolumeCopies,
        Self::ForgottenVolumes,
        Self::Attachments,
        Self::RestoredMounts,
        Self::Locks,
        Self::Rollouts,
        Self::Fetches,
        Self::Sources,
        Self::Notifications,
    ];

    /// Whether servers reject its proposals once another leader is elected.
    pub(crate) const fn is_bound_to_term(self) -> bool {
        matches!(self, Self::FailureDetector | Self::Moves | Self::Attachments | Self::Fetches | Self::Sources)
    }
}

/// Processes one evaluation.
#[derive(Debug)]
pub(crate) struct Worker {
    lease: Lease,
    stuck: StuckLines,
    /// Number of plans so far.
    round: u32,
    /// Number of successive plans without an accepted placement.
    rejected_plans: u32,
}

/// Next step of a worker.
#[derive(Debug)]
pub(crate) enum WorkerStep {
    SubmitPlan(Box<Plan>),
    /// Store the evaluation as failed, because too many plans were rejected, and a blocked one that retries later.
    GiveUp(Command),
    Finish(Ending),
}

/// The current time by both clocks of the leader's components.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) instant: Instant,
    pub(crate) wall: Timestamp,
}

impl Now {
    /// The wall clock, but never before the timestamp of the latest log entry.
    pub(crate) fn for_watcher(self, state: &State) -> deployments::Now {
        deployments::Now { at: self.instant, time: self.wall.max(state.now()) }
    }
}

impl Leader {
    /// A newly elected leader. `start` is the start of the simulation.
    pub(crate) fn new(term: u64, state: &State, now: Now, start: Instant) -> Self {
        let mut clock = AwakeTime::default();
        let detector = Detector::new(DetectionConfig::default(), read_clock(&mut clock, now, start));
        let mut leader = Self {
            term,
            queues: EvalQueues::default(),
            detector,
            detector_clock: clock,
            watcher: DeploymentWatcher::default(),
            launches: LaunchCalendar::default(),
            controllers: Controllers::new(term),
            watches: BTreeMap::new(),
            workers: BTreeMap::new(),
            changes: VecDeque::new(),
            waiting_tasks: Vec::new(),
            failing_moves: BTreeMap::new(),
            sought_volumes: BTreeMap::new(),
            is_prompt: true,
            changed_deployments: BTreeSet::new(),
            proposed_pass: None,
            overlay: Overlay::default(),
            memo: Memo::new(),
            // Tokens of different terms never collide.
            next_token: term << 32,
        };
        leader.rebuild(state, now);
        leader
    }

    /// Enqueues all unfinished evaluations and deployments, after an election or missed changes.
    pub(crate) fn rebuild(&mut self, state: &State, now: Now) {
        self.changes.clear();
        self.queues.rebuild(state, now.wall);
        self.sweep_deployments(state);
    }

    /// Has all active deployments observed anew: a change of a node can end the excuse for a deadline.
    pub(crate) fn sweep_deployments(&mut self, state: &State) {
        let active = state.deployments().filter(|deployment| deployment.is_active());
        self.changed_deployments.extend(active.map(|deployment| deployment.id));
        self.changed_deployments.extend(self.watcher.ids());
    }

    pub(crate) fn process_changes(&mut self, state: &State, now: Now) {
        while let Some(change) = self.changes.pop_front() {
            self.changed_deployments.extend(change.deployments.iter().map(|deployment| deployment.id));
            self.changed_deployments.extend(&change.deployment_allocs);
            self.queues.take_changes(&change, state, now.wall);
        }
    }

    /// Starts workers for the evaluations that are ready. Returns their tokens.
    pub(crate) fn start_workers(&mut self, state: &State, now: Now) -> Vec<u64> {
        let mut started = Vec::new();
        if state.meta().scheduler.pause_eval_broker {
            return started;
        }
        while self.workers.len() < MAX_WORKERS
            && let Some(lease) = self.queues.broker.lease(self.next_token, now.instant)
        {
            let stuck = self.queues.queue.stuck().clone();
            self.workers.insert(self.next_token, Worker { lease, stuck, round: 0, rejected_plans: 0 });
            started.push(self.next_token);
            self.next_token += 1;
        }
        started
    }

    /// Runs the scheduler for the evaluation of a worker.
    pub(crate) fn run_worker(&mut self, token: u64, state: &State, now: Now) -> WorkerStep {
        let Some(worker) = self.workers.get_mut(&token) else { return WorkerStep::Finish(Ending::Logged) };
        let lease = &worker.lease;
        worker.round += 1;
        let seed = lease.seed(worker.round);
        let limit = if lease.eval.kind == JobType::Batch { 2 } else { 5 };
        if worker.rejected_plans >= limit {
            let evals = give_up(&lease.eval, state.last_index(), seed).to_vec();
            return WorkerStep::GiveUp(Command::PutEvals(PutEvals { evals }));
        }
        let Some(eval) = state.eval(&lease.eval.id).filter(|eval| !eval.status.is_terminal()) else {
            return WorkerStep::Finish(Ending::Logged);
        };
        let now = now.wall.max(state.now());
        let memo = &mut self.memo;
        let decision = schedule(Request { state, overlay: &self.overlay, eval, now, seed, memo });
        let may_give_way = lease.may_give_way;
        if may_give_way
            && let Some(job) = overtaken_job(&worker.stuck, (state, &self.overlay), &decision.plan, now, memo)
        {
            return WorkerStep::Finish(Ending::GaveWay(job));
        }
        let is_alone = self.workers.len() == 1 && self.proposed_pass.is_none();
        check_plan(state, &decision.plan, is_alone);
        if self.is_prompt && may_give_way {
            priorities::check(state, &self.overlay, &self.planned_jobs(), &decision.plan, now);
        }
        self.overlay.add(orch_scheduler::Lease(token), &decision.plan);
        WorkerStep::SubmitPlan(Box::new(decision.plan))
    }

    /// The jobs that may have a plan in flight.
    fn planned_jobs(&self) -> BTreeSet<JobKey> {
        let of_workers = self.workers.values().filter(|worker| worker.round > 0);
        let of_pass = self.proposed_pass.iter().flat_map(|(_, jobs)| jobs).cloned();
        of_workers.map(|worker| worker.lease.eval.job_key()).chain(of_pass).collect()
    }

    /// Runs a pass of the queue, if one is due. Returns its command; without one, the pass has ended.
    pub(crate) fn run_pass(&mut self, state: &State, now: Now) -> Option<Command> {
        let pass = self.queues.begin_pass(state, now.wall.max(state.now()))?;
        let planned = self.planned_jobs();
        let (is_prompt, is_alone) = (self.is_prompt, self.workers.is_empty());
        let mut decide = |turn: Turn<'_>| {
            let Request { state, overlay, now, .. } = turn.request;
            let decision = turn.decide();
            check_plan(state, &decision.plan, is_alone);
            if is_prompt {
                priorities::check(state, overlay, &planned, &decision.plan, now);
                queue_order::check(state, &decision.plan);
            }
            Some(decision)
        };
        let (result, command) =
            pass.run((state, &self.overlay), now.wall.max(state.now()), &mut self.memo, &mut decide);
        let Some(command) = command else {
            self.queues.finish_pass(Some((result, None)), state, now.wall);
            return None;
        };
        let plans: &[Plan] = if let Command::ApplyPlans(apply) = &command { &apply.plans } else { &[] };
        for (lease, plan) in (FIRST_PASS_LEASE..).zip(plans) {
            self.overlay.add(orch_scheduler::Lease(lease), plan);
        }
        self.proposed_pass = Some((result, plans.iter().map(|plan| plan.job.job.clone()).collect()));
        Some(command)
    }

    /// Ends a pass with the reply to its command, or with `None` after a timeout.
    pub(crate) fn pass_answered(&mut self, reply: Option<Reply>, state: &State, now: Now) {
        let (result, jobs) = self.proposed_pass.take().expect("a pass is answered after it has proposed");
        for lease in (FIRST_PASS_LEASE..).take(jobs.len()) {
            self.overlay.remove(orch_scheduler::Lease(lease));
        }
        self.is_prompt &= reply.is_some();
        self.queues.finish_pass(reply.map(|reply| (result, Some(reply))), state, now.wall);
    }

    /// Handles the result of a plan. Returns whether the worker must schedule again.
    pub(crate) fn plan_done(&mut self, token: u64, result: &PlanResult, placements: usize) -> bool {
        self.overlay.remove(orch_scheduler::Lease(token));
        let Some(worker) = self.workers.get_mut(&token) else { return false };
        match result {
            PlanResult::Committed { refused, .. } if refused.is_empty() => return false,
            PlanResult::Committed { refused, .. } if refused.len() < placements => worker.rejected_plans = 0,
            PlanResult::Committed { .. } | PlanResult::Stale { .. } => worker.rejected_plans += 1,
        }
        true
    }

    /// Removes a worker. Returns the command that stores its evaluation as failed, after the last attempt.
    pub(crate) fn worker_finished(&mut self, token: u64, ending: Option<Ending>, now: Now) -> Option<Command> {
        self.overlay.remove(orch_scheduler::Lease(token));
        let worker = self.workers.remove(&token)?;
        let id = worker.lease.eval.id;
        if let Some(ending) = ending {
            // Every other evaluation is costly enough for a system job to rest.
            let cost = Duration::from_millis(token % 2 * 10);
            self.queues.finish(id, token, Processed { cost, ending }, now.instant);
            return None;
        }
        self.is_prompt = false;
        match self.queues.broker.failed(&id, token, now.instant) {
            FailedAttempt::Retried => None,
            FailedAttempt::GivenUp(eval) => Some(fail_evals(&[eval], now.wall)),
        }
    }

    /// Handles expired leases. Returns commands for evaluations that failed or were superseded.
    pub(crate) fn tick(&mut self, now: Now) -> Vec<Command> {
        let mut commands = Vec::new();
        let given_up = self.queues.broker.tick(now.instant, now.wall);
        if !given_up.is_empty() {
            commands.push(fail_evals(&given_up, now.wall));
        }
        let superseded = self.queues.broker.take_superseded();
        if !superseded.is_empty() {
            commands.push(Command::PutEvals(PutEvals { evals: superseded }));
        }
        commands
    }

    /// Calls the deployment watcher with the changed deployments and the time. Returns the actions that it requests.
    pub(crate) fn watch_deployments(&mut self, state: &State, now: Now) -> Vec<DeploymentAction> {
        let mut actions = Vec::new();
        for id in std::mem::take(&mut self.changed_deployments) {
            actions.extend(self.watch_deployment(id, state, now));
        }
        actions.extend(self.watcher.step(now.for_watcher(state), DeploymentEvent::Tick));
        actions
    }

    /// Calls the deployment watcher with the result of an action that it requested.
    pub(crate) fn action_done(
        &mut self,
        id: DeploymentId,
        done: bool,
        state: &State,
        now: Now,
    ) -> Vec<DeploymentAction> {
        self.changed_deployments.remove(&id);
        let mut actions = self.watch_deployment(id, state, now);
        actions.extend(
            self.watcher.step(now.for_watcher(state), DeploymentEvent::ProposalEnded { id, is_committed: done }),
        );
        actions
    }

    fn watch_deployment(&mut self, id: DeploymentId, state: &State, now: Now) -> Vec<DeploymentAction> {
        let event = match state.deployment(&id) {
            Some(deployment) => DeploymentEvent::Changed(observe(state, deployment)),
            None => DeploymentEvent::Deleted(id),
        };
        self.watcher.step(now.for_watcher(state), event)
    }

    /// Runs the failure detector on the servers' latest session reports. Returns the status changes of nodes.
    pub(crate) fn detect_failures(
        &mut self,
        reports: BTreeMap<RaftId, Vec<SilentSession>>,
        state: &State,
        now: Now,
        start: Instant,
        seed: u64,
    ) -> Option<Command> {
        let detector_now = read_clock(&mut self.detector_clock, now, start);
        for (server, silent) in reports {
            self.detector.digest(server, silent, detector_now);
        }
        let nodes = MonitoredNode::all(state, now.for_watcher(state).time);
        let verdicts = self.detector.judge(&nodes, detector_now);
        let transitions: Vec<_> = verdicts.into_iter().map(NodeVerdict::transition).collect();
        (!transitions.is_empty()).then_some(Command::NodeTransitions(NodeTransitions { transitions, seed }))
    }

    /// Whether nothing is in progress, queued or delayed, but for so many deployments that wait for room.
    pub(crate) fn is_idle(&self, waiting: usize) -> bool {
        self.queues.broker.counts() == (0, 0, 0, 0)
            && !self.queues.queue.is_passing()
            && self.queues.queue.due_at().is_none()
            && self.workers.is_empty()
            && self.changes.is_empty()
            && self.waiting_tasks.is_empty()
            && self.changed_deployments.is_empty()
            && self.watcher.counts() == (waiting, 0)
    }
}

/// Checks a plan against its snapshot. `is_alone` is set if no other plan is in flight.
fn check_plan(state: &State, plan: &Plan, is_alone: bool) {
    judged_canaries::check(state, plan);
    rolling_limits::check(state, plan);
    availability::check_order(state, plan);
    if is_alone {
        home_nodes::check(state, plan);
    }
}

/// Ticks `clock` and returns its time, which excludes pauses of the process.
fn read_clock(clock: &mut AwakeTime, now: Now, start: Instant) -> Instant {
    let elapsed = now.instant.saturating_duration_since(start);
    clock.tick(elapsed);
    start + clock.at(elapsed)
}

fn fail_evals(evals: &[Arc<Evaluation>], now: Timestamp) -> Command {
    Command::PutEvals(PutEvals { evals: evals.iter().flat_map(|eval| fail_with_follow_up(eval, now)).collect() })
}
