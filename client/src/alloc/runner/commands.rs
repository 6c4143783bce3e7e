//! Execution of commands and hook reports.

use std::sync::Arc;

use orch_failure::ErrorChain;
use orch_model::allocation::{ScheduleOverride, SchedulePause, TaskHold};
use tokio::sync::oneshot;

use super::machine::task::TaskMachine;
use super::machine::{AllocInput, KillReason, TaskInput};
use super::{AllocCommand, AllocRunner, ExecTarget, HoldRequest, IoResult, RunningTask, TaskRequestError, hooks};
use crate::alloc::hooks::TaskReport;

impl AllocRunner {
    /// Executes a command. Replies are sent without checking whether the requester still waits.
    pub(super) fn execute(&mut self, command: AllocCommand) {
        match command {
            AllocCommand::Restart { task, dead, reply } => {
                let _requester_gone = reply.send(self.restart(task.as_deref(), dead));
            }
            AllocCommand::Signal { task, signal, reply } => {
                match self.indexes_where(task.as_deref(), TaskMachine::is_alive) {
                    Ok(indexes) => self.signal(&indexes, signal, reply),
                    Err(error) => {
                        let _requester_gone = reply.send(Err(error));
                    }
                }
            }
            AllocCommand::OverrideSchedule { task, wanted, reply } => {
                let _requester_gone = reply.send(self.override_schedule(&task, wanted));
            }
            AllocCommand::Hold { task, hold, reply } => {
                let held = self.running_indexes(task.as_deref()).and_then(|indexes| self.hold(&indexes, hold));
                let _requester_gone = reply.send(held);
            }
            AllocCommand::CheckResults { reply } => {
                let _requester_gone = reply.send(self.services.results());
            }
            AllocCommand::RunningTasks { reply } => {
                let _requester_gone = reply.send(self.running_tasks());
            }
            AllocCommand::ExecTarget { task, reply } => self.exec_target(&task, reply),
            AllocCommand::AllTasks(input) => self.step_tasks(&input),
            AllocCommand::NoteProblem(message) => self.note_problem(message),
            AllocCommand::SetRequestLimit { task, limit } => {
                for index in self.running_indexes(Some(&task)).unwrap_or_default() {
                    self.step(AllocInput::Task(index, TaskInput::RequestLimit(limit)));
                }
            }
        }
    }

    pub(super) fn apply_report(&mut self, index: usize, report: TaskReport) {
        match report {
            TaskReport::Event(event) => self.step(AllocInput::Task(index, TaskInput::Note(event))),
            TaskReport::Fault { fault, lasts } => self.step(AllocInput::Task(index, TaskInput::Fault { fault, lasts })),
            TaskReport::GuessesNamespaces(guesses) => {
                self.step(AllocInput::Task(index, TaskInput::GuessesNamespaces(guesses)))
            }
            TaskReport::Changed(what, effects) => self.apply_effects(index, what, effects),
            TaskReport::Hold(hold, reply) => {
                let _requester_gone = reply.send(self.hold(&[index], hold));
            }
            TaskReport::Unhealthy(reason) => self.step(AllocInput::Task(index, TaskInput::RestartUnhealthy { reason })),
            TaskReport::MountLost => {
                let reason = "The FUSE mount of a volume has died".to_owned();
                self.step(AllocInput::Task(index, TaskInput::Reload { reason }));
            }
            TaskReport::TemplateFailed(event) => {
                let reason = KillReason::Failed(Box::new(event.into()));
                self.step(AllocInput::Task(index, TaskInput::Kill(reason)));
            }
        }
    }

    fn hold(&mut self, indexes: &[usize], hold: Option<HoldRequest>) -> Result<(), TaskRequestError> {
        let is_ending = |index: &usize| self.machine.tasks().get(*index).is_none_or(|task| !task.machine.may_hold());
        if hold.is_some() && (self.machine.is_stopping() || indexes.iter().any(is_ending)) {
            return Err(TaskRequestError::Stopping);
        }
        let now = self.clock.now();
        let hold =
            hold.map(|HoldRequest { reason, duration }| Box::new(TaskHold { reason, until: now.plus(duration) }));
        indexes.iter().for_each(|index| self.step(AllocInput::Task(*index, TaskInput::Hold(hold.clone()))));
        Ok(())
    }

