//! The agent's side: a cheap handle, and the service that carries its requests and replaces a lost supervisor.

mod former;
mod init;
mod launch;
mod pipes;
mod service;

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use orch_driver::{ExecSession, ExecSpec};
use orch_host::limits::OriginalLimits;
use tokio::sync::{mpsc, oneshot};

use crate::args::SupervisorArgs;
use crate::enter;
use crate::error::{Error, StartError};
use crate::protocol::{Reply, Request};
use crate::spec::{Lifetime, ProcessExit, SpawnSpec, Started, TaskEntry, TaskKey, TaskUsage};
pub use init::speak_with_init;
pub use service::Service;

/// How the agent reaches the supervisor, and starts it.
#[derive(Debug, Clone)]
pub struct Options {
    /// The path of the socket, in the agent's data directory. If it is too long for a socket address, an abstract name
    /// derived from it is used instead. The lock file is `<socket>.lock` in both cases.
    pub socket: PathBuf,
    /// The program that runs as supervisor.
    pub exe: PathBuf,
    /// Arguments before the supervisor's own, for example `["supervisor"]`.
    pub args: Vec<OsString>,
    /// The name of this node's control group.
    pub node_mark: String,
    /// The control group above it, for example `orch`.
    pub cgroup_parent: String,
    pub lifetime: Lifetime,
    /// The resource limits of tasks, captured before the agent raised its own.
    pub limits: OriginalLimits,
}

impl Options {
    /// The command line for a new supervisor.
    fn supervisor_args(&self) -> SupervisorArgs {
        let Self { socket, exe: _, args: _, node_mark, cgroup_parent, lifetime, limits } = self.clone();
        SupervisorArgs { socket, node_mark, cgroup_parent, lifetime, limits, resume: None }
    }
}

/// The agent's handle of the supervisor. Cheap to clone. The [`Service`] ends when the last handle is dropped.
///
/// Calls wait while a lost supervisor is being replaced, and fail with [`Error::Lost`] if that takes more than 10
/// seconds.
#[derive(Debug, Clone)]
pub struct Handle {
    commands: mpsc::Sender<ServiceCommand>,
    program: Arc<enter::HelperProgram>,
}

#[derive(Debug)]
pub(crate) enum ServiceCommand {
    Call { request: Request, reply_to: oneshot::Sender<Result<Reply, Error>> },
    Wait { key: TaskKey, reply_to: oneshot::Sender<Result<ProcessExit, Error>> },
    Find { key: TaskKey, reply_to: oneshot::Sender<Option<Box<TaskEntry>>> },
    Upgrade { reply_to: oneshot::Sender<Result<(), Error>> },
}

impl Handle {
    /// Connects to the running supervisor, or starts one, and fetches its tasks.
    ///
    /// The caller must run the returned [`Service`], which carries out all calls.
    pub async fn connect(options: Options) -> Result<(Self, Service), Error> {
        if !options.socket.exists() {
            let (socket, node_mark) = (options.socket.clone(), options.node_mark.clone());
            let _cannot_fail = tokio::task::spawn_blocking(move || former::end_former(&socket, &node_mark)).await;
        }
        // A small queue is enough: replies take milliseconds, and callers wait while it is full.
        let (commands, queue) = mpsc::channel(64);
        let program = Arc::new(enter::HelperProgram { exe: options.exe.clone(), limits: options.limits.clone() });
        let service = Service::connect(options, queue).await?;
        Ok((Self { commands, program }, service))
    }

    /// Runs a command inside the task `entry`: as its user, in its control groups and namespaces. Dropping the session
    /// kills the command.
    ///
    /// In a sandboxed task, every system call of the command passes `filter`. The program in [`Options::exe`] has to
    /// run [`enter::main`](crate::enter::main) when its first argument is [`enter::MODE`](crate::enter::MODE).
    ///
    /// # Errors
    /// Fails if the task has ended or the command cannot be executed.
    pub async fn enter(
        &self,
        entry: &TaskEntry,
        spec: ExecSpec,
        filter: Vec<u64>,
    ) -> Result<ExecSession, orch_driver::Error> {
        enter::open(&self.program, entry, spec, filter).await
    }

