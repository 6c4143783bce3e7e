//! The handle of a runner, and the commands it accepts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orch_api::allocation::AllocHoldRequest;
use orch_api::service::CheckResult;
use orch_client_rules::succession::PreviousAlloc;
use orch_driver::{Driver, TaskId};
use orch_model::allocation::{ScheduleOverride, SchedulePause, TaskHold};
use orch_model::{Allocation, Nanos};
use tokio::sync::{mpsc, oneshot, watch};

use super::machine::{KillReason, TaskInput};

/// How long a runner may take to reply to a command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The desired state of an allocation. Only the latest value counts.
#[derive(Debug, Clone)]
pub(super) struct DesiredAlloc {
    pub(super) alloc: Arc<Allocation>,
    pub(super) stop: Option<KillReason>,
    pub(super) start: StartGate,
}

impl DesiredAlloc {
    /// Records a request to stop. The first one counts, but any other overrides an update, which a hold can put off.
    fn request_stop(&mut self, reason: KillReason) -> bool {
        // The end of the machine cuts short a stop that is under way.
        let overrides = |known: &KillReason| *known == KillReason::Replaced || reason == KillReason::Interrupted;
        let is_new = self.stop.as_ref().is_none_or(|known| *known != reason && overrides(known));
        if is_new {
            self.stop = Some(reason);
        }
        is_new
    }
}

/// Whether an allocation that is being staged may begin once its downloads are complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StartGate {
    Closed,
    /// With the allocation whose data it takes over.
    Open(Option<PreviousAlloc>),
}

/// A validated request to hold off restarts and updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HoldRequest {
    pub(super) reason: String,
    pub(super) duration: Nanos,
}

impl HoldRequest {
    /// The error says what is wrong with the request.
    pub(crate) fn parse(request: &AllocHoldRequest) -> Result<Self, String> {
        let duration = request.duration.parse().unwrap_or_default();
        TaskHold::check(&request.reason, duration).map(|()| Self { reason: request.reason.clone(), duration })
    }
}

/// A command for a running allocation.
#[derive(Debug)]
pub(crate) enum AllocCommand {
    /// Restarts the named task, or all running ones. With `dead`, restarts the whole allocation from its first
    /// lifecycle stage, including tasks that have ended.
    Restart { task: Option<String>, dead: bool, reply: oneshot::Sender<Result<(), TaskRequestError>> },
    /// Sends a signal to the named task, or to all running ones.
    Signal { task: Option<String>, signal: String, reply: oneshot::Sender<Result<(), TaskRequestError>> },
    /// Overrides the schedule of a task. Returns whether it is paused.
    OverrideSchedule {
        task: String,
        wanted: ScheduleOverride,
        reply: oneshot::Sender<Result<SchedulePause, TaskRequestError>>,
    },
    /// Sets or ends the hold of the named task, or of all running ones.
    Hold { task: Option<String>, hold: Option<HoldRequest>, reply: oneshot::Sender<Result<(), TaskRequestError>> },
    /// The latest results of the health checks.
    CheckResults { reply: oneshot::Sender<Vec<CheckResult>> },
    /// Lists the running tasks.
    RunningTasks { reply: oneshot::Sender<Vec<RunningTask>> },
    /// Returns the named task for running a command in it.
    ExecTarget { task: String, reply: oneshot::Sender<Result<ExecTarget, TaskRequestError>> },
    /// Passes an input to the state machine of every task.
    AllTasks(TaskInput),
    /// Adds an event about the group.
    NoteProblem(String),
    /// Records how many requests a task serves at once.
    SetRequestLimit { task: String, limit: u16 },
}

/// A running task.
#[derive(Debug)]
pub(crate) struct RunningTask {
    pub(crate) id: TaskId,
    pub(crate) driver: Arc<dyn Driver>,
}

/// A running task with its environment.
#[derive(Debug)]
pub(crate) struct ExecTarget {
    pub(crate) task: RunningTask,
    pub(crate) env: BTreeMap<String, String>,
}

/// Why a request concerning the tasks of an allocation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TaskRequestError {
    #[error("Could not find task named: {0}")]
    UnknownTask(String),
    #[error("Task not running")]
    NotRunning,
    #[error("task {0:?} has no schedule, so it cannot be paused")]
    NoSchedule(String),
    #[error("it is too late for a hold: the allocation is stopping")]
    Stopping,
    #[error("Allocation is not running")]
    AllocEnded,
    #[error("{0}")]
    Driver(String),
    #[error("the allocation did not respond in time")]
    Timeout,
}

/// Access to a runner from the rest of the agent; cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RunnerHandle {
    pub(super) desired: Arc<watch::Sender<DesiredAlloc>>,
    pub(super) commands: mpsc::Sender<Box<AllocCommand>>,
    pub(super) is_downloading: Arc<AtomicBool>,
}

impl RunnerHandle {
    /// Replaces the desired allocation, and stops it if there is a reason. An earlier request to stop stays in force.
    ///
    /// The runner sees both at once. With a stopped allocation and no request to stop, it reports that it stands in,
    /// and the servers list its services again.
    pub(crate) fn update(&self, alloc: Arc<Allocation>, stop: Option<KillReason>) {
        self.desired.send_modify(|desired| {
            desired.alloc = alloc;
            if let Some(reason) = stop {
                desired.request_stop(reason);
            }
        });
    }

    /// Whether the allocation is staged, with incomplete or failed downloads. An update follows each change.
    pub(crate) fn is_downloading(&self) -> bool {
        self.is_downloading.load(Ordering::Acquire)
    }

    /// Whether the runner was told to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.desired.borrow().stop.is_some()
    }

    /// Lets an allocation that is being staged begin, with the data of `previous`.
    pub(crate) fn open_gate(&self, previous: Option<PreviousAlloc>) {
        self.desired.send_modify(|desired| desired.start = StartGate::Open(previous));
    }

    /// Stops the allocation. Returns `false` if it was told to stop before.
    pub(crate) fn stop(&self, reason: KillReason) -> bool {
        self.desired.send_if_modified(|desired| desired.request_stop(reason))
    }

    /// Sends a command and waits for the reply.
    pub(crate) async fn request<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> AllocCommand,
    ) -> Result<T, TaskRequestError> {
        let (reply, response) = oneshot::channel();
        let exchange = async {
            self.commands.send(Box::new(command(reply))).await.ok()?;
            response.await.ok()
        };
        let response = tokio::time::timeout(REPLY_TIMEOUT, exchange).await;
        response.map_err(|_elapsed| TaskRequestError::Timeout)?.ok_or(TaskRequestError::AllocEnded)
    }

    /// Adds an event about the group. It is dropped if the runner is overloaded.
    pub(crate) fn note_problem(&self, message: String) {
        let _full_or_ended = self.commands.try_send(Box::new(AllocCommand::NoteProblem(message)));
    }

    /// It is dropped if the runner is overloaded.
    pub(crate) fn set_request_limit(&self, task: String, limit: u16) {
        let _full_or_ended = self.commands.try_send(Box::new(AllocCommand::SetRequestLimit { task, limit }));
    }

    /// Passes an input to all tasks. It is dropped if the runner is overloaded.
    pub(crate) fn notify_tasks(&self, input: TaskInput) {
        let _full_or_ended = self.commands.try_send(Box::new(AllocCommand::AllTasks(input)));
    }
}
