//! The event loop of the main thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use orch_host::Warning;
use orch_host::cgroup::CgroupLayout;

use super::connection::AgentConnection;
use super::init::{AfterAgent, AgentProcess, is_forwarded};
use super::pump::Pump;
use super::slots::DescriptorSlots;
use super::spawn::ChildReport;
use super::tasks::{EventSource, Phase, Task, exit_status};
use crate::args::SupervisorArgs;
use crate::protocol::{Reply, SupervisorMessage};
use crate::socket;
use crate::spec::{Lifetime, ProcessExit, TaskKey};

/// The longest delay of a task's exit event until its last output is written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(250);
/// The interval at which killed tasks are checked.
pub(super) const KILL_TICK: Duration = Duration::from_millis(20);
/// The interval at which the pump is checked while it has pipes.
const PUMP_TICK: Duration = Duration::from_secs(1);
/// The interval at which pipes are drained while the pump is stalled.
const DRAIN_TICK: Duration = Duration::from_millis(50);
/// The time after which a supervisor without agent and tasks ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

// Epoll tokens.
const LISTENER: u64 = 0;
const SIGNALS: u64 = 1;
const PUMP: u64 = 2;
const FIRST_FREE: u64 = 3;

/// The state of the main thread.
pub(super) struct Supervisor {
    pub(super) args: SupervisorArgs,
    /// The agent, if this process is process 1 of its container.
    pub(super) agent: Option<AgentProcess>,
    pub(super) layout: CgroupLayout,
    pub(super) pump: Pump,
    /// Boxed, because a third to a half of a map's slots are empty.
    pub(super) tasks: BTreeMap<TaskKey, Box<Task>>,
    /// The tasks that are children of this process, by pid.
    pub(super) children: BTreeMap<i32, TaskKey>,
    /// The tasks that are being killed.
    pub(super) killing: BTreeSet<TaskKey>,
    /// The tasks in [`Phase::Flushing`], with their deadlines.
    flushing: BTreeMap<TaskKey, Instant>,
    pub(super) null: File,
    pub(super) slots: DescriptorSlots,
    pub(super) lock: File,
    pub(super) listener: UnixListener,
    pub(super) connections: BTreeMap<u64, AgentConnection>,
    pub(super) shutdown: Option<Shutdown>,
    /// The program to execute, if an upgrade was requested.
    pub(super) upgrade: Option<PathBuf>,
    sources: BTreeMap<u64, EventSource>,
    epoll: Epoll,
    signals: SignalFd,
    next_token: u64,
    without_agent_since: Instant,
    stalled: bool,
    /// The time of the last check of killed tasks.
    pub(super) killing_checked: Instant,
}

/// A shutdown in progress.
#[derive(Debug)]
pub(super) struct Shutdown {
    /// Whether tasks are killed first.
    pub(super) kill: bool,
    /// The connection and request that get a reply when the shutdown is complete.
    pub(super) reply_to: Option<(u64, u64)>,
}

/// The parts that a supervisor is made of.
pub(super) struct SupervisorParts {
    pub(super) args: SupervisorArgs,
    pub(super) agent: Option<AgentProcess>,
    pub(super) layout: CgroupLayout,
    pub(super) pump: Pump,
    pub(super) null: File,
    pub(super) slots: DescriptorSlots,
    pub(super) lock: File,
    pub(super) listener: UnixListener,
    pub(super) signals: SignalFd,
}