    /// Starts a task and returns when its program has been executed.
    ///
    /// A key is used only once: do not repeat a successful start. After [`StartError::Lost`], start the same key again.
    pub async fn start(&self, spec: SpawnSpec) -> Result<Started, StartError> {
        let key = spec.key.clone();
        let request = Request::Start(Box::new(spec));
        let reply = match self.call(request).await {
            Err(Error::Lost { .. }) => return Err(StartError::Lost),
            reply => reply?,
        };
        match reply {
            Reply::Started { entry, warnings } => {
                Ok(Started { process: entry.process.clone(), warnings, entry: *entry })
            }
            Reply::NotStarted { stage, errno, detail } => {
                Err(StartError::Stage { stage, detail, source: io::Error::from_raw_os_error(errno) })
            }
            Reply::ZeroByte { what } => Err(StartError::ZeroByte { what }),
            Reply::Exists => Err(StartError::Exists(key)),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Takes over a task from its stored entry, after agent and supervisor have both died.
    ///
    /// Its output goes to its log again, but its exit code will be unknown. Returns false if the process has ended;
    /// the supervisor then knows the task as ended. Tasks that it knows already do not change. May be repeated.
    pub async fn adopt(&self, entry: TaskEntry) -> Result<bool, Error> {
        let running = entry.process.is_running();
        match self.call(Request::Adopt(Box::new(entry))).await? {
            Reply::Done | Reply::Exists => Ok(running),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits for the end of a task. Returns immediately if it has ended, any number of times until it is forgotten.
    pub async fn wait(&self, task: &TaskKey) -> Result<ProcessExit, Error> {
        let (reply_to, reply) = oneshot::channel();
        self.commands.send(ServiceCommand::Wait { key: task.clone(), reply_to }).await.map_err(|_| Error::Closed)?;
        reply.await.map_err(|_| Error::Closed)?
    }

    /// Sends a signal to the process group of a task. It may arrive twice if the supervisor is lost meanwhile.
    pub async fn signal(&self, task: &TaskKey, signal: i32) -> Result<(), Error> {
        self.done("signalling", task, Request::Signal { key: task.clone(), signal }).await
    }

    /// Kills every process of a task, including daemons that it left, and returns when none is running. May be
    /// repeated.
    pub async fn kill(&self, task: &TaskKey) -> Result<(), Error> {
        self.done("killing", task, Request::Kill { key: task.clone() }).await
    }

    /// Every task that has not been forgotten, running or ended.
    pub async fn list(&self) -> Result<Vec<TaskEntry>, Error> {
        match self.call(Request::List).await? {
            Reply::Tasks(tasks) => Ok(tasks),
            other => Err(unexpected(&other)),
        }
    }

    /// The entry of a task that has not been forgotten. The agent knows it without asking the supervisor.
    pub async fn find(&self, task: &TaskKey) -> Result<Option<TaskEntry>, Error> {
        let (reply_to, reply) = oneshot::channel();
        self.commands.send(ServiceCommand::Find { key: task.clone(), reply_to }).await.map_err(|_| Error::Closed)?;
        Ok(reply.await.map_err(|_| Error::Closed)?.map(|entry| *entry))
    }

    /// Kills and removes every control group of this node that belongs to no known task, and returns their names.
    ///
    /// They are left over from tasks whose agent and supervisor have both died. Call this only after all tasks have
    /// been adopted. The groups disappear within seconds after it returns.
    pub async fn sweep(&self) -> Result<Vec<String>, Error> {
        match self.call(Request::Sweep).await? {
            Reply::Swept(names) => Ok(names),
            other => Err(unexpected(&other)),
        }
    }

    /// Forgets a task: kills what is left of it, writes its last output to the log, and removes its control group.
    ///
    /// Pending calls of [`wait`](Self::wait) get its status first. Returns false if the task is unknown, and then
    /// nothing of it is left. May be repeated.
    pub async fn forget(&self, task: &TaskKey) -> Result<bool, Error> {
        match self.done("forgetting", task, Request::Forget { key: task.clone() }).await {
            Ok(()) => Ok(true),
            Err(Error::UnknownTask(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Restricts a task to the CPUs in `cpus`, for example `0-3,8`. Has no effect on a task without a control group.
    pub async fn confine(&self, task: &TaskKey, cpus: String) -> Result<(), Error> {
        self.done("confining", task, Request::Confine { key: task.clone(), cpus }).await
    }

    /// The present resource usage of a task.
    pub async fn stats(&self, task: &TaskKey) -> Result<TaskUsage, Error> {
        match self.call(Request::Stats { key: task.clone() }).await? {
            Reply::Stats(stats) => Ok(*stats),
            Reply::UnknownTask => Err(Error::UnknownTask(task.clone())),
            other => Err(unexpected(&other)),
        }
    }

    /// Stops the supervisor, with all its tasks or without. Tasks that stay lose their pipes when this agent ends too.
    pub async fn shutdown(self, kill_tasks: bool) -> Result<(), Error> {
        match self.call(Request::Shutdown { kill_tasks }).await? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Makes the supervisor execute the program in [`Options::exe`]. Its process id, children and tasks stay the same.
    ///
    /// Connecting to a supervisor of another protocol version does this automatically. If the program cannot be
    /// executed, the old one continues.
    pub async fn upgrade(&self) -> Result<(), Error> {
        let (reply_to, reply) = oneshot::channel();
        self.commands.send(ServiceCommand::Upgrade { reply_to }).await.map_err(|_| Error::Closed)?;
        reply.await.map_err(|_| Error::Closed)?
    }

    async fn done(&self, action: &'static str, key: &TaskKey, request: Request) -> Result<(), Error> {
        match self.call(request).await? {
            Reply::Done => Ok(()),
            Reply::UnknownTask => Err(Error::UnknownTask(key.clone())),
            Reply::NotRunning => Err(Error::NotRunning(key.clone())),
            Reply::Failed { errno } => {
                Err(Error::System { action, key: key.clone(), source: io::Error::from_raw_os_error(errno) })
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn call(&self, request: Request) -> Result<Reply, Error> {
        let (reply_to, reply) = oneshot::channel();
        self.commands.send(ServiceCommand::Call { request, reply_to }).await.map_err(|_| Error::Closed)?;
        reply.await.map_err(|_| Error::Closed)?
    }
}

fn unexpected(reply: &Reply) -> Error {
    Error::Protocol(format!("unexpected reply {reply:?}"))
}
