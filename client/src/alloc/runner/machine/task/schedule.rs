//! Tasks that run only in the time windows of their `schedule`, unless a user overrides it. No I/O.
//!
//! A paused task is stopped and waits, as if the lifecycle did not permit it to start. That is no restart.

use std::sync::Arc;

use orch_model::allocation::{EventKind, ScheduleOverride, SchedulePause, TaskRunState};
use orch_model::job::TaskWindows;
use orch_model::{Nanos, Timestamp};

use super::{AfterExit, TaskAction, TaskMachine, TaskPhase};

/// The schedule of a task, if it has one.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskSchedule {
    windows: Option<Arc<TaskWindows>>,
    /// When the task may have to be paused or resumed.
    next_check: Option<Timestamp>,
    /// What turns the times of the inputs into the time of day.
    clock_offset: Nanos,
}

impl TaskMachine {
    /// Applies the schedule of the job, or of an updated one, with the next input.
    pub(crate) fn set_windows(&mut self, windows: Option<Arc<TaskWindows>>, now: Timestamp) {
        let is_relevant = windows.is_some() || self.schedule.windows.is_some();
        self.schedule = TaskSchedule { windows, next_check: is_relevant.then_some(now), ..self.schedule };
    }

    /// Follows a step of the time of day, with the next input.
    pub(crate) fn set_clock_offset(&mut self, offset: Nanos, now: Timestamp) {
        self.schedule.clock_offset = offset;
        self.schedule.next_check = self.has_schedule().then_some(now);
    }

    /// Whether the task can be paused.
    pub(crate) fn has_schedule(&self) -> bool {
        self.schedule.windows.is_some()
    }

    /// When the schedule needs an input.
    pub(super) fn schedule_deadline(&self) -> Option<Timestamp> {
        self.schedule.next_check.filter(|_| self.phase != TaskPhase::Dead && self.after_exit != AfterExit::Dead)
    }

    /// Whether the task may start, by its lifecycle and its schedule.
    pub(super) fn is_permitted(&self) -> bool {
        self.may_start && !self.state.paused.is_paused()
    }

    /// Pauses or resumes the task if its schedule says so.
    pub(super) fn follow_schedule(&mut self, now: Timestamp, actions: &mut Vec<TaskAction>) {
        if self.schedule_deadline().is_none_or(|at| at > now) {
            return;
        }
        let offset = self.schedule.clock_offset;
        let next = self.schedule.windows.as_ref().and_then(|windows| windows.next_change(now.plus(offset)));
        self.schedule.next_check = next.map(|at| at.plus(Nanos(-offset.0)));
        if !self.state.paused.is_forced() || !self.has_schedule() {
            self.set_pause(now, self.scheduled_pause(now), "by its schedule", actions);
        }
    }

    pub(super) fn override_schedule(
        &mut self,
        now: Timestamp,
        wanted: ScheduleOverride,
        actions: &mut Vec<TaskAction>,
    ) {
        let pause = match wanted {
            ScheduleOverride::Pause => SchedulePause::ForcePause,
            ScheduleOverride::Run => SchedulePause::ForceRun,
            ScheduleOverride::Scheduled => self.scheduled_pause(now),
        };
        if self.has_schedule() && self.phase != TaskPhase::Dead {
            self.set_pause(now, pause, "by a user", actions);
        }
    }

    fn scheduled_pause(&self, now: Timestamp) -> SchedulePause {
        match &self.schedule.windows {
            Some(windows) if !windows.is_open(now.plus(self.schedule.clock_offset)) => SchedulePause::ScheduledPause,
            Some(_) | None => SchedulePause::No,
        }
    }

    fn set_pause(&mut self, now: Timestamp, pause: SchedulePause, by: &str, actions: &mut Vec<TaskAction>) {
        let before = std::mem::replace(&mut self.state.paused, pause);
        if before == pause {
            return;
        }
        match (before.is_paused(), pause.is_paused()) {
            (false, true) => {
                self.note(now, EventKind::Pausing(format!("Task paused {by}").into()));
                if self.phase == TaskPhase::Running {
                    return self.stop_for_pause(actions);
                }
            }
            (true, false) => {
                self.note(now, EventKind::Resuming(format!("Task resumed {by}").into()));
                // A task that was never recovered may still run.
                if self.phase == TaskPhase::Waiting && self.handle.is_none() {
                    self.prepare(actions);
                }
            }
            (true, true) | (false, false) => {}
        }
        actions.push(TaskAction::Save);
    }

    /// Forgets the pause of a task that ended. If it is restarted with all others, it follows its schedule again.
    pub(super) fn end_pause(&mut self, now: Timestamp) {
        self.state.paused = SchedulePause::No;
        self.schedule.next_check = self.has_schedule().then_some(now);
    }

    /// Stops a run that began although the task is paused: the pause came during its start, or the agent was away.
    pub(super) fn stop_if_paused(&mut self, actions: &mut Vec<TaskAction>) {
        if self.state.paused.is_paused() {
            self.stop_for_pause(actions);
        }
    }

    fn stop_for_pause(&mut self, actions: &mut Vec<TaskAction>) {
        self.after_exit = AfterExit::Pause;
        self.stop(actions);
    }

    /// The task was stopped for a pause, which may be over by now.
    pub(super) fn await_resumption(&mut self, actions: &mut Vec<TaskAction>) {
        self.state.state = TaskRunState::Pending;
        self.run += 1;
        self.prepare(actions);
        actions.push(TaskAction::Save);
    }
}
