//! A group of tasks with simulated drivers that carry out actions immediately.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use orch_driver::{ExitStatus, TaskHandle};
use orch_model::allocation::ClientStatus;
use orch_model::job::{Dependency, JobType, LifecycleKind};
use orch_model::{AllocId, Nanos, Timestamp};

use super::{START, exit, handle, timing, tracker};
use crate::alloc::runner::machine::task::TaskMachine;
use crate::alloc::runner::machine::{AllocInput, AllocMachine, GroupTask, TaskAction, TaskInput};
use crate::state::StoredTask;

/// Runs the machine of a group and logs what its tasks do: `+a` started, `~a` recovered, `-a` stopped.
pub(super) struct Simulation {
    pub(super) alloc: AllocMachine,
    pub(super) now: Timestamp,
    pub(super) log: Vec<String>,
    /// Tasks that stop only with [`Simulation::finish_stop`].
    pub(super) slow: BTreeSet<String>,
    /// Tasks that cannot be recovered.
    pub(super) lost: BTreeSet<String>,
}

/// Parses a group of tasks written `name:kind`. Kinds are `pre`, `pre+`, `main`, `lead`, `post`, `post+` or `stop`; `+`
/// is a sidecar.
pub(super) fn parts(text: &str) -> Vec<(String, LifecycleKind, bool)> {
    let part = |part: &str| {
        let (name, kind) = part.split_once(':').unwrap();
        let (kind, leader) = match kind {
            "pre" => (LifecycleKind::Prestart { sidecar: false }, false),
            "pre+" => (LifecycleKind::Prestart { sidecar: true }, false),
            "main" => (LifecycleKind::Main, false),
            "lead" => (LifecycleKind::Main, true),
            "post" => (LifecycleKind::Poststart { sidecar: false }, false),
            "post+" => (LifecycleKind::Poststart { sidecar: true }, false),
            "stop" => (LifecycleKind::Poststop, false),
            other => panic!("{other}"),
        };
        (name.to_owned(), kind, leader)
    };
    text.split_whitespace().map(part).collect()
}

impl Simulation {
    pub(super) fn new(job: JobType, group: &str) -> Self {
        Self::restore(job, group, &BTreeMap::new())
    }

    pub(super) fn restore(job: JobType, group: &str, stored: &BTreeMap<String, StoredTask>) -> Self {
        let members = parts(group).into_iter().map(|(name, kind, leader)| {
            let restarts = tracker(0, job, kind);
            let machine = match stored.get(&name) {
                Some(stored) => TaskMachine::restore(timing(), restarts, stored.clone(), false),
                None => TaskMachine::new(timing(), restarts, START),
            };
            GroupTask::new(name, kind, leader, machine)
        });
        let alloc = AllocMachine::new(AllocId::default(), members.collect(), Nanos::ZERO);
        Self { alloc, now: START, log: Vec::new(), slow: BTreeSet::new(), lost: BTreeSet::new() }
    }

    /// Makes `task` depend on another.
    pub(super) fn depending(mut self, task: &str, dependency: Dependency) -> Self {
        let position = self.alloc.position(task).unwrap();
        let member = self.alloc.tasks.remove(position).depending_on(&[dependency]);
        self.alloc.tasks.insert(position, member);
        self
    }

    /// A group that has started.
    pub(super) fn started(job: JobType, group: &str) -> Self {
        let mut sim = Self::new(job, group);
        sim.step(AllocInput::Start);
        sim
    }

    pub(super) fn step(&mut self, input: AllocInput) {
        let mut queue = VecDeque::from([input]);
        while let Some(input) = queue.pop_front() {
            for (index, action) in self.alloc.step(self.now, input) {
                queue.extend(self.perform(index, action).into_iter().map(|input| AllocInput::Task(index, input)));
            }
        }
    }

    pub(super) fn perform(&mut self, index: usize, action: TaskAction) -> Vec<TaskInput> {
        let name = self.alloc.tasks()[index].name.clone();
        match action {
            TaskAction::Prepare { .. } => vec![TaskInput::Prepared],
            TaskAction::Start { run } => {
                self.log.push(format!("+{name}"));
                vec![TaskInput::Started(TaskHandle { started_at: self.now, ..handle(run) })]
            }
            TaskAction::Recover(_) if self.lost.contains(&name) => {
                vec![TaskInput::RecoverFailed { gone: true, message: "gone".into() }]
            }
            TaskAction::Recover(_) => {
                self.log.push(format!("~{name}"));
                vec![TaskInput::Recovered]
            }
            TaskAction::Stop { run, .. } => {
                self.log.push(format!("-{name}"));
                if self.slow.contains(&name) { Vec::new() } else { stopped(run) }
            }
            TaskAction::Wait { .. } | TaskAction::Confine { .. } | TaskAction::Destroy { .. } | TaskAction::Save => {
                Vec::new()
            }
        }
    }

    pub(super) fn run_of(&self, name: &str) -> (usize, u32) {
        let index = self.alloc.position(name).unwrap();
        (index, self.alloc.tasks()[index].machine.run())
    }

    /// A task exits by itself.
    pub(super) fn exit(&mut self, name: &str, code: i32) {
        let (index, run) = self.run_of(name);
        self.step(AllocInput::Task(index, exit(run, code)));
    }

    /// A slow task has stopped.
    pub(super) fn finish_stop(&mut self, name: &str) {
        let (index, run) = self.run_of(name);
        for event in stopped(run) {
            self.step(AllocInput::Task(index, event));
        }
    }

    pub(super) fn advance(&mut self, secs: i64) {
        self.now = self.now.plus(Nanos::from_secs(secs));
        self.step(AllocInput::Timer);
    }

    /// Takes the log.
    pub(super) fn log(&mut self) -> String {
        std::mem::take(&mut self.log).join(" ")
    }

    pub(super) fn events(&self, name: &str) -> Vec<&'static str> {
        super::events(&self.alloc.tasks()[self.run_of(name).0].machine)
    }

    pub(super) fn status(&self) -> ClientStatus {
        self.alloc.update().client_status
    }

    /// The records that a restarted agent reads.
    pub(super) fn stored(&self) -> BTreeMap<String, StoredTask> {
        self.alloc.tasks().iter().map(|member| (member.name.clone(), member.machine.stored())).collect()
    }
}

pub(super) fn stopped(run: u32) -> Vec<TaskInput> {
    let status = ExitStatus { code: Some(143), signal: Some(15), ..ExitStatus::default() };
    vec![TaskInput::Stopped { run }, TaskInput::Exited { run, status }]
}
