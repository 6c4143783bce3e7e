//! State machines of an allocation and its tasks: inputs in, actions out, no I/O.
//!
//! Tasks start in the order of the [`LifecycleStage`]s, and within one after their dependencies. To stop the allocation, the machine waits for the group's
//! `shutdown_delay`, then stops the leader, then the other tasks, then the sidecars, each step after the previous one
//! has ended. Poststop tasks run last.

use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState};
use orch_model::job::{Dependency, LifecycleKind};
use orch_model::{AllocId, Nanos, Timestamp};

mod dependencies;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod lifecycle;
mod max_run;
pub(crate) mod restart;
pub(crate) mod task;
#[cfg(test)]
mod tests;

use self::dependencies::TaskGate;
pub(crate) use self::events::{KillReason, StopTiming, TaskAction, TaskInput};
use self::lifecycle::{LifecycleStage, is_sidecar};
use self::task::TaskMachine;

/// An input of an allocation's state machine.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AllocInput {
    /// Recover or start the tasks.
    Start,
    /// An input for the task at this position in the group.
    Task(usize, TaskInput),
    /// The deadline of [`AllocMachine::deadline`] has passed.
    Timer,
    /// Restart all tasks from the first lifecycle stage, including those that ended.
    RestartAll { reason: String },
    /// The checks of the tasks at these positions do not pass; all other checks do.
    Unready(Vec<usize>),
    /// Stop all tasks.
    Stop(KillReason),
}

/// The state machine of an allocation.
#[derive(Debug)]
pub(crate) struct AllocMachine {
    id: AllocId,
    tasks: Vec<GroupTask>,
    shutdown_delay: Nanos,
    stage: LifecycleStage,
    /// Whether [`AllocInput::Start`] was received.
    started: bool,
    stopping: Option<KillReason>,
    /// Whether an update waits for the end of all holds.
    is_replaced: bool,
    delay: Option<GroupDelay>,
    /// Whether poststop tasks are skipped.
    skips_poststop: bool,
    /// How long the allocation may run; `None` without limit.
    max_run: Option<Nanos>,
    /// Whether the allocation has run for longer than `max_run`.
    is_overdue: bool,
    /// Positions of the tasks whose checks do not pass; `None` until the first [`AllocInput::Unready`].
    unready: Option<Vec<usize>>,
}

/// A task with its role in the group.
#[derive(Debug)]
pub(crate) struct GroupTask {
    pub(crate) name: String,
    pub(crate) kind: LifecycleKind,
    pub(crate) leader: bool,
    pub(crate) machine: TaskMachine,
    depends_on: Vec<Dependency>,
    gate: TaskGate,
}

/// The group's shutdown delay in progress.
#[derive(Debug, Clone, Copy)]
struct GroupDelay {
    since: Timestamp,
    over: bool,
}

impl GroupTask {
    pub(crate) fn new(name: String, kind: LifecycleKind, leader: bool, machine: TaskMachine) -> Self {
        Self { name, kind, leader, machine, depends_on: Vec::new(), gate: TaskGate::Open }
    }

    fn is_poststop(&self) -> bool {
        self.kind == LifecycleKind::Poststop
    }

    fn has_started(&self) -> bool {
        let state = self.machine.state();
        state.state == TaskRunState::Running || !state.started_at.is_none()
    }
}

impl AllocMachine {
    /// `tasks` are in the order of the group.
    pub(crate) fn new(id: AllocId, tasks: Vec<GroupTask>, shutdown_delay: Nanos) -> Self {
        Self {
            id,
            tasks,
            shutdown_delay,
            stage: LifecycleStage::Init,
            started: false,
            stopping: None,
            is_replaced: false,
            delay: None,
            skips_poststop: false,
            max_run: None,
            is_overdue: false,
            unready: None,
        }
    }

    pub(crate) fn tasks(&self) -> &[GroupTask] {
        &self.tasks
    }

    pub(crate) fn tasks_mut(&mut self) -> &mut [GroupTask] {
        &mut self.tasks
    }

    /// Applies the setting of an updated job, also to a delay in progress.
    pub(crate) fn set_shutdown_delay(&mut self, delay: Nanos) {
        self.shutdown_delay = delay;
    }

