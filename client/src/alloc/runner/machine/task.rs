//! The state machine of one task: maps inputs to actions, without I/O.
//!
//! ```text
//! Waiting → Preparing → Starting → Running → (exit) → Backoff → Preparing …
//!                                     ↓ kill, restart     ↘ Dead
//!                                  Delaying → Stopping → Dead | Preparing
//! Restoring → Running | (lost) like an exit
//! ```
//!
//! A task starts and restarts only while the lifecycle of its allocation permits it.

use orch_driver::{ExitStatus, TaskHandle};
use orch_model::allocation::{EventKind, TaskRunState, TaskState, Termination};
use orch_model::job::RestartPolicy;
use orch_model::{Nanos, Timestamp};

use super::events::{KillReason, StopTiming, TaskAction, TaskInput};
use super::restart::{RestartDecision, RestartTracker, RunOutcome};
use crate::alloc::note::Note;
use crate::state::StoredTask;

mod faults;
mod hold;
mod interruption;
mod phase;
mod requested_restarts;
mod schedule;

/// Attempts to stop a task before it is abandoned as failed.
const STOP_TRIES: u32 = 5;
/// Attempts to recover a task before it counts as lost.
const RECOVER_TRIES: u32 = 5;

#[derive(Debug, Clone, PartialEq)]
enum TaskPhase {
    Waiting,
    Preparing,
    Starting,
    Running,
    Restoring { handle: TaskHandle, tries: u32, retry_at: Option<Timestamp> },
    Backoff { until: Timestamp },
    Delaying { since: Timestamp },
    Stopping(StopProgress),
    Dead,
}

/// A task is stopped once the driver has finished stopping it and its exit status is known, in either order.
#[derive(Debug, Clone, Default, PartialEq)]
struct StopProgress {
    stopped: bool,
    exited: bool,
    tries: u32,
    retry_at: Option<Timestamp>,
}

/// The next step once the current run has ended.
#[derive(Debug, Clone, PartialEq)]
enum AfterExit {
    /// The restart policy decides.
    ByPolicy,
    /// The task stays dead.
    Dead,
    /// An immediate restart, which doesn't count against the policy.
    Restart,
    /// The restart policy decides, as after a failure.
    Unhealthy,
    /// The task waits for its schedule.
    Pause,
}

/// The state machine of one task.
#[derive(Debug, Clone)]
pub(crate) struct TaskMachine {
    timing: StopTiming,
    restarts: RestartTracker,
    phase: TaskPhase,
    /// Whether the lifecycle permits the task to start.
    may_start: bool,
    after_exit: AfterExit,
    run: u32,
    handle: Option<TaskHandle>,
    state: TaskState,
    /// Whether the machine has ended since the task last started: see [`interruption`].
    rebooted: bool,
    runs_once: bool,
    /// See [`StoredTask::stopped_offline`].
    stopped_offline: bool,
    schedule: schedule::TaskSchedule,
    /// The reason of a restart that waits for the end of the task's hold.
    held_reload: Option<String>,
}

impl TaskMachine {
    /// A new task.
    pub(crate) fn new(timing: StopTiming, restarts: RestartTracker, now: Timestamp) -> Self {
        let mut task = Self::with(timing, restarts, StoredTask::default(), false);
        task.note(now, EventKind::Received);
        task
    }

    /// A task from the local state.
    pub(crate) fn restore(timing: StopTiming, restarts: RestartTracker, stored: StoredTask, rebooted: bool) -> Self {
        Self::with(timing, restarts, stored, rebooted)
    }

    fn with(timing: StopTiming, restarts: RestartTracker, stored: StoredTask, rebooted: bool) -> Self {
        let StoredTask { run, handle, state, stopped_offline, is_interrupted } = stored;
        let phase = if state.state == TaskRunState::Dead { TaskPhase::Dead } else { TaskPhase::Waiting };
        Self {
            timing,
            restarts,
            phase,
            may_start: false,
            after_exit: AfterExit::ByPolicy,
            run,
            handle,
            state,
            rebooted: rebooted || is_interrupted,
            runs_once: false,
            stopped_offline,
            schedule: schedule::TaskSchedule::default(),
            held_reload: None,
        }
    }

    /// The state that is reported to the servers.
    pub(crate) fn state(&self) -> &TaskState {
        &self.state
    }

