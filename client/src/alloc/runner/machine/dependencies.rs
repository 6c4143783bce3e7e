//! Tasks that wait for other tasks of their group. A task that restarts alone does not wait again.

use orch_model::Timestamp;
use orch_model::allocation::{Diagnosis, EventCode, TaskRunState};
use orch_model::job::{Condition, Dependency};

use super::{AllocMachine, GroupTask, TaskAction, TaskInput};
use crate::alloc::note::Note;

/// Whether the dependencies of a task let it start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskGate {
    /// The task's lifecycle stage has not begun.
    Closed,
    /// The task ran before the agent restarted. Unless it still runs, it waits again: its dependencies may be gone, too.
    Restored,
    /// The task has been waiting since this time.
    Waiting(Timestamp),
    Open,
}

impl GroupTask {
    /// Makes it wait for other tasks, unless it has outlived a restart of the agent.
    pub(crate) fn depending_on(mut self, dependencies: &[Dependency]) -> Self {
        self.depends_on = dependencies.to_vec();
        if !self.depends_on.is_empty() {
            self.gate = if self.machine.is_recovering() { TaskGate::Restored } else { TaskGate::Closed };
        }
        self
    }

    pub(super) fn close_gate(&mut self) {
        if !self.depends_on.is_empty() {
            self.gate = TaskGate::Closed;
        }
    }
}

impl AllocMachine {
    /// The result of `unready`, if tasks have dependencies and the machine does not know it yet.
    pub(crate) fn changed_readiness(&self, unready: &dyn Fn() -> Vec<usize>) -> Option<Vec<usize>> {
        let has_dependencies = self.tasks.iter().any(|member| !member.depends_on.is_empty());
        has_dependencies.then(unready).filter(|now| self.unready.as_ref() != Some(now))
    }

    /// When the first dependency times out.
    pub(super) fn gate_deadline(&self) -> Option<Timestamp> {
        let deadlines = self.tasks.iter().filter(|member| self.awaits_dependencies(member)).flat_map(|member| {
            self.unmet(member).filter_map(|dependency| match member.gate {
                TaskGate::Waiting(since) => dependency.timeout.map(|timeout| since.plus(timeout)),
                TaskGate::Closed | TaskGate::Restored | TaskGate::Open => None,
            })
        });
        deadlines.min()
    }

    /// Starts tasks whose dependencies are met, and fails tasks whose dependency has failed or timed out.
    pub(super) fn advance_gates(&mut self, now: Timestamp, actions: &mut Vec<(usize, TaskAction)>) {
        for index in 0..self.tasks.len() {
            let Some(member) = self.tasks.get(index).filter(|member| self.awaits_dependencies(member)) else {
                continue;
            };
            let Some((gate, input)) = self.next_gate(member, now) else { continue };
            self.tasks.get_mut(index).into_iter().for_each(|member| member.gate = gate);
            self.step_task(now, index, input, actions);
        }
    }

    /// Whether only its dependencies keep a task from starting.
    fn awaits_dependencies(&self, member: &GroupTask) -> bool {
        member.gate != TaskGate::Open
            && self.stage_permits(member)
            && !member.machine.is_dead()
            && (member.is_poststop() || self.kill_reason().is_none())
    }

    fn next_gate(&self, member: &GroupTask, now: Timestamp) -> Option<(TaskGate, TaskInput)> {
        if member.gate == TaskGate::Restored {
            if member.machine.is_recovering() {
                return None;
            }
            if member.machine.state().state == TaskRunState::Running {
                return Some((TaskGate::Open, TaskInput::PermitStart));
            }
        }
        let unmet: Vec<_> = self.unmet(member).collect();
        let Some(first) = unmet.first() else { return Some((TaskGate::Open, TaskInput::PermitStart)) };
        let fail = |reason| Some((TaskGate::Open, TaskInput::DependencyFailed(reason)));
        if let Some(dead) =
            unmet.iter().find(|dependency| self.target(dependency).is_some_and(|(_, task)| task.machine.is_dead()))
        {
            return fail(format!("The {} that it depends on has failed", dead.target()));
        }
        let TaskGate::Waiting(since) = member.gate else {
            let event = Note::wait(Diagnosis::new(EventCode::AwaitsTask, first.to_string()));
            return Some((TaskGate::Waiting(now), TaskInput::Note(event)));
        };
        let (late, timeout) = unmet.iter().find_map(|dependency| {
            Some((dependency, dependency.timeout.filter(|timeout| since.plus(*timeout) <= now)?))
        })?;
        fail(format!("It has waited {timeout} for {late}"))
    }

    fn target(&self, dependency: &Dependency) -> Option<(usize, &GroupTask)> {
        self.tasks.iter().enumerate().find(|(_, member)| member.name == dependency.task)
    }

    fn unmet<'m>(&'m self, member: &'m GroupTask) -> impl Iterator<Item = &'m Dependency> {
        member.depends_on.iter().filter(|dependency| !self.is_met(dependency))
    }

    fn is_met(&self, dependency: &Dependency) -> bool {
        let Some((position, target)) = self.target(dependency) else { return true };
        let runs = target.machine.state().state == TaskRunState::Running && !target.machine.is_recovering();
        target.machine.is_complete()
            || match dependency.condition() {
                Condition::Started => runs,
                Condition::Healthy => runs && self.unready.as_ref().is_some_and(|unready| !unready.contains(&position)),
                // Admission refuses the last two for tasks.
                Condition::Completed | Condition::Failed | Condition::Finished => false,
            }
    }
}