    /// Position of a task in the group.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.tasks.iter().position(|member| member.name == name)
    }

    /// Whether all tasks have ended and will not be restarted.
    pub(crate) fn is_done(&self) -> bool {
        self.tasks.iter().all(|member| member.machine.is_dead())
    }

    /// Whether the allocation is stopping, for any reason.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stage == LifecycleStage::Poststop || self.kill_reason().is_some()
    }

    /// Whether a task holds off restarts and updates.
    pub(crate) fn is_held(&self) -> bool {
        self.tasks.iter().any(|member| member.machine.state().hold.is_some())
    }

    /// When the machine needs an [`AllocInput::Timer`].
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        let delay = self.delay.filter(|delay| !delay.over).map(|delay| delay.since.plus(self.shutdown_delay));
        let tasks = self.tasks.iter().filter_map(|member| member.machine.deadline());
        tasks.chain(delay).chain(self.run_deadline()).chain(self.gate_deadline()).min()
    }

    /// The status to report, without health.
    pub(crate) fn update(&self) -> AllocUpdate {
        AllocUpdate {
            id: self.id,
            client_status: self.status(),
            tasks: self.tasks.iter().map(|member| member.machine.state().clone()).collect::<Arc<[_]>>(),
            health: None,
            services: None,
        }
    }

    /// Terminal only once nothing runs any more, because the servers then reuse the allocation's resources.
    fn status(&self) -> ClientStatus {
        let failed = self.tasks.iter().any(|member| member.machine.state().failed);
        match (self.is_done(), failed) {
            (true, true) => ClientStatus::Failed,
            // Unlike a completed one, the servers replace it also if it belongs to a batch job.
            (true, false) if self.tasks.iter().any(|member| member.machine.was_stopped_offline()) => ClientStatus::Lost,
            (true, false) => ClientStatus::Complete,
            (false, _) if self.tasks.iter().any(|member| member.machine.state().state == TaskRunState::Running) => {
                ClientStatus::Running
            }
            // Between the end of the main tasks and the start of the poststop tasks.
            (false, _) if self.is_stopping() && self.tasks.iter().any(GroupTask::has_started) => ClientStatus::Running,
            // Including all tasks waiting for a restart: a crash loop must not look like a running service.
            (false, _) => ClientStatus::Pending,
        }
    }

    /// Processes an input. Returns actions with the positions of their tasks.
    pub(crate) fn step(&mut self, now: Timestamp, input: AllocInput) -> Vec<(usize, TaskAction)> {
        let mut actions = Vec::new();
        match input {
            AllocInput::Start => {
                self.started = true;
                self.step_all(now, &TaskInput::Restore, &mut actions);
                if self.kill_reason().is_none() {
                    self.enter(LifecycleStage::Prestart, now, &mut actions);
                }
            }
            // With data that keeps changing, a poststop task would never finish, nor would its allocation.
            AllocInput::Task(index, TaskInput::Reload { .. })
                if self.tasks.get(index).is_some_and(GroupTask::is_poststop) => {}
            AllocInput::Task(index, input) => self.step_task(now, index, input, &mut actions),
            AllocInput::Timer => {
                self.check_run_time(now);
                self.step_all(now, &TaskInput::Timer, &mut actions);
            }
            AllocInput::RestartAll { reason } => self.restart_all(now, &reason, &mut actions),
            AllocInput::Unready(tasks) => self.unready = Some(tasks),
            AllocInput::Stop(KillReason::Replaced) if self.is_held() => self.is_replaced = true,
            AllocInput::Stop(reason) => {
                // There is nothing to clean up if no task ever started.
                let never_started = !self.started && !self.tasks.iter().any(GroupTask::has_started);
                self.skips_poststop |= never_started || reason.is_of_whole_node();
                if reason == KillReason::Interrupted {
                    self.delay = Some(GroupDelay { since: now, over: true });
                }
                self.stopping.get_or_insert(reason);
            }
        }
        if self.is_replaced && !self.is_held() {
            self.stopping.get_or_insert(KillReason::Replaced);
        }
        self.advance(now, &mut actions);
        self.keep_first_starts();
        actions
    }

    fn restart_all(&mut self, now: Timestamp, reason: &str, actions: &mut Vec<(usize, TaskAction)>) {
        if self.is_stopping() {
            return;
        }
        self.stage = LifecycleStage::Init;
        self.tasks.iter_mut().for_each(GroupTask::close_gate);
        for index in 0..self.tasks.len() {
            if self.tasks.get(index).is_some_and(|member| !member.is_poststop()) {
                self.step_task(now, index, TaskInput::RestartAll { reason: reason.to_owned() }, actions);
            }
        }
    }

    /// Starts and stops tasks according to the states of the others, until nothing changes.
    fn advance(&mut self, now: Timestamp, actions: &mut Vec<(usize, TaskAction)>) {
        loop {
            let alive = self.alive();
            let reason = self.kill_reason();
            self.advance_stage(reason.is_some(), now, actions);
            self.advance_gates(now, actions);
            if let Some(reason) = reason
                && self.may_kill(now, &reason)
            {
                self.kill_next(now, &reason, actions);
            }
            if self.alive() == alive {
                return;
            }
        }
    }

    /// Number of tasks that have not ended.
    fn alive(&self) -> usize {
        self.tasks.iter().filter(|member| !member.machine.is_dead()).count()
    }

    /// Enters the next lifecycle stages. A stopping allocation only enters the last one.
    fn advance_stage(&mut self, stopping: bool, now: Timestamp, actions: &mut Vec<(usize, TaskAction)>) {
        if !self.started && !stopping {
            return;
        }
        loop {
            let view: Vec<_> = self.tasks.iter().map(|member| (member.kind, member.machine.state())).collect();
            let next = self.stage.next(&view);
            if next == self.stage || stopping && next != LifecycleStage::Poststop {
                return;
            }
            self.enter(next, now, actions);
        }
    }

    fn enter(&mut self, stage: LifecycleStage, now: Timestamp, actions: &mut Vec<(usize, TaskAction)>) {
        self.stage = stage;
        for index in 0..self.tasks.len() {
            if self.tasks.get(index).is_some_and(|member| self.stage_permits(member) && member.gate == TaskGate::Open) {
                self.step_task(now, index, TaskInput::PermitStart, actions);
            }
        }
    }

    fn stage_permits(&self, member: &GroupTask) -> bool {
        self.stage.permits(member.kind) && !(member.is_poststop() && self.skips_poststop)
    }

    /// Why the remaining tasks have to stop, if they do. A request comes before a failed task, and that before all
    /// others.
    fn kill_reason(&self) -> Option<KillReason> {
        if let Some(reason) = &self.stopping {
            return Some(reason.clone());
        }
        let others = || self.tasks.iter().filter(|member| !member.is_poststop());
        if let Some(failed) = others().find(|member| member.machine.is_dead() && member.machine.state().failed) {
            return Some(KillReason::SiblingFailed { task: failed.name.clone() });
        }
        if others().any(|member| member.leader && member.machine.is_dead()) {
            return Some(KillReason::LeaderDead);
        }
        let mut alive = others().filter(|member| !member.machine.is_dead()).peekable();
        let only_sidecars = alive.peek().is_some() && alive.all(|member| is_sidecar(member.kind));
        only_sidecars.then_some(KillReason::MainDead)
    }

    /// Whether the group's shutdown delay is over. The first call starts it, and it ends early once no task runs.
    fn may_kill(&mut self, now: Timestamp, reason: &KillReason) -> bool {
        // A restart of the agent does not cut the delay of a requested stop short.
        let is_requested = matches!(reason, KillReason::Requested | KillReason::Replaced);
        let may_run = |task: &TaskMachine| task.running().is_some() || is_requested && task.may_have_survived();
        let has_work = self.tasks.iter().any(|member| !member.is_poststop() && may_run(&member.machine));
        let delay = self.delay.get_or_insert(GroupDelay { since: now, over: reason.is_of_whole_node() });
        delay.over |= !has_work || delay.since.plus(self.shutdown_delay) <= now;
        delay.over
    }

    /// Kills the remaining tasks with the lowest kill order.
    fn kill_next(&mut self, now: Timestamp, reason: &KillReason, actions: &mut Vec<(usize, TaskAction)>) {
        let orders = self.tasks.iter().map(|member| self.kill_order(member)).collect::<Vec<_>>();
        let Some(lowest) = orders.iter().flatten().min() else { return };
        for (index, order) in orders.iter().enumerate() {
            if order.as_ref() == Some(lowest) {
                self.step_task(now, index, TaskInput::Kill(reason.clone()), actions);
            }
        }
    }

    /// Position of a task in the order of stopping; `None` if it has ended, or must not be stopped.
    fn kill_order(&self, member: &GroupTask) -> Option<u8> {
        if member.machine.is_dead() {
            return None;
        }
        match member.kind {
            LifecycleKind::Poststop => self.skips_poststop.then_some(3),
            LifecycleKind::Main | LifecycleKind::Prestart { .. } | LifecycleKind::Poststart { .. } if member.leader => {
                Some(0)
            }
            LifecycleKind::Prestart { sidecar: true } | LifecycleKind::Poststart { sidecar: true } => Some(2),
            LifecycleKind::Main | LifecycleKind::Prestart { .. } | LifecycleKind::Poststart { .. } => Some(1),
        }
    }

    fn step_all(&mut self, now: Timestamp, input: &TaskInput, actions: &mut Vec<(usize, TaskAction)>) {
        for index in 0..self.tasks.len() {
            self.step_task(now, index, input.clone(), actions);
        }
    }

    fn step_task(&mut self, now: Timestamp, index: usize, input: TaskInput, actions: &mut Vec<(usize, TaskAction)>) {
        if let Some(member) = self.tasks.get_mut(index) {
            actions.extend(member.machine.step(now, input).into_iter().map(|action| (index, action)));
        }
    }
}