    /// Whether the task has succeeded, and is of a kind that is not restarted then.
    pub(crate) fn is_complete(&self) -> bool {
        self.state.succeeded() && !self.restarts.restarts_on_success()
    }

    /// The record for the local state.
    pub(crate) fn stored(&self) -> StoredTask {
        StoredTask {
            run: self.run,
            handle: self.handle.clone(),
            state: self.state.clone(),
            stopped_offline: self.stopped_offline,
            is_interrupted: self.rebooted && self.handle.is_some(),
        }
    }

    /// Whether the task was stopped because the client had lost its servers.
    pub(crate) fn was_stopped_offline(&self) -> bool {
        self.stopped_offline
    }

    /// Applies the settings of an updated job. They also apply to a shutdown delay in progress.
    pub(crate) fn update_settings(&mut self, timing: StopTiming, restart: RestartPolicy) {
        self.timing = timing;
        self.restarts.set_policy(restart);
    }

    /// Stores the time of the last start as `first_started_at`, unless that is set.
    pub(super) fn keep_first_start(&mut self) {
        if self.state.first_started_at.is_none() {
            self.state.first_started_at = self.state.started_at;
        }
    }

    /// When the machine needs a [`TaskInput::Timer`].
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.phase_deadline().into_iter().chain(self.schedule_deadline()).chain(self.hold_deadline()).min()
    }

    fn phase_deadline(&self) -> Option<Timestamp> {
        match &self.phase {
            TaskPhase::Backoff { until } => Some(*until),
            TaskPhase::Delaying { since } => Some(since.plus(self.timing.delay())),
            TaskPhase::Restoring { retry_at, .. } => *retry_at,
            TaskPhase::Stopping(stopping) => stopping.retry_at,
            TaskPhase::Waiting | TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Running | TaskPhase::Dead => {
                None
            }
        }
    }

    /// Processes an input and returns the resulting actions.
    pub(crate) fn step(&mut self, now: Timestamp, input: TaskInput) -> Vec<TaskAction> {
        let mut actions = Vec::new();
        self.follow_schedule(now, &mut actions);
        if self.hold_deadline().is_some_and(|until| until <= now) {
            self.set_hold(now, None, &mut actions);
        }
        match input {
            TaskInput::Restore => self.recover(&mut actions),
            TaskInput::PermitStart => self.permit_start(now, &mut actions),
            TaskInput::DependencyFailed(reason) if self.phase == TaskPhase::Waiting => {
                self.note(now, EventKind::SetupFailure(reason.into()));
                self.state.failed = true;
                self.die(now, &mut actions);
            }
            TaskInput::Prepared if self.phase == TaskPhase::Preparing => self.prepared(now, &mut actions),
            TaskInput::PrepareFailed(error) if self.phase == TaskPhase::Preparing => {
                let (event, recoverable) = error.into_event();
                self.note(now, event);
                self.ended(now, RunOutcome::StartError { recoverable }, &mut actions);
            }
            TaskInput::Cancelled if matches!(self.phase, TaskPhase::Preparing | TaskPhase::Starting) => {
                if self.after_exit == AfterExit::Dead {
                    self.die_killed(now, &mut actions);
                } else {
                    self.phase = TaskPhase::Waiting;
                }
            }
            TaskInput::Started(handle) if self.phase == TaskPhase::Starting => self.started(now, handle, &mut actions),
            TaskInput::StartFailed { message, recoverable, diagnosis } if self.phase == TaskPhase::Starting => {
                self.note(now, Note { kind: EventKind::DriverFailure(message.into()), diagnosis });
                self.ended(now, RunOutcome::StartError { recoverable }, &mut actions);
            }
            TaskInput::Recovered => self.recovered(now, &mut actions),
            TaskInput::RecoverFailed { gone, message } => self.recover_failed(now, gone, message, &mut actions),
            TaskInput::Exited { run, status } if run == self.run => self.exited(now, status, &mut actions),
            TaskInput::Stopped { run } if run == self.run => self.driver_stopped(now, &mut actions),
            TaskInput::StopFailed { run, message } if run == self.run => self.stop_failed(now, &message, &mut actions),
            TaskInput::Timer => self.timer(now, &mut actions),
            TaskInput::Kill(reason) => self.kill(now, reason, &mut actions),
            TaskInput::Restart { reason } => self.restart(now, &reason, &mut actions),
            TaskInput::RestartUnhealthy { reason } => self.restart_unhealthy(now, &reason, &mut actions),
            TaskInput::Reload { reason } if self.state.hold.is_some() => self.held_reload = Some(reason),
            TaskInput::Reload { reason } => self.reload(now, &reason, &mut actions),
            TaskInput::RestartAll { reason } => self.restart_all(now, &reason, &mut actions),
            TaskInput::OverrideSchedule(wanted) => self.override_schedule(now, wanted, &mut actions),
            TaskInput::Signaling { signal, reason } => {
                self.note(now, EventKind::Signaling { signal: signal.into(), reason: reason.into() });
                actions.push(TaskAction::Save);
            }
            TaskInput::Note(kind) => self.note(now, kind),
            TaskInput::Fault { fault, lasts } => self.set_fault(*fault, lasts, &mut actions),
            TaskInput::Staging(is_staging) => self.state.staging = is_staging,
            TaskInput::GuessesNamespaces(guesses) => self.state.guesses_namespaces = guesses,
            TaskInput::RequestLimit(limit) => self.state.request_limit = limit,
            TaskInput::Hold(hold) => self.set_hold(now, hold, &mut actions),
            // Late results of actions that no longer matter.
            TaskInput::Prepared
            | TaskInput::DependencyFailed(_)
            | TaskInput::PrepareFailed(_)
            | TaskInput::Cancelled
            | TaskInput::Started(_)
            | TaskInput::StartFailed { .. }
            | TaskInput::Exited { .. }
            | TaskInput::Stopped { .. }
            | TaskInput::StopFailed { .. } => {}
        }
        actions
    }

    fn recover(&mut self, actions: &mut Vec<TaskAction>) {
        if self.phase == TaskPhase::Waiting
            && let Some(handle) = self.handle.clone()
        {
            actions.push(TaskAction::Recover(handle.clone()));
            self.phase = TaskPhase::Restoring { handle, tries: 1, retry_at: None };
        }
    }

    fn permit_start(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        self.may_start = true;
        self.recover(actions);
        if self.phase == TaskPhase::Waiting && self.is_permitted() {
            if self.state.restarts == 0 {
                self.note(now, EventKind::BuildingTaskDir);
            }
            self.prepare(actions);
        }
    }

    /// Prepares the next run, or waits until lifecycle and schedule permit it.
    fn prepare(&mut self, actions: &mut Vec<TaskAction>) {
        self.after_exit = AfterExit::ByPolicy;
        if self.is_permitted() {
            self.phase = TaskPhase::Preparing;
            actions.push(TaskAction::Prepare { run: self.run });
        } else {
            self.phase = TaskPhase::Waiting;
        }
    }

    fn prepared(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        if self.after_exit == AfterExit::Dead {
            self.die_killed(now, actions);
        } else if self.is_permitted() {
            self.phase = TaskPhase::Starting;
            actions.push(TaskAction::Start { run: self.run });
        } else {
            self.phase = TaskPhase::Waiting;
        }
    }

    fn started(&mut self, now: Timestamp, handle: TaskHandle, actions: &mut Vec<TaskAction>) {
        self.state.started_at = now;
        self.state.state = TaskRunState::Running;
        self.rebooted = false;
        self.state.faults.clear();
        self.note(now, EventKind::Started);
        if !handle.warnings.is_empty() {
            self.note(now, EventKind::Driver(handle.warnings.join("; ").into()));
        }
        self.handle = Some(handle);
        self.phase = TaskPhase::Running;
        actions.extend([TaskAction::Save, TaskAction::Wait { run: self.run }]);
        self.apply_early_request(now, actions);
    }

    fn recovered(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        let TaskPhase::Restoring { .. } = self.phase else { return };
        if self.state.state != TaskRunState::Running {
            self.state.state = TaskRunState::Running;
            self.state.started_at = self.handle.as_ref().map_or(now, |handle| handle.started_at);
            self.note(now, EventKind::Started);
        }
        self.phase = TaskPhase::Running;
        actions.extend([TaskAction::Save, TaskAction::Wait { run: self.run }]);
        self.apply_early_request(now, actions);
    }

    /// Carries out what was requested while the task was being started or recovered.
    fn apply_early_request(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        match self.after_exit {
            AfterExit::ByPolicy | AfterExit::Pause => self.stop_if_paused(actions),
            AfterExit::Dead => self.stop_for_good(now, actions),
            AfterExit::Restart | AfterExit::Unhealthy => self.stop(actions),
        }
    }

    fn recover_failed(&mut self, now: Timestamp, gone: bool, message: String, actions: &mut Vec<TaskAction>) {
        let TaskPhase::Restoring { tries, retry_at, .. } = &mut self.phase else { return };
        if !gone && *tries < RECOVER_TRIES {
            *tries += 1;
            *retry_at = Some(now.plus(Nanos::from_secs(1)));
            return;
        }
        self.handle = None;
        if self.after_exit == AfterExit::Dead {
            actions.push(TaskAction::Destroy { run: self.run });
            return self.die_killed(now, actions);
        }
        if self.rebooted {
            return self.restart_after_reboot(now, actions);
        }
        self.note(now, EventKind::FailedRestoring(message.into()));
        self.ended(now, RunOutcome::Exit { success: false }, actions);
    }

    fn exited(&mut self, now: Timestamp, status: ExitStatus, actions: &mut Vec<TaskAction>) {
        let stopping = matches!(&self.phase, TaskPhase::Stopping(stopping) if !stopping.exited);
        if self.running().is_none() && !stopping {
            return;
        }
        let success = status.success();
        // A driver may still know a task that has ended with the machine, and may even report a success.
        if self.rebooted && !stopping && self.after_exit == AfterExit::ByPolicy {
            return self.restart_after_reboot(now, actions);
        }
        let ExitStatus { code, signal, oom_killed, is_node_oom, message } = status;
        let end = Termination { exit_code: code, signal, oom_killed, is_node_oom, message: message.into() };
        self.note(now, EventKind::Terminated(Box::new(end)));
        if let TaskPhase::Stopping(stopping) = &mut self.phase {
            stopping.exited = true;
            self.end_if_stopped(now, actions);
        } else {
            self.ended(now, RunOutcome::Exit { success }, actions);
        }
    }

    /// Handles the end of a run, of which only the driver's resources are left.
    fn ended(&mut self, now: Timestamp, outcome: RunOutcome, actions: &mut Vec<TaskAction>) {
        self.handle = None;
        actions.push(TaskAction::Destroy { run: self.run });
        let outcome = match self.after_exit {
            AfterExit::Dead => return self.die_killed(now, actions),
            AfterExit::Restart => return self.schedule_restart(now, Nanos::ZERO, "", actions),
            AfterExit::Pause => return self.await_resumption(actions),
            AfterExit::Unhealthy => RunOutcome::Exit { success: false },
            AfterExit::ByPolicy => outcome,
        };
        match self.restarts.decide(now, outcome) {
            RestartDecision::Restart { delay, reason } => self.schedule_restart(now, delay, reason, actions),
            RestartDecision::Terminated => self.die(now, actions),
            RestartDecision::NotRestarting { reason } => {
                self.note(now, EventKind::NotRestarting(reason.into()));
                self.state.failed = true;
                self.die(now, actions);
            }
        }
    }

    fn schedule_restart(&mut self, now: Timestamp, delay: Nanos, reason: &str, actions: &mut Vec<TaskAction>) {
        self.drop_hold();
        self.note(now, EventKind::Restarting { reason: reason.into(), delay });
        self.state.state = TaskRunState::Pending;
        self.state.restarts += 1;
        self.state.last_restart = now;
        self.run += 1;
        self.after_exit = AfterExit::ByPolicy;
        if delay == Nanos::ZERO {
            self.prepare(actions);
        } else {
            self.phase = TaskPhase::Backoff { until: now.plus(delay) };
        }
        actions.push(TaskAction::Save);
    }

    fn die_killed(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        self.note(now, EventKind::Killed("".into()));
        self.die(now, actions);
    }

    fn die(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        self.handle = None;
        self.drop_hold();
        self.phase = TaskPhase::Dead;
        self.state.state = TaskRunState::Dead;
        self.state.finished_at = now;
        self.end_pause(now);
        actions.push(TaskAction::Save);
    }

    fn kill(&mut self, now: Timestamp, reason: KillReason, actions: &mut Vec<TaskAction>) {
        if self.phase == TaskPhase::Dead || self.after_exit == AfterExit::Dead {
            return;
        }
        let at_once = reason.is_of_whole_node();
        self.stopped_offline |= reason == KillReason::Disconnected;
        match reason {
            KillReason::Requested
            | KillReason::Replaced
            | KillReason::Overdue
            | KillReason::Disconnected
            | KillReason::Shutdown
            | KillReason::Interrupted => {}
            KillReason::SiblingFailed { task } => self.note(now, EventKind::SiblingFailed { task: task.into() }),
            KillReason::LeaderDead => self.note(now, EventKind::LeaderDead),
            KillReason::MainDead => self.note(now, EventKind::MainDead),
            KillReason::Failed(event) => {
                self.note(now, *event);
                self.state.failed = true;
            }
        }
        self.after_exit = AfterExit::Dead;
        match &self.phase {
            // It may be running: recover it, and stop it then.
            TaskPhase::Waiting if self.handle.is_some() => self.recover(actions),
            TaskPhase::Waiting | TaskPhase::Backoff { .. } => self.die_killed(now, actions),
            TaskPhase::Running if !at_once && self.timing.shutdown_delay > Nanos::ZERO => {
                let delay = self.timing.shutdown_delay;
                self.note(now, EventKind::Killing { timeout: self.timing.kill_timeout });
                if self.timing.no_delay {
                    self.note(now, EventKind::SkippingShutdownDelay { delay });
                    self.stop(actions);
                } else {
                    self.note(now, EventKind::WaitingForShutdownDelay { delay });
                    self.phase = TaskPhase::Delaying { since: now };
                    actions.push(TaskAction::Save);
                }
            }
            TaskPhase::Running => self.stop_for_good(now, actions),
            // These phases check `after_exit` when they end.
            TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Restoring { .. } | TaskPhase::Stopping(_) => {}
            TaskPhase::Delaying { .. } | TaskPhase::Dead => {}
        }
    }

    fn stop_for_good(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        self.note(now, EventKind::Killing { timeout: self.timing.kill_timeout });
        self.stop(actions);
    }

    fn stop(&mut self, actions: &mut Vec<TaskAction>) {
        self.phase = TaskPhase::Stopping(StopProgress { tries: 1, ..StopProgress::default() });
        actions.extend([TaskAction::Save, TaskAction::Stop { run: self.run, timeout: self.timing.kill_timeout }]);
    }

    fn driver_stopped(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        if let TaskPhase::Stopping(stopping) = &mut self.phase {
            stopping.stopped = true;
            stopping.retry_at = None;
            self.end_if_stopped(now, actions);
        }
    }

    fn end_if_stopped(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        if let TaskPhase::Stopping(stopping) = &self.phase
            && stopping.stopped
            && stopping.exited
        {
            self.ended(now, RunOutcome::Exit { success: true }, actions);
        }
    }

    fn stop_failed(&mut self, now: Timestamp, message: &str, actions: &mut Vec<TaskAction>) {
        let TaskPhase::Stopping(stopping) = &mut self.phase else { return };
        if stopping.tries < STOP_TRIES {
            let wait = Nanos::from_secs(5 * 4i64.pow(stopping.tries.saturating_sub(1))).min(Nanos::from_secs(120));
            stopping.tries += 1;
            stopping.retry_at = Some(now.plus(wait));
            return;
        }
        self.note(now, EventKind::Killed(message.into()));
        self.state.failed = true;
        actions.push(TaskAction::Destroy { run: self.run });
        self.die(now, actions);
    }

    fn timer(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        if self.phase_deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        match &mut self.phase {
            TaskPhase::Backoff { .. } => self.prepare(actions),
            TaskPhase::Delaying { .. } => {
                if self.timing.no_delay {
                    self.note(now, EventKind::SkippingShutdownDelay { delay: self.timing.shutdown_delay });
                }
                self.stop(actions);
            }
            TaskPhase::Restoring { handle, retry_at, .. } => {
                *retry_at = None;
                actions.push(TaskAction::Recover(handle.clone()));
            }
            TaskPhase::Stopping(stopping) => {
                stopping.retry_at = None;
                // The task may not have received the signal either: begin again with it.
                actions.push(TaskAction::Stop { run: self.run, timeout: self.timing.kill_timeout });
            }
            TaskPhase::Waiting | TaskPhase::Preparing | TaskPhase::Starting | TaskPhase::Running | TaskPhase::Dead => {}
        }
    }

    fn note(&mut self, time: Timestamp, note: impl Into<Note>) {
        self.state.note(note.into().at(time));
    }
}
