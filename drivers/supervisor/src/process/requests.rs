//! Handling the agent's requests.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use orch_host::ProcessId;
use orch_host::cgroup::{Limits, TaskCgroup};
use orch_host::logs::Stream;

use super::spawn::{self, ChildPlan, ChildReport, SpawnContext};
use super::supervisor::{Shutdown, Supervisor};
use super::tasks::{EventSource, Phase, Starting, Task, Waiter, now_ms};
use crate::frame;
use crate::protocol::{AgentMessage, Hello, Intent, Reply, Request, Stage, SupervisorMessage, VERSION};
use crate::sandbox::Step;
use crate::spec::{CgroupSpec, ProcessExit, SpawnSpec, TaskContext, TaskEntry, TaskKey, TaskUsage};

impl Supervisor {
    /// Handles what a connection has sent. Closes it after an invalid message.
    pub(super) fn read_requests(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let open = connection.receive().unwrap_or(false);
        loop {
            let Some(connection) = self.connections.get_mut(&id) else { return };
            let is_valid = match connection.next_frame() {
                Ok(None) => break,
                Ok(Some((body, _))) if !connection.greeted => self.greet(id, &body),
                Ok(Some((body, fds))) => {
                    frame::decode::<AgentMessage>(&body).map(|message| self.handle(id, message, fds)).is_ok()
                }
                Err(_) => false,
            };
            if !is_valid {
                self.hang_up(id);
                return;
            }
        }
        if !open {
            self.hang_up(id);
        }
    }

