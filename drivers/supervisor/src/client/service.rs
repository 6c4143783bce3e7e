use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use orch_failure::ErrorChain;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::launch::{establish, request_upgrade};
use super::{Options, ServiceCommand, pipes};
use crate::error::Error;
use crate::frame;
use crate::frame_stream::FrameStream;
use crate::protocol::{AgentMessage, Reply, Request, SupervisorMessage};
use crate::spec::{ProcessExit, TaskEntry, TaskKey};

/// The time limit for a new supervisor to send its tasks.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts to replace a lost supervisor.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Carries the requests of all [`Handle`](super::Handle)s and replaces a lost supervisor.
///
/// It keeps a copy of every task for the next supervisor: entry, exit status, and duplicates of the read ends of its
/// pipes.
#[derive(Debug)]
pub struct Service {
    options: Options,
    commands: mpsc::Receiver<ServiceCommand>,
    connection: Option<FrameStream>,
    tasks: BTreeMap<TaskKey, AttachedTask>,
    pending: BTreeMap<u64, PendingRequest>,
    next_id: u64,
    /// Tasks whose start was pending when the supervisor was lost.
    uncertain_starts: Vec<TaskKey>,
    closing: bool,
}

#[derive(Debug)]
struct AttachedTask {
    entry: TaskEntry,
    pipes: Vec<OwnedFd>,
    waiters: Vec<oneshot::Sender<Result<ProcessExit, Error>>>,
}

#[derive(Debug)]
struct PendingRequest {
    request: Request,
    /// `None` for requests of the service itself.
    reply_to: Option<oneshot::Sender<Result<Reply, Error>>>,
}

impl Service {
    pub(super) async fn connect(options: Options, commands: mpsc::Receiver<ServiceCommand>) -> Result<Self, Error> {
        let mut service = Self {
            options,
            commands,
            connection: None,
            tasks: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_id: 0,
            uncertain_starts: Vec::new(),
            closing: false,
        };
        service.reconnect().await?;
        Ok(service)
    }