impl Supervisor {
    pub(super) fn new(parts: SupervisorParts) -> io::Result<Self> {
        let SupervisorParts { args, agent, layout, pump, null, slots, lock, listener, signals } = parts;
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, LISTENER))?;
        epoll.add(&signals, EpollEvent::new(EpollFlags::EPOLLIN, SIGNALS))?;
        epoll.add(pump.notices(), EpollEvent::new(EpollFlags::EPOLLIN, PUMP))?;
        Ok(Self {
            args,
            agent,
            layout,
            pump,
            tasks: BTreeMap::new(),
            children: BTreeMap::new(),
            killing: BTreeSet::new(),
            flushing: BTreeMap::new(),
            null,
            slots,
            lock,
            listener,
            connections: BTreeMap::new(),
            shutdown: None,
            upgrade: None,
            sources: BTreeMap::new(),
            epoll,
            signals,
            next_token: FIRST_FREE,
            without_agent_since: Instant::now(),
            stalled: false,
            killing_checked: Instant::now(),
        })
    }

    /// Runs until the shutdown is complete.
    pub(super) fn run(&mut self) -> io::Result<()> {
        let mut events = [EpollEvent::empty(); 128];
        self.reap();
        loop {
            let count = match self.epoll.wait(&mut events, self.timeout()) {
                Ok(count) => count,
                Err(Errno::EINTR) => 0,
                Err(errno) => return Err(errno.into()),
            };
            for event in events.iter().take(count) {
                self.dispatch(event.data());
            }
            self.tick();
            self.flush_connections();
            self.upgrade_if_requested();
            if self.is_shut_down() {
                return Ok(());
            }
        }
    }

    fn dispatch(&mut self, token: u64) {
        match token {
            LISTENER => self.accept(),
            SIGNALS => self.take_signals(),
            PUMP => {
                for key in self.pump.flushed() {
                    self.flushed(&key);
                }
            }
            token => match self.sources.get(&token).cloned() {
                Some(EventSource::Agent(id)) => self.read_requests(id),
                Some(EventSource::ChildReport(key)) => self.read_report(&key),
                Some(EventSource::Adopted(key)) => {
                    self.unwatch_adopted(token, &key);
                    self.first_process_ended(&key, ProcessExit::UNKNOWN);
                }
                // The source was removed earlier in the same round.
                None => {}
            },
        }
    }

    fn timeout(&self) -> EpollTimeout {
        let now = Instant::now();
        let mut next: Option<Duration> = None;
        let mut at_most = |limit: Duration| next = Some(next.map_or(limit, |next| next.min(limit)));
        if !self.killing.is_empty() || self.shutdown.is_some() {
            at_most(KILL_TICK);
        }
        if self.pump.is_in_use() {
            at_most(if self.stalled { DRAIN_TICK } else { PUMP_TICK });
        }
        if let Some(deadline) = self.flushing.values().min() {
            at_most(deadline.saturating_duration_since(now));
        }
        if let Some(due) = self.agent.as_ref().and_then(|agent| agent.due_in(now)) {
            at_most(due);
        }
        if let Some(limit) = self.time_without_agent() {
            at_most((self.without_agent_since + limit).saturating_duration_since(now));
        }
        // Rounded up, because a wake-up just before the deadline would be useless.
        let timeout = next.map(|next| next + Duration::from_millis(1));
        timeout.map_or(EpollTimeout::NONE, |timeout| EpollTimeout::try_from(timeout).unwrap_or(EpollTimeout::MAX))
    }

    fn tick(&mut self) {
        self.stalled = self.pump.drain_while_stalled();
        let now = Instant::now();
        let late = self.flushing.iter().filter(|(_, deadline)| **deadline <= now);
        let late: Vec<TaskKey> = late.map(|(key, _)| key.clone()).collect();
        for key in late {
            self.flushed(&key);
        }
        self.check_killing();
        self.check_agent(now);
        if self.shutdown.is_none()
            && self.time_without_agent().is_some_and(|limit| self.without_agent_since + limit <= now)
        {
            self.shutdown =
                Some(Shutdown { kill: matches!(self.args.lifetime, Lifetime::StopsWithAgent { .. }), reply_to: None });
            self.kill_all();
        }
    }

    /// The time that the supervisor continues without an agent; `None` if it has one or has no limit.
    fn time_without_agent(&self) -> Option<Duration> {
        // Process 1 of a container ends with its agent.
        let with_agent = self.agent.is_some() || self.connections.values().any(|connection| connection.greeted);
        if with_agent || self.shutdown.is_some() {
            return None;
        }
        match &self.args.lifetime {
            Lifetime::StopsWithAgent { grace, .. } => Some(*grace),
            Lifetime::Outlives => self.tasks.is_empty().then_some(IDLE_TIMEOUT),
        }
    }

    /// Whether the shutdown is complete: all tasks are killed if requested, and all replies are sent.
    fn is_shut_down(&mut self) -> bool {
        let Some(shutdown) = &mut self.shutdown else { return false };
        if shutdown.kill && !self.killing.is_empty() {
            return false;
        }
        if let Some((connection, request)) = shutdown.reply_to.take() {
            self.reply(connection, request, Reply::Done);
            self.flush_connections();
        }
        self.connections.values().all(AgentConnection::is_flushed)
    }

    pub(super) fn watch(&mut self, fd: &impl AsFd, source: EventSource) -> io::Result<u64> {
        let token = self.next_token;
        self.epoll.add(fd, EpollEvent::new(EpollFlags::EPOLLIN, token))?;
        self.next_token += 1;
        self.sources.insert(token, source);
        Ok(token)
    }

    pub(super) fn unwatch(&mut self, token: u64, fd: &impl AsFd) {
        self.sources.remove(&token);
        // Fails only if the descriptor was not registered.
        let _unregistered = self.epoll.delete(fd);
    }

    fn unwatch_adopted(&mut self, token: u64, key: &TaskKey) {
        match self.tasks.get(key).and_then(|task| task.adopted.as_ref()?.as_fd().try_clone_to_owned().ok()) {
            Some(pidfd) => self.unwatch(token, &pidfd),
            None => drop(self.sources.remove(&token)),
        }
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            let ours = socket::peer_uid(&stream).is_ok_and(|uid| uid == socket::own_uid());
            if !ours || stream.set_nonblocking(true).is_err() {
                continue;
            }
            let id = self.next_token;
            if let Ok(token) = self.watch(&stream, EventSource::Agent(id)) {
                self.connections.insert(id, AgentConnection::new(stream, token));
            }
        }
    }

    pub(super) fn hang_up(&mut self, id: u64) {
        let Some(connection) = self.connections.remove(&id) else { return };
        let socket: io::Result<OwnedFd> = connection.socket().try_clone_to_owned();
        if let Ok(socket) = socket {
            self.unwatch(connection.token, &socket);
        }
        if !self.connections.values().any(|connection| connection.greeted) {
            self.without_agent_since = Instant::now();
        }
    }

    /// Closes connections that only requested an upgrade. This tells the agent that the upgrade was tried.
    pub(super) fn hang_up_ungreeted(&mut self) {
        let ungreeted = self.connections.iter().filter(|(_, connection)| !connection.greeted);
        let ungreeted: Vec<u64> = ungreeted.map(|(id, _)| *id).collect();
        for id in ungreeted {
            self.hang_up(id);
        }
    }

    fn flush_connections(&mut self) {
        let mut broken = Vec::new();
        for (id, connection) in &mut self.connections {
            let Ok(done) = connection.flush() else {
                broken.push(*id);
                continue;
            };
            // EPOLLOUT is only requested while output is queued: a writable socket would wake the loop all the time.
            if connection.waits_to_write == done {
                let flags = if done { EpollFlags::EPOLLIN } else { EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT };
                let mut event = EpollEvent::new(flags, connection.token);
                if self.epoll.modify(connection.socket(), &mut event).is_ok() {
                    connection.waits_to_write = !done;
                }
            }
        }
        for id in broken {
            self.hang_up(id);
        }
    }

    fn take_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            let number = i32::try_from(signal.ssi_signo).unwrap_or(0);
            if let Some(agent) = &mut self.agent {
                if is_forwarded(number) {
                    agent.signal(number);
                }
            } else if number == Signal::SIGTERM as i32 && self.shutdown.is_none() {
                let kill = matches!(self.args.lifetime, Lifetime::StopsWithAgent { .. });
                self.shutdown = Some(Shutdown { kill, reply_to: None });
                self.kill_all();
            }
        }
        // Several signals of one kind may be reported as one, so all children are checked each time.
        self.reap();
    }

    /// Reaps all children that have ended: tasks, and orphans that were reparented to this process.
    pub(super) fn reap(&mut self) {
        loop {
            let mut raw = 0;
            // SAFETY: the status is written to an integer that outlives the call.
            let pid = unsafe { libc::waitpid(-1, &raw mut raw, libc::WNOHANG) };
            if pid <= 0 {
                return;
            }
            if let Some(key) = self.children.remove(&pid) {
                let status = self.tasks.get(&key).map_or(exit_status(raw), |task| task.status_of(raw));
                self.first_process_ended(&key, status);
            } else if self.agent.as_ref().is_some_and(|agent| agent.has_pid(pid)) {
                self.agent_ended(raw);
            }
        }
    }

    fn agent_ended(&mut self, raw: i32) {
        let tasks_run = self.tasks.values().any(|task| !task.has_ended());
        let Some(agent) = &mut self.agent else { return };
        match agent.ended(raw, tasks_run) {
            AfterAgent::Restart => {}
            AfterAgent::EndContainer => self.end_container(),
        }
    }

    /// Ends the container: asks all tasks to stop, and later kills them if they take too long.
    fn end_container(&mut self) {
        let Some(agent) = &mut self.agent else { return };
        agent.end_container(Instant::now());
        for task in self.tasks.values() {
            // If this fails, the task is killed later.
            let _killed_later = task.signal(libc::SIGTERM);
        }
    }

    /// Restarts an agent that died, and shuts down when the container has ended.
    fn check_agent(&mut self, now: Instant) {
        let tasks_run = self.tasks.values().any(|task| !task.has_ended());
        let Some(agent) = &mut self.agent else { return };
        agent.start_if_due(now);
        match agent.kill_at {
            None if agent.has_stopped() => self.end_container(),
            Some(at) if self.shutdown.is_none() && (at <= now || !tasks_run) => {
                self.shutdown = Some(Shutdown { kill: true, reply_to: None });
                self.kill_all();
            }
            None | Some(_) => {}
        }
    }

    pub(super) fn first_process_ended(&mut self, key: &TaskKey, mut status: ProcessExit) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        // The kernel may have killed only a child, which the task survived. So a successful exit is never an OOM kill.
        status.oom_killed = !status.success() && task.entry.cgroup.oom_kills() > 0;
        match &mut task.phase {
            Phase::Starting(starting) => {
                // The child's report decides whether the start failed or the task ran and exited.
                starting.ended = Some(status);
                self.read_report(key);
            }
            Phase::Running => {
                // The exit is reported after the last output, so that the log is complete when the task is seen to end.
                task.phase = Phase::Flushing(status);
                self.flushing.insert(key.clone(), Instant::now() + FLUSH_TIMEOUT);
                if task.outputs.is_empty() {
                    self.flushed(key);
                } else {
                    self.pump.flush(key.clone(), &task.outputs);
                }
            }
            Phase::Flushing(_) | Phase::Ended | Phase::Leftover => {}
        }
    }

    /// Called when the last output of an ended task is in its log, or at its deadline. Reports the exit to all agents.
    fn flushed(&mut self, key: &TaskKey) {
        self.flushing.remove(key);
        let Some(task) = self.tasks.get_mut(key) else { return };
        let Phase::Flushing(status) = task.phase else { return };
        task.phase = Phase::Ended;
        task.entry.exit = Some(status);
        let message = SupervisorMessage::Exited { key: key.clone(), status };
        for connection in self.connections.values_mut().filter(|connection| connection.attached) {
            // A message this small always fits. A broken connection is noticed when it is flushed.
            let _queued = connection.send(&message, Vec::new());
        }
        self.check_killed(key);
    }

    fn read_report(&mut self, key: &TaskKey) {
        let Some(Phase::Starting(starting)) = self.tasks.get_mut(key).map(|task| &mut task.phase) else { return };
        loop {
            let mut bytes = [0; ChildReport::SIZE];
            match nix::unistd::read(&starting.report, &mut bytes) {
                Ok(0) => break,
                Ok(_) => match ChildReport::decode(&bytes) {
                    Some(report @ ChildReport { fatal: true, .. }) => starting.failure = Some(report),
                    Some(ChildReport { stage, errno, fatal: false, step: _ }) => {
                        starting.warnings.push(Warning::without_path(stage.to_string(), errno));
                    }
                    None => {}
                },
                Err(Errno::EINTR) => {}
                // The pipe is still open: the child has not executed its program yet.
                Err(Errno::EAGAIN) => return,
                Err(_) => break,
            }
        }
        self.started(key);
    }

    pub(super) fn reply(&mut self, connection: u64, id: u64, reply: Reply) {
        self.reply_with(connection, id, reply, Vec::new());
    }

    pub(super) fn reply_with(&mut self, connection: u64, id: u64, reply: Reply, fds: Vec<OwnedFd>) {
        // The agent may have gone. The next agent gets the result when it attaches.
        let Some(connection) = self.connections.get_mut(&connection) else { return };
        if let Err(error) = connection.send(&SupervisorMessage::Reply { id, reply }, fds) {
            let errno = error.raw_os_error().unwrap_or(libc::EMSGSIZE);
            // The reply was too large. This one takes a few bytes.
            let _queued = connection.send(&SupervisorMessage::Reply { id, reply: Reply::Failed { errno } }, Vec::new());
        }
    }
}
