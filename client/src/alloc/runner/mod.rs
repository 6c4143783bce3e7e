//! Runners: each supervises the tasks of one allocation. It carries out the actions of its state machine and feeds back
//! the results.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use orch_client_rules::succession::PreviousAlloc;
use orch_driver::{TaskId, TaskSpec};
use orch_model::allocation::{AllocUpdate, EventKind};
use orch_model::job::{Task, TaskGroup};
use orch_model::seed::Seed;
use orch_model::{Allocation, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

mod commands;
mod handle;
pub(crate) mod machine;
mod migration;
mod services;
mod settings;
mod staging;
mod steps;
#[cfg(test)]
mod tests;

pub(crate) use self::handle::{AllocCommand, ExecTarget, HoldRequest, RunnerHandle, RunningTask, TaskRequestError};
pub(crate) use self::machine::health::ChecksState;
pub(crate) use self::machine::{KillReason, TaskInput};
pub(crate) use self::migration::{DownloadError, request_snapshot};
pub(crate) use self::steps::destroy;

use self::handle::{DesiredAlloc, StartGate};
use self::machine::health::{HealthWatch, TaskHealth};
use self::machine::restart::RestartTracker;
use self::machine::task::TaskMachine;
use self::machine::{AllocInput, AllocMachine, GroupTask, TaskAction, lifecycle};
use self::services::Services;
use self::settings::{max_run, runs_once, shutdown_delay, task_settings, windows};
use self::staging::Staged;
use crate::alloc::dir::AllocDir;
use crate::alloc::hooks::allocation::AllocHooks;
use crate::alloc::hooks::task::{TaskIdentity, TaskVault, TemplateWatch};
use crate::alloc::hooks::{self, TaskReport, TaskReporter};
use crate::alloc::job_type;
use crate::clock::{ClockWatch, SteadyClock};
use crate::context::Context;
use crate::metrics;
use crate::state::{StoredHealth, StoredTask};

/// How long a stopping agent waits for steps in progress. Later ones are recovered by its next start.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);

/// Capacity of the queues of commands and of hook reports.
const QUEUE: usize = 8;

/// State of an allocation's tasks when its runner starts.
#[derive(Debug, Clone, Default)]
pub(crate) struct InitialTasks {
    /// Records of tasks that ran before, in the order of the group; `None` for new ones.
    pub(crate) tasks: Vec<Option<StoredTask>>,
    /// Whether the machine was rebooted since they ran.
    pub(crate) rebooted: bool,
    /// The allocation whose data is taken over first.
    pub(crate) previous: Option<PreviousAlloc>,
    /// Whether the runner first downloads what its tasks need, and waits for [`RunnerHandle::open_gate`].
    pub(crate) is_staged: bool,
}

/// Runs one allocation until all of its tasks have ended, or the agent stops.
#[derive(Debug)]
pub(crate) struct AllocRunner {
    context: Arc<Context>,
    /// The clock of all times in the runner. They become those of the machine when they are stored or reported.
    clock: SteadyClock,
    clock_steps: ClockWatch,
    alloc: Arc<Allocation>,
    dir: AllocDir,
    machine: AllocMachine,
    health: Option<HealthWatch>,
    services: Services,
    /// By position in the group, like the tasks of `machine`.
    queues: Vec<TaskQueue>,
    io: FuturesUnordered<BoxFuture<'static, IoResult>>,
    desired: watch::Receiver<DesiredAlloc>,
    reserved_cores: watch::Receiver<BTreeSet<u16>>,
    commands: mpsc::Receiver<Box<AllocCommand>>,
    hook_reports: mpsc::Receiver<(usize, TaskReport)>,
    /// For new reporters. It also keeps the channel open.
    report_sender: mpsc::Sender<(usize, TaskReport)>,
    hooks: Arc<AllocHooks>,
    /// Whether none of its tasks has ever been started.
    is_new: bool,
    /// Whether the machine shuts down. From then on, nothing is stored or reported.
    is_interrupted: bool,
    is_staged: bool,
    is_downloading: Arc<AtomicBool>,
    previous: Option<PreviousAlloc>,
    updates: mpsc::Sender<AllocUpdate>,
    /// The latest update, to report only changes.
    reported: Option<AllocUpdate>,
}

/// Pending actions of one task. They are carried out one at a time, in order; only waiting for the exit runs alongside.
#[derive(Debug, Default)]
struct TaskQueue {
    actions: VecDeque<TaskAction>,
    busy: bool,
    /// The prepared task, until the driver starts it. Boxed because it is large and short-lived.
    spec: Option<Box<TaskSpec>>,
    /// Cancels the preparation or start in progress.
    cancel: Option<CancellationToken>,
    /// Renders the task's templates, if it has any.
    templates: Option<Arc<TemplateWatch>>,
    /// The task's tokens, and its access to the API.
    identity: Arc<TaskIdentity>,
    /// The task's access to Vault, if it asks for that.
    vault: Option<Arc<TaskVault>>,
    prefetched: Arc<hooks::task::Prefetched>,
}

/// Result of asynchronous work for a task.
#[derive(Debug, Default)]
struct IoResult {
    index: usize,
    /// Whether the work was the current action of the queue.
    queued: bool,
    /// Whether the background work of a recovered task has been resumed.
    resumed: bool,
    input: Option<TaskInput>,
    spec: Option<Box<TaskSpec>>,
}

impl TaskQueue {
    fn new(task: &Task) -> Self {
        let templates = (!task.templates.is_empty()).then(Arc::default);
        Self { templates, vault: task.vault.is_some().then(Arc::default), ..Self::default() }
    }
}

impl AllocRunner {
    /// Creates a runner, which does nothing before [`Self::run`].
    ///
    /// Changes of the allocation are sent to `updates`. While that is full, the runner waits and reports only the
    /// latest state.
    pub(crate) fn new(
        context: Arc<Context>,
        alloc: Arc<Allocation>,
        initial: InitialTasks,
        updates: mpsc::Sender<AllocUpdate>,
    ) -> (Self, RunnerHandle) {
        let default = TaskGroup::default();
        let group = alloc.task_group().unwrap_or(&default);
        let (clock, clock_steps) = context.clock.steady();
        let now = clock.now();
        let is_new = initial.tasks.iter().all(Option::is_none);
        let mut hooks = AllocHooks::new();
        if !is_new {
            hooks.restore(&context, &alloc, &initial.tasks);
        }
        let mut stored = initial.tasks.into_iter();
        let members = group.tasks.iter().enumerate().map(|(index, task)| {
            let kind = lifecycle::kind_of(task);
            let seed = Seed::of(alloc.id.as_uuid(), u64::try_from(index).unwrap_or(0));
            let (timing, policy) = task_settings(&context, &alloc, index);
            let restarts = RestartTracker::new(policy, job_type(&alloc), kind, now, seed);
            let mut machine = match stored.next().flatten() {
                Some(stored) => TaskMachine::restore(timing, restarts, stored, initial.rebooted),
                None => TaskMachine::new(timing, restarts, now),
            };
            machine.set_windows(windows(task), now);
            if runs_once(&alloc, index) {
                machine.run_only_once();
            }
            GroupTask::new(task.name.clone(), kind, task.leader, machine).depending_on(&task.depends_on)
        });
        let mut machine = AllocMachine::new(alloc.id, members.collect(), shutdown_delay(&alloc));
        machine.set_max_run(max_run(&alloc));
        let desired = DesiredAlloc { alloc: Arc::clone(&alloc), stop: None, start: StartGate::Closed };
        let (desired_sender, desired) = watch::channel(desired);
        let is_downloading = Arc::new(AtomicBool::new(initial.is_staged));
        let (command_sender, commands) = mpsc::channel(QUEUE);
        let (report_sender, hook_reports) = mpsc::channel(QUEUE);
        let runner = Self {
            dir: AllocDir::new(&context.config.alloc_dir, alloc.id),
            queues: group.tasks.iter().map(TaskQueue::new).collect(),
            io: FuturesUnordered::new(),
            desired,
            reserved_cores: context.node.cores.subscribe(),
            commands,
            hook_reports,
            report_sender,
            hooks: Arc::new(hooks),
            is_new,
            is_interrupted: false,
            is_staged: initial.is_staged,
            is_downloading: Arc::clone(&is_downloading),
            previous: initial.previous,
            updates,
            reported: None,
            health: None,
            services: Services::default(),
            clock,
            clock_steps,
            context,
            alloc,
            machine,
        };
        (runner, RunnerHandle { desired: Arc::new(desired_sender), commands: command_sender, is_downloading })
    }

    /// Runs until all tasks have ended for good. On `detach` it returns early, leaving them to the agent's next start.
    #[tracing::instrument(name = "alloc.run", skip_all, fields(alloc_id = %self.alloc.id))]
    pub(crate) async fn run(mut self, detach: CancellationToken) {
        self.destroy_ended_runs();
        let staged = if self.is_staged { Box::pin(self.stage(&detach)).await } else { Staged::Done };
        let failure = match staged {
            Staged::Done => None,
            Staged::Failed(event) => Some(event),
            Staged::Detached => return,
        };
        self.plan_services();
        self.start_health_check();
        self.apply_desired();
        if let Some(event) = failure {
            self.step(AllocInput::Stop(KillReason::Failed(Box::new(event))));
        }
        if !self.migrate_data(&detach).await {
            return;
        }
        if self.is_new {
            self.note_other_volumes();
        }
        // A stop may have come meanwhile.
        self.apply_desired();
        self.step(AllocInput::Start);
        if self.is_new {
            self.check_service_names();
        }
        let mut refusals = self.context.services.consul.refusals.subscribe();
        loop {
            self.share_with_consul();
            self.report().await;
            if self.machine.is_done() && self.io.is_empty() {
                break;
            }
            let deadline = self.deadline().map(|at| self.clock.instant(at));
            tokio::select! {
                () = detach.cancelled() => return self.detach().await,
                Ok(()) = self.desired.changed() => self.apply_desired(),
                Ok(()) = self.reserved_cores.changed() => (0..self.queues.len()).for_each(|index| self.confine(index)),
                Some(command) = self.commands.recv() => self.execute(*command),
                Some((index, report)) = self.hook_reports.recv() => self.apply_report(index, report),
                Some(result) = self.io.next(), if !self.io.is_empty() => self.complete(result),
                () = self.clock_steps.stepped() => self.follow_clock(),
                Ok(()) = refusals.changed() => self.apply_consul_refusal(),
                event = self.services.next() => self.apply_service_event(event),
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.step(AllocInput::Timer);
                }
            }
        }
        for index in 0..self.queues.len() {
            let setup = self.setup(index, 0);
            hooks::task::stop(&setup).await;
        }
        self.share_services();
        self.hooks.postrun(&self.context, self.alloc.id).await;
    }

    /// Waits for steps in progress, so that every started task is in the local state.
    async fn detach(&mut self) {
        let end = Instant::now() + DETACH_TIMEOUT;
        self.queues.iter().filter_map(|queue| queue.cancel.as_ref()).for_each(CancellationToken::cancel);
        while self.queues.iter().any(|queue| queue.busy) {
            match tokio::time::timeout_at(end, self.io.next()).await {
                Ok(Some(result)) => self.complete(result),
                Ok(None) | Err(_) => break,
            }
        }
    }

    fn apply_desired(&mut self) {
        let DesiredAlloc { alloc, stop, start: _ } = self.desired.borrow_and_update().clone();
        if !Arc::ptr_eq(&alloc, &self.alloc) {
            self.alloc = alloc;
            for (index, member) in self.machine.tasks_mut().iter_mut().enumerate() {
                let (timing, policy) = task_settings(&self.context, &self.alloc, index);
                member.machine.update_settings(timing, policy);
                let task = self.alloc.task_group().and_then(|group| group.tasks.get(index));
                member.machine.set_windows(task.and_then(windows), self.clock.now());
            }
            self.machine.set_shutdown_delay(shutdown_delay(&self.alloc));
            self.machine.set_max_run(max_run(&self.alloc));
            self.plan_services();
            self.start_health_check();
        }
        if let Some(reason) = stop {
            if reason == KillReason::Interrupted && !self.is_interrupted {
                self.record_interruption();
            }
            // Stopping on request says nothing about the allocation's health.
            self.health.take_if(|_| !matches!(reason, KillReason::Failed(_)));
            self.step(AllocInput::Stop(reason));
        }
    }

    fn step(&mut self, input: AllocInput) {
        let now = self.clock.now();
        for (index, action) in self.machine.step(now, input) {
            match action {
                TaskAction::Save => self.save(index),
                TaskAction::Wait { run } => self.wait(index, run),
                TaskAction::Prepare { .. }
                | TaskAction::Start { .. }
                | TaskAction::Recover(_)
                | TaskAction::Stop { .. }
                | TaskAction::Confine { .. }
                | TaskAction::Destroy { .. } => self.enqueue(index, action),
            }
        }
        for (queue, member) in self.queues.iter().zip(self.machine.tasks()) {
            if member.machine.is_cancelled() {
                queue.cancel.iter().for_each(CancellationToken::cancel);
            }
            if member.machine.is_dead() {
                queue.templates.iter().for_each(|templates| templates.stop());
                queue.identity.stop();
            }
        }
        let has_left = |queue: &TaskQueue, member: &GroupTask| {
            member.machine.is_dead() && queue.vault.as_ref().is_some_and(|vault| vault.stop())
        };
        let pairs = self.queues.iter().zip(self.machine.tasks()).enumerate();
        let left: Vec<_> =
            pairs.filter(|(_, (queue, member))| has_left(queue, member)).map(|(index, _)| index).collect();
        left.into_iter().for_each(|index| self.revoke_vault_token(index));
        self.follow_services(now);
        self.check_health(now);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let health = self.health.as_ref().and_then(HealthWatch::deadline);
        self.machine.deadline().into_iter().chain(health).chain(self.services.deadline()).min()
    }

    /// Starts the health check for the allocation's deployment, unless it is in progress.
    fn start_health_check(&mut self) {
        if self.desired.borrow().stop.is_some() {
            self.health = None;
            return;
        }
        let now = self.clock.now();
        // A start in the future is from a clock that was ahead.
        let stored = self
            .context
            .state
            .health(self.alloc.id)
            .map(|stored| StoredHealth { since: stored.since.min(now), ..stored });
        let watch = HealthWatch::new(&self.alloc, stored, now);
        let record = watch.as_ref().map(HealthWatch::record);
        if record != self.health.as_ref().map(HealthWatch::record) {
            self.health = watch;
        }
        if let Some(record) = record.filter(|record| Some(*record) != stored) {
            self.context.state.put_health(self.alloc.id, &record);
        }
    }

    fn check_health(&mut self, now: Timestamp) {
        let Some(health) = &mut self.health else { return };
        // Programs that ask Consul would lose one instance after the other.
        let refusal = self.context.services.consul.refusal(self.alloc.id);
        let checks = refusal
            .map_or_else(|| self.services.health(), |reason| ChecksState::Failing { names: vec![reason], task: 0 });
        if !health.check(now, self.machine.tasks().iter().filter_map(TaskHealth::from_task), &checks) {
            return;
        }
        self.context.state.put_health(self.alloc.id, &health.record());
        let tasks: Vec<(usize, TaskHealth)> = self
            .machine
            .tasks()
            .iter()
            .enumerate()
            .filter_map(|(index, member)| Some((index, TaskHealth::from_task(member)?)))
            .collect();
        // If a task failed, that was the reason, and the others did not miss the deadline.
        let has_failed = tasks.iter().any(|(_, task)| *task == TaskHealth::Failed);
        let culprits = tasks.into_iter().filter(|(_, task)| !has_failed || *task == TaskHealth::Failed);
        let mut reasons: Vec<_> =
            culprits.filter_map(|(index, task)| Some((index, health.failure_reason(task)?))).collect();
        if reasons.is_empty() {
            reasons.extend(health.failed_checks(&checks));
        }
        for (index, reason) in reasons {
            let event = EventKind::AllocUnhealthy(reason.into());
            self.machine.step(now, AllocInput::Task(index, TaskInput::Note(event.into())));
            self.save(index);
        }
    }

    fn complete(&mut self, result: IoResult) {
        let IoResult { index, queued, resumed, input, spec } = result;
        if let Some(queue) = self.queues.get_mut(index)
            && queued
        {
            queue.busy = false;
            queue.spec = spec;
            queue.cancel = None;
        }
        let started = matches!(input, Some(TaskInput::Started(_)));
        let recovered = matches!(input, Some(TaskInput::Recovered));
        if started {
            // Before the step, which begins the checks.
            self.apply_late_variables(index);
        }
        if resumed {
            self.read_late_variables(index);
        }
        if let Some(input) = input {
            if matches!(&input, TaskInput::Exited { status, .. } if status.oom_killed) {
                metrics::task_oom_killed();
            }
            self.step(AllocInput::Task(index, input));
        }
        if started {
            self.run_initial_scripts(index);
        }
        if started || recovered {
            self.find_task_address(index);
        }
        if recovered {
            self.resume_hooks(index);
        }
        // Reservations may have changed while the agent was away.
        if recovered || started && self.context.node.cores.has_reserved() {
            self.confine(index);
        }
        self.run_next(index);
    }

    fn enqueue(&mut self, index: usize, action: TaskAction) {
        if let Some(queue) = self.queues.get_mut(index) {
            queue.actions.push_back(action);
        }
        self.run_next(index);
    }

    /// Starts the next action of the task's queue, unless one is in progress.
    fn run_next(&mut self, index: usize) {
        let Some(queue) = self.queues.get_mut(index) else { return };
        if queue.busy {
            return;
        }
        let Some(action) = queue.actions.pop_front() else { return };
        queue.busy = true;
        let spec = queue.spec.take();
        if let TaskAction::Prepare { .. } | TaskAction::Start { .. } = action {
            let cancel = CancellationToken::new();
            // The task may have been killed while the action was queued.
            if self.machine.tasks().get(index).is_some_and(|member| member.machine.is_cancelled()) {
                cancel.cancel();
            }
            queue.cancel = Some(cancel);
        }
        if let Some(future) = self.perform(index, action, spec) {
            self.io.push(future);
        }
    }

    /// Follows a step of the machine's clock. Timeouts stay as they are.
    fn follow_clock(&mut self) {
        let (now, offset) = (self.clock.now(), self.clock_steps.offset());
        self.machine.tasks_mut().iter_mut().for_each(|member| member.machine.set_clock_offset(offset, now));
        (0..self.queues.len()).for_each(|index| self.save(index));
    }

    fn save(&self, index: usize) {
        if self.is_interrupted {
            return;
        }
        if let Some(member) = self.machine.tasks().get(index) {
            self.store(&member.name, member.machine.stored());
        }
    }

    fn store(&self, task: &str, mut stored: StoredTask) {
        stored.state.move_times(self.clock_steps.offset());
        self.context.state.put_task(self.alloc.id, task, &stored);
    }

    /// Stores the tasks as they are before the machine's shutdown stops them.
    fn record_interruption(&mut self) {
        self.is_interrupted = true;
        for member in self.machine.tasks() {
            let stored = member.machine.stored();
            if stored.handle.is_some() {
                self.store(&member.name, StoredTask { is_interrupted: true, ..stored });
            }
        }
    }

    /// Sends the allocation's state to the agent if it changed.
    async fn report(&mut self) {
        if self.is_interrupted {
            return;
        }
        let mut services = self.services.report(self.clock.now());
        let flags = (self.may_outlive_update(), self.alloc.desired.is_stop() && !self.machine.is_stopping());
        if let Some(report) = services.as_mut().filter(|report| (report.outlives_update, report.stands_in) != flags) {
            let report = Arc::make_mut(report);
            (report.outlives_update, report.stands_in) = flags;
        }
        let mut update = AllocUpdate { services, ..self.machine.update() };
        Arc::make_mut(&mut update.tasks).iter_mut().for_each(|task| task.move_times(self.clock_steps.offset()));
        let health = self.health.as_ref().and_then(HealthWatch::unreported);
        if self.reported.as_ref() == Some(&update) && health.is_none() {
            return;
        }
        self.share_services();
        let restarts = |update: &AllocUpdate| update.tasks.iter().map(|task| u64::from(task.restarts)).sum::<u64>();
        let before = self.reported.as_ref().map_or_else(|| restarts(&update), restarts);
        metrics::tasks_restarted(restarts(&update).saturating_sub(before));
        if let Some(services) = &update.services
            && self.reported.as_ref().is_none_or(|reported| reported.services != update.services)
        {
            self.context.state.put_services(self.alloc.id, services);
        }
        // An error is impossible: the agent receives updates until all runners have ended.
        if self.updates.send(AllocUpdate { health, ..update.clone() }).await.is_ok() {
            self.reported = Some(update);
            self.health.iter_mut().for_each(HealthWatch::mark_reported);
        }
    }

    /// Whether the allocation may run on after an update has stopped it: during a hold, or while its successor downloads.
    fn may_outlive_update(&self) -> bool {
        !self.machine.is_stopping()
            && (self.machine.is_held() || hooks::task::has_downloads(&self.context, &self.alloc))
    }

    /// Releases drivers' resources of tasks that ended just before the agent did.
    fn destroy_ended_runs(&mut self) {
        let has_ended = |member: &GroupTask| member.machine.is_dead() && !member.machine.state().started_at.is_none();
        let ended = self.machine.tasks().iter().enumerate().filter(|(_, member)| has_ended(member));
        let ended: Vec<_> = ended.map(|(index, member)| (index, member.machine.run())).collect();
        for (index, run) in ended {
            self.enqueue(index, TaskAction::Destroy { run });
        }
    }

    fn reporter(&self, index: usize) -> TaskReporter {
        TaskReporter::new(self.report_sender.clone(), index)
    }

    fn task(&self, index: usize) -> Option<&Task> {
        self.alloc.task_group()?.tasks.get(index)
    }

    fn task_id(&self, index: usize, run: u32) -> TaskId {
        let task = self.task(index).map_or_else(String::new, |task| task.name.clone());
        TaskId { alloc_id: self.alloc.id, task, run }
    }
}