    fn greet(&mut self, id: u64, body: &[u8]) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        match Hello::decode(body) {
            // Process 1 of a container does not upgrade: that takes a new image.
            Some(Hello { intent: Intent::Upgrade { .. }, .. }) if self.agent.is_some() => false,
            Some(Hello { intent: Intent::Upgrade { exe }, .. }) => {
                self.upgrade = Some(exe);
                true
            }
            Some(Hello { version, intent: Intent::Talk }) => {
                // An agent of another version gets ours in the reply. It must not send requests that would be
                // misunderstood.
                connection.greeted = version == VERSION;
                connection.greet().is_ok()
            }
            None => false,
        }
    }

    fn handle(&mut self, from: u64, message: AgentMessage, fds: Vec<OwnedFd>) {
        let AgentMessage { id, request } = message;
        match request {
            Request::Attach => self.attach(from, id),
            Request::Start(spec) => self.start(from, id, &spec),
            Request::Adopt(entry) => {
                let key = entry.key.clone();
                let (reply, gone) = self.adopt(*entry, fds);
                self.reply(from, id, reply);
                if gone {
                    // Sent after the reply, because the agent ignores exits of tasks that it does not know.
                    self.first_process_ended(&key, ProcessExit::UNKNOWN);
                }
            }
            Request::Signal { key, signal } => {
                let reply = match self.tasks.get(&key).map(|task| task.signal(signal)) {
                    None => Reply::UnknownTask,
                    Some(Ok(true)) => Reply::Done,
                    Some(Ok(false)) => Reply::NotRunning,
                    Some(Err(error)) => failed(&error),
                };
                self.reply(from, id, reply);
            }
            Request::Kill { key } => self.kill_task(key, Waiter { connection: from, request: id, forget: false }),
            Request::Forget { key } => self.kill_task(key, Waiter { connection: from, request: id, forget: true }),
            Request::Stats { key } => {
                let reply = self.tasks.get(&key).map_or(Reply::UnknownTask, |task| stats(task));
                self.reply(from, id, reply);
            }
            Request::Confine { key, cpus } => {
                let confined = self.tasks.get(&key).map(|task| self.layout.confine(&task.entry.cgroup, &cpus));
                let reply = match confined {
                    None => Reply::UnknownTask,
                    Some(Ok(())) => Reply::Done,
                    Some(Err(error)) => failed(&error),
                };
                self.reply(from, id, reply);
            }
            Request::List => {
                let known = self.tasks.values().filter(|task| task.is_known());
                let tasks = known.map(|task| task.entry.clone()).collect();
                self.reply(from, id, Reply::Tasks(tasks));
            }
            Request::Sweep => {
                let names = self.sweep_groups();
                self.reply(from, id, Reply::Swept(names));
            }
            Request::Shutdown { kill_tasks } => {
                self.shutdown = Some(Shutdown { kill: kill_tasks, reply_to: Some((from, id)) });
                if kill_tasks {
                    self.kill_all();
                }
            }
        }
    }

    fn attach(&mut self, from: u64, id: u64) {
        let Some(connection) = self.connections.get_mut(&from) else { return };
        connection.attached = true;
        for task in self.tasks.values().filter(|task| task.is_known()) {
            // If the pipes cannot be duplicated, the agent can still wait for the task. It needs them only after the
            // loss of the supervisor.
            let pipes = task.pipes().unwrap_or_default();
            let _queued = connection.send(&SupervisorMessage::Attached(Box::new(task.entry.clone())), pipes);
        }
        self.reply(from, id, Reply::Done);
    }

    fn start(&mut self, from: u64, id: u64, spec: &SpawnSpec) {
        match self.try_start(from, id, spec) {
            // The reply is sent when the child has executed its program.
            Ok(()) => {}
            Err(reply) => self.reply(from, id, reply),
        }
    }

    fn try_start(&mut self, from: u64, id: u64, spec: &SpawnSpec) -> Result<(), Reply> {
        match self.tasks.get(&spec.key).map(|task| &task.phase) {
            None => {}
            // The leftovers of an earlier task are being removed. The same start succeeds a moment later.
            Some(Phase::Leftover) => {
                return Err(Reply::NotStarted { stage: Stage::Cgroup, errno: libc::EBUSY, detail: None });
            }
            Some(Phase::Starting(_) | Phase::Running | Phase::Flushing(_) | Phase::Ended) => {
                return Err(Reply::Exists);
            }
        }
        let (cgroup, warnings) = match &spec.cgroup {
            Some(CgroupSpec::Own(limits)) => self.make_group(&spec.key, limits)?,
            Some(CgroupSpec::Existing(directories)) => (TaskCgroup::foreign(directories.clone()), Vec::new()),
            None => (TaskCgroup::empty(), Vec::new()),
        };
        match self.fork(spec, &cgroup) {
            Ok((child, process)) => {
                let entry = TaskEntry {
                    key: spec.key.clone(),
                    process,
                    started_at_ms: now_ms(),
                    exit: None,
                    command: spec.command.clone(),
                    logs: spec.logs.clone(),
                    cgroup,
                    context: TaskContext::of(spec),
                };
                let spawn::SpawnedChild { pid, report, pipes, status } = child;
                let token = self.watch(&report, EventSource::ChildReport(spec.key.clone())).unwrap_or(0);
                let starting = Starting {
                    report,
                    token,
                    connection: from,
                    request: id,
                    work_dir: spec.work_dir.clone(),
                    steps: steps_of(spec),
                    warnings,
                    failure: None,
                    ended: None,
                };
                self.children.insert(pid, spec.key.clone());
                self.insert(entry, Phase::Starting(Box::new(starting)), pipes, status);
                Ok(())
            }
            Err(reply) => {
                // Nothing has run in the group, so this usually succeeds. If not, the next sweep finds it.
                let _removed = cgroup.remove();
                Err(reply)
            }
        }
    }

    fn make_group(&mut self, key: &TaskKey, limits: &Limits) -> Result<(TaskCgroup, Vec<orch_host::Warning>), Reply> {
        if self.layout.exists(key.as_str()) && !self.sweep(key) {
            let detail = self.layout.open(key.as_str()).directories().first().map(|path| path.to_path_buf());
            return Err(Reply::NotStarted { stage: Stage::Cgroup, errno: libc::EBUSY, detail });
        }
        Ok(self.layout.create(key.as_str(), limits))
    }

    fn fork(&mut self, spec: &SpawnSpec, cgroup: &TaskCgroup) -> Result<(spawn::SpawnedChild, ProcessId), Reply> {
        use std::os::fd::AsFd;
        let plan = ChildPlan::new(spec, cgroup.is_none()).map_err(|what| Reply::ZeroByte { what })?;
        let mut context = SpawnContext {
            null: self.null.as_fd(),
            lock: self.lock.as_fd(),
            limits: &self.args.limits,
            slots: &mut self.slots,
        };
        let not_started = |stage: Stage, error: &io::Error| Reply::NotStarted {
            stage,
            errno: error.raw_os_error().unwrap_or(libc::EIO),
            detail: None,
        };
        let child = spawn::spawn(&plan, cgroup, !spec.logs.disabled, &mut context)
            .map_err(|(stage, error)| not_started(stage, &error))?;
        match ProcessId::of(child.pid) {
            Ok(process) => Ok((child, process)),
            Err(error) => {
                // SAFETY: kill takes two integers, and the child was not reaped.
                unsafe { libc::kill(child.pid, libc::SIGKILL) };
                Err(not_started(Stage::Fork, &error))
            }
        }
    }

    pub(super) fn insert(&mut self, entry: TaskEntry, phase: Phase, pipes: Vec<OwnedFd>, status: Option<OwnedFd>) {
        let logs = Arc::new(entry.logs.clone());
        let outputs = pipes.into_iter().zip(Stream::BOTH).map(|(pipe, stream)| self.pump.add(pipe, &logs, stream));
        let outputs = outputs.collect();
        let task = Task { phase, outputs, status, adopted: None, waiting: Vec::new(), killed_at: None, entry };
        self.tasks.insert(task.entry.key.clone(), Box::new(task));
    }

    /// Called when the child has closed its report pipe: it has executed its program, or failed.
    pub(super) fn started(&mut self, key: &TaskKey) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        let Phase::Starting(starting) = std::mem::replace(&mut task.phase, Phase::Running) else { return };
        let Starting { report, token, connection, request, work_dir, steps, warnings, failure, ended } = *starting;
        let entry = Box::new(task.entry.clone());
        let pipes = task.pipes();
        self.unwatch(token, &report);
        match failure {
            None => {
                let pipes = pipes.unwrap_or_default();
                self.reply_with(connection, request, Reply::Started { entry, warnings }, pipes);
                if let Some(status) = ended {
                    self.first_process_ended(key, status);
                }
            }
            Some(ChildReport { stage, errno, step, fatal: _ }) => {
                let task = self.tasks.remove(key);
                let detail = match stage {
                    Stage::Exec => Some(entry.command.clone()),
                    Stage::WorkDir => Some(work_dir),
                    Stage::Mount => step.and_then(|step| steps.get(usize::from(step)).cloned()),
                    Stage::Network | Stage::Image | Stage::Root | Stage::Capabilities | Stage::Filter => None,
                    Stage::Pipe | Stage::Fork | Stage::Session | Stage::Cgroup | Stage::OomScore => None,
                    Stage::Limits | Stage::Descriptors | Stage::User => None,
                };
                self.reply(connection, request, Reply::NotStarted { stage, errno, detail });
                for waiter in task.iter().flat_map(|task| &task.waiting) {
                    self.reply(waiter.connection, waiter.request, Reply::UnknownTask);
                }
                self.killing.remove(key);
                for output in task.iter().flat_map(|task| &task.outputs) {
                    self.pump.remove(output);
                }
                self.discard_group(&entry.cgroup);
            }
        }
    }

    /// Takes over a task that another supervisor started. Also returns whether its process has ended since.
    pub(super) fn adopt(&mut self, entry: TaskEntry, pipes: Vec<OwnedFd>) -> (Reply, bool) {
        if self.tasks.contains_key(&entry.key) {
            return (Reply::Exists, false);
        }
        let key = entry.key.clone();
        let phase = if entry.exit.is_some() { Phase::Ended } else { Phase::Running };
        let running = matches!(phase, Phase::Running);
        let pidfd = if running { entry.process.open() } else { Ok(None) };
        self.insert(entry, phase, pipes, None);
        let watched = pidfd.and_then(|pidfd| {
            let Some(pidfd) = pidfd else { return Ok(None) };
            self.watch(&pidfd, EventSource::Adopted(key.clone()))?;
            Ok(Some(pidfd))
        });
        match watched {
            Ok(pidfd) => {
                let gone = running && pidfd.is_none();
                if let Some(task) = self.tasks.get_mut(&key) {
                    task.adopted = pidfd;
                }
                (Reply::Done, gone)
            }
            Err(error) => {
                self.drop_task(&key);
                (failed(&error), false)
            }
        }
    }

    /// Kills all processes of a task. The waiter gets its reply when none is left.
    fn kill_task(&mut self, key: TaskKey, waiter: Waiter) {
        let Some(task) = self.tasks.get_mut(&key) else {
            // The agent may not know whether its start succeeded, so there may be leftovers.
            self.sweep(&key);
            self.reply(waiter.connection, waiter.request, Reply::UnknownTask);
            return;
        };
        task.waiting.push(waiter);
        self.begin_killing(&key);
    }

    /// Drops a task without processes.
    pub(super) fn drop_task(&mut self, key: &TaskKey) {
        let Some(task) = self.tasks.remove(key) else { return };
        self.killing.remove(key);
        for output in &task.outputs {
            self.pump.remove(output);
        }
    }

    /// Begins to kill every task, if the shutdown includes them.
    pub(super) fn kill_all(&mut self) {
        if !self.shutdown.as_ref().is_some_and(|shutdown| shutdown.kill) {
            return;
        }
        let keys: Vec<TaskKey> = self.tasks.keys().cloned().collect();
        for key in keys {
            if self.killing.insert(key.clone()) {
                self.kill_round(&key);
            }
        }
        for key in self.killing.clone() {
            self.check_killed(&key);
        }
    }
}

/// The path that each step of a sandbox is about, for error messages.
fn steps_of(spec: &SpawnSpec) -> Vec<PathBuf> {
    let steps = spec.sandbox.iter().flat_map(|sandbox| &sandbox.steps);
    steps
        .map(|step| match step {
            // If the source does not exist, it is missing on the host.
            Step::Bind { source, .. } => source.clone(),
            step => step.target().to_owned(),
        })
        .collect()
}

fn stats(task: &Task) -> Reply {
    let cgroup = &task.entry.cgroup;
    let usage = if cgroup.is_none() {
        TaskCgroup::stats_of_tree(task.entry.process.pid).map_err(|error| failed(&error))
    } else {
        Ok(cgroup.stats())
    };
    let log_bytes_dropped = task.outputs.iter().map(|output| output.dropped()).sum();
    usage.map_or_else(|reply| reply, |usage| Reply::Stats(Box::new(TaskUsage { usage, log_bytes_dropped })))
}

fn failed(error: &io::Error) -> Reply {
    Reply::Failed { errno: error.raw_os_error().unwrap_or(libc::EIO) }
}