    /// Runs until every handle is dropped, or one of them has shut the supervisor down.
    pub async fn run(mut self) {
        loop {
            let Some(connection) = &mut self.connection else {
                if self.closing {
                    return;
                }
                if let Err(error) = self.reconnect().await
                    && !self.wait_for_retry(&error).await
                {
                    return;
                }
                continue;
            };
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(ServiceCommand::Upgrade { reply_to }) => {
                        drop(reply_to.send(request_upgrade(&self.options).await));
                    }
                    Some(ServiceCommand::Call { request, reply_to }) => {
                        let pipes = self.recover_pipes(&request);
                        self.send(request, pipes, Some(reply_to));
                    }
                    Some(ServiceCommand::Wait { key, reply_to }) => self.wait(key, reply_to),
                    Some(ServiceCommand::Find { key, reply_to }) => drop(reply_to.send(self.find(&key))),
                    None => return,
                },
                frame = connection.next() => match frame.and_then(|(body, fds)| Ok((frame::decode(&body)?, fds))) {
                    Ok((message, fds)) => self.receive(message, fds),
                    Err(error) => self.connection_lost(&error),
                },
            }
        }
    }

    /// The pipes that go with the adoption of an unknown task. Keeps copies of them, as for all tasks.
    fn recover_pipes(&mut self, request: &Request) -> Vec<OwnedFd> {
        let Request::Adopt(entry) = request else { return Vec::new() };
        if self.tasks.contains_key(&entry.key) {
            return Vec::new();
        }
        let pipes = pipes::reopen(entry);
        let copies: io::Result<Vec<OwnedFd>> = pipes.iter().map(OwnedFd::try_clone).collect();
        self.attach((**entry).clone(), copies.unwrap_or_default());
        pipes
    }

    fn wait(&mut self, key: TaskKey, reply_to: oneshot::Sender<Result<ProcessExit, Error>>) {
        // Here and below, the receiver of a reply may be gone: its caller was cancelled.
        match self.tasks.get_mut(&key) {
            None => drop(reply_to.send(Err(Error::UnknownTask(key)))),
            Some(AttachedTask { entry: TaskEntry { exit: Some(status), .. }, .. }) => drop(reply_to.send(Ok(*status))),
            Some(task) => {
                task.waiters.retain(|waiter| !waiter.is_closed());
                task.waiters.push(reply_to);
            }
        }
    }

    fn find(&self, key: &TaskKey) -> Option<Box<TaskEntry>> {
        self.tasks.get(key).map(|task| Box::new(task.entry.clone()))
    }

    fn send(&mut self, request: Request, fds: Vec<OwnedFd>, reply_to: Option<oneshot::Sender<Result<Reply, Error>>>) {
        self.closing |= matches!(request, Request::Shutdown { .. });
        let id = self.next_id;
        self.next_id += 1;
        let body = match frame::encode(&AgentMessage { id, request: request.clone() }) {
            Ok(body) => body,
            Err(error) => {
                if let Some(reply_to) = reply_to {
                    drop(reply_to.send(Err(Error::Protocol(error.to_string()))));
                }
                return;
            }
        };
        let Some(connection) = &mut self.connection else {
            self.pending.insert(id, PendingRequest { request, reply_to });
            return;
        };
        match connection.push(&body, fds) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                if let Some(reply_to) = reply_to {
                    drop(reply_to.send(Err(Error::Protocol(error.to_string()))));
                }
            }
            // Any other failure ends the connection, which the next read reports.
            Ok(()) | Err(_) => drop(self.pending.insert(id, PendingRequest { request, reply_to })),
        }
    }

    fn receive(&mut self, message: SupervisorMessage, fds: Vec<OwnedFd>) {
        match message {
            SupervisorMessage::Reply { id, reply } => self.handle_reply(id, reply, fds),
            SupervisorMessage::Attached(entry) => self.attach(*entry, fds),
            SupervisorMessage::Exited { key, status } => self.exited(&key, status),
        }
    }

    fn handle_reply(&mut self, id: u64, reply: Reply, fds: Vec<OwnedFd>) {
        let Some(pending) = self.pending.remove(&id) else { return };
        match (&pending.request, &reply) {
            (Request::Start(_), Reply::Started { entry, .. }) => self.attach((**entry).clone(), fds),
            (Request::Adopt(entry), Reply::Done) => self.attach((**entry).clone(), Vec::new()),
            (Request::Adopt(entry), Reply::Failed { errno }) => {
                let error = io::Error::from_raw_os_error(*errno);
                warn!(task = %entry.key, %error, "supervisor failed to adopt a task");
                self.exited(&entry.key, ProcessExit::UNKNOWN);
            }
            (Request::Forget { key }, Reply::Done | Reply::UnknownTask) => drop(self.tasks.remove(key)),
            (Request::Shutdown { .. }, Reply::Done) => {
                // The supervisor cleans up before it hangs up. Reply only then.
                self.pending.insert(id, pending);
                return;
            }
            _ => {}
        }
        if let Some(reply_to) = pending.reply_to {
            drop(reply_to.send(Ok(reply)));
        }
    }

    fn attach(&mut self, entry: TaskEntry, pipes: Vec<OwnedFd>) {
        let key = entry.key.clone();
        let exit = entry.exit;
        match self.tasks.get_mut(&key) {
            Some(task) => {
                if !pipes.is_empty() {
                    task.pipes = pipes;
                }
            }
            None => drop(self.tasks.insert(key.clone(), AttachedTask { entry, pipes, waiters: Vec::new() })),
        }
        if let Some(status) = exit {
            self.exited(&key, status);
        }
    }

    fn exited(&mut self, key: &TaskKey, status: ProcessExit) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        // The first status counts: a new supervisor may only know that the task has ended.
        let status = *task.entry.exit.get_or_insert(status);
        for waiter in task.waiters.drain(..) {
            drop(waiter.send(Ok(status)));
        }
    }

    /// Handles a broken connection. Pending starts fail, as their outcome is unknown; all other requests are sent
    /// again.
    fn connection_lost(&mut self, error: &io::Error) {
        self.connection = None;
        if !self.closing {
            warn!(%error, "lost connection to the supervisor");
        }
        let (started, rest) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|(_, pending)| matches!(pending.request, Request::Start(_) | Request::Shutdown { .. }));
        self.pending = rest;
        // Their tasks may be running. The next supervisor kills them first.
        for pending in started.values() {
            if let Request::Start(spec) = &pending.request {
                self.uncertain_starts.push(spec.key.clone());
            }
        }
        self.fail_all(started, "it died before it replied");
    }

    fn fail_all(&self, pending: BTreeMap<u64, PendingRequest>, reason: &str) {
        for (_, PendingRequest { request, reply_to }) in pending {
            let Some(reply_to) = reply_to else { continue };
            let gone = self.closing && matches!(request, Request::Shutdown { .. });
            drop(reply_to.send(if gone { Ok(Reply::Done) } else { Err(Error::Lost { reason: reason.to_owned() }) }));
        }
    }

    /// Connects to a supervisor, passes it the tasks that it does not know, and repeats unanswered requests.
    async fn reconnect(&mut self) -> Result<(), Error> {
        let mut connection = establish(&self.options).await?;
        let id = self.next_id;
        self.next_id += 1;
        let attached = timeout(ATTACH_TIMEOUT, attach_all(&mut connection, id))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let attached = attached.map_err(|source| Error::Connect { socket: self.options.socket.clone(), source })?;
        self.connection = Some(connection);
        let known: Vec<TaskKey> = attached.iter().map(|(entry, _)| entry.key.clone()).collect();
        for (entry, pipes) in attached {
            self.attach(entry, pipes);
        }
        self.hand_over(&known);
        for key in std::mem::take(&mut self.uncertain_starts) {
            self.send(Request::Kill { key }, Vec::new(), None);
        }
        for (_, PendingRequest { request, reply_to }) in std::mem::take(&mut self.pending) {
            // Requests of the service itself were made anew just now.
            if reply_to.is_some() {
                self.send(request, Vec::new(), reply_to);
            }
        }
        Ok(())
    }

    fn hand_over(&mut self, known: &[TaskKey]) {
        let mut handed = Vec::new();
        for task in self.tasks.values().filter(|task| !known.contains(&task.entry.key)) {
            let pipes: io::Result<Vec<OwnedFd>> = task.pipes.iter().map(OwnedFd::try_clone).collect();
            match pipes {
                Ok(pipes) => handed.push((task.entry.clone(), pipes)),
                Err(error) => {
                    let key = &task.entry.key;
                    warn!(task = %key, %error, "passing the pipes of a task to the supervisor failed: output is lost");
                    handed.push((task.entry.clone(), Vec::new()));
                }
            }
        }
        if !handed.is_empty() {
            info!(count = handed.len(), "passing tasks to the new supervisor");
        }
        for (entry, pipes) in handed {
            self.send(Request::Adopt(Box::new(entry)), pipes, None);
        }
    }

    /// Refuses requests until the next attempt is due. Returns false if every handle was dropped.
    async fn wait_for_retry(&mut self, error: &Error) -> bool {
        let reason = ErrorChain(error).to_string();
        warn!(error = reason, "cannot connect to the supervisor");
        let pending = std::mem::take(&mut self.pending);
        self.fail_all(pending, &reason);
        let lost = || Error::Lost { reason: reason.clone() };
        let pause = sleep(RETRY_DELAY);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => return true,
                command = self.commands.recv() => match command {
                    None => return false,
                    Some(ServiceCommand::Wait { key, reply_to }) => self.wait(key, reply_to),
                    Some(ServiceCommand::Find { key, reply_to }) => drop(reply_to.send(self.find(&key))),
                    Some(ServiceCommand::Upgrade { reply_to }) => drop(reply_to.send(Err(lost()))),
                    Some(ServiceCommand::Call { reply_to, .. }) => drop(reply_to.send(Err(lost()))),
                },
            }
        }
    }
}

/// Requests all tasks of the supervisor, with their pipes.
async fn attach_all(connection: &mut FrameStream, id: u64) -> io::Result<Vec<(TaskEntry, Vec<OwnedFd>)>> {
    connection.push(&frame::encode(&AgentMessage { id, request: Request::Attach })?, Vec::new())?;
    let mut attached = Vec::new();
    loop {
        let (body, fds) = connection.next().await?;
        match frame::decode(&body)? {
            SupervisorMessage::Attached(entry) => attached.push((*entry, fds)),
            SupervisorMessage::Reply { .. } => return Ok(attached),
            // Exits are sent only after the reply, and the entries contain earlier ones.
            SupervisorMessage::Exited { .. } => {}
        }
    }
}