    fn restart(&mut self, task: Option<&str>, dead: bool) -> Result<(), TaskRequestError> {
        let reason = "User requested task to restart".to_owned();
        if dead && task.is_none() {
            if self.machine.is_stopping() {
                return Err(TaskRequestError::NotRunning);
            }
            self.step(AllocInput::RestartAll { reason });
            return Ok(());
        }
        // A task whose fault was mended need not wait for the end of its restart delay, which can be hours.
        for index in self.indexes_where(task, |machine| machine.running().is_some() || machine.is_backing_off())? {
            self.step(AllocInput::Task(index, TaskInput::Restart { reason: reason.clone() }));
        }
        Ok(())
    }

    fn override_schedule(&mut self, task: &str, wanted: ScheduleOverride) -> Result<SchedulePause, TaskRequestError> {
        let index = self.machine.position(task).ok_or_else(|| TaskRequestError::UnknownTask(task.to_owned()))?;
        match self.machine.tasks().get(index) {
            Some(member) if !member.machine.has_schedule() => {
                return Err(TaskRequestError::NoSchedule(task.to_owned()));
            }
            Some(member) if member.machine.is_dead() => return Err(TaskRequestError::NotRunning),
            Some(_) | None => {}
        }
        self.step(AllocInput::Task(index, TaskInput::OverrideSchedule(wanted)));
        Ok(self.machine.tasks().get(index).map(|member| member.machine.state().paused).unwrap_or_default())
    }

    /// Positions of the named task, or of all running ones. An error if none of them is running.
    fn running_indexes(&self, task: Option<&str>) -> Result<Vec<usize>, TaskRequestError> {
        self.indexes_where(task, |machine| machine.running().is_some())
    }

    fn indexes_where(
        &self,
        task: Option<&str>,
        fits: fn(&TaskMachine) -> bool,
    ) -> Result<Vec<usize>, TaskRequestError> {
        let tasks = self.machine.tasks();
        let is_wanted = |index: &usize| tasks.get(*index).is_some_and(|member| fits(&member.machine));
        let indexes: Vec<_> = match task {
            Some(name) => {
                let index =
                    self.machine.position(name).ok_or_else(|| TaskRequestError::UnknownTask(name.to_owned()))?;
                Some(index).filter(is_wanted).into_iter().collect()
            }
            None => (0..tasks.len()).filter(is_wanted).collect(),
        };
        if indexes.is_empty() { Err(TaskRequestError::NotRunning) } else { Ok(indexes) }
    }

    fn signal(&mut self, indexes: &[usize], signal: String, reply: oneshot::Sender<Result<(), TaskRequestError>>) {
        for index in indexes {
            let reason = "User requested task to be signaled".to_owned();
            self.step(AllocInput::Task(*index, TaskInput::Signaling { signal: signal.clone(), reason }));
        }
        let targets: Vec<_> = indexes.iter().filter_map(|index| self.latest_run(*index)).collect();
        self.io.push(Box::pin(async move {
            let mut outcome = Ok(());
            for target in targets {
                if let Err(error) = target.driver.signal(&target.id, &signal).await {
                    outcome = Err(TaskRequestError::Driver(ErrorChain(&error).to_string()));
                }
            }
            let _requester_gone = reply.send(outcome);
            IoResult::default()
        }));
    }

    fn exec_target(&mut self, task: &str, reply: oneshot::Sender<Result<ExecTarget, TaskRequestError>>) {
        let target = match self.machine.position(task) {
            Some(index) => self.running_task(index).map(|running| (index, running)).ok_or(TaskRequestError::NotRunning),
            None => Err(TaskRequestError::UnknownTask(task.to_owned())),
        };
        let (index, running) = match target {
            Ok(target) => target,
            Err(error) => {
                let _requester_gone = reply.send(Err(error));
                return;
            }
        };
        let setup = self.setup(index, running.id.run);
        self.io.push(Box::pin(async move {
            let target = match hooks::task::environment(&setup).await {
                Ok(env) => Ok(ExecTarget { task: running, env }),
                Err(_) => Err(TaskRequestError::NotRunning),
            };
            let _requester_gone = reply.send(target);
            IoResult::default()
        }));
    }

    fn running_tasks(&self) -> Vec<RunningTask> {
        (0..self.machine.tasks().len()).filter_map(|index| self.running_task(index)).collect()
    }

    /// The task at this position, if it is running.
    pub(super) fn running_task(&self, index: usize) -> Option<RunningTask> {
        self.machine.tasks().get(index)?.machine.running()?;
        self.latest_run(index)
    }

    fn latest_run(&self, index: usize) -> Option<RunningTask> {
        let run = self.machine.tasks().get(index)?.machine.run();
        let driver = Arc::clone(hooks::driver(&self.context, self.task(index)?).ok()?);
        Some(RunningTask { id: self.task_id(index, run), driver })
    }
}
