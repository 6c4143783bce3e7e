//! Inputs and actions of a task's state machine.

use orch_driver::{ExitStatus, TaskHandle};
use orch_model::Nanos;
use orch_model::allocation::{Diagnosis, ScheduleOverride, TaskHold};

use crate::alloc::hooks::PrepareError;
use crate::alloc::note::Note;

/// An input of the state machine: a request, or the result of an action.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TaskInput {
    /// Recover the task if it ran before the agent restarted, even if the lifecycle does not permit it to start.
    Restore,
    /// The lifecycle permits the task to start, now and after each restart.
    PermitStart,
    /// A task that it depends on has failed, or was not ready in time.
    DependencyFailed(String),
    /// The hooks succeeded.
    Prepared,
    /// A hook failed.
    PrepareFailed(PrepareError),
    /// Preparation or start was cancelled, because the task is being killed or the agent stops.
    Cancelled,
    /// The driver started the task.
    Started(TaskHandle),
    /// The driver failed to start the task.
    StartFailed { message: String, recoverable: bool, diagnosis: Option<Box<Diagnosis>> },
    /// The driver recovered the task.
    Recovered,
    /// The driver failed to recover the task. `gone` means that it definitely no longer runs.
    RecoverFailed { gone: bool, message: String },
    /// The task's process exited.
    Exited { run: u32, status: ExitStatus },
    /// The driver finished stopping the task: nothing of it runs.
    Stopped { run: u32 },
    /// The driver failed to stop the task.
    StopFailed { run: u32, message: String },
    /// The deadline of [`TaskMachine::deadline`](super::task::TaskMachine::deadline) has passed.
    Timer,
    /// Stop the task for good.
    Kill(KillReason),
    /// Restart the task if it is running.
    Restart { reason: String },
    /// Restart the task because a health check has failed for too long. It counts as a failure for the restart policy.
    RestartUnhealthy { reason: String },
    /// Restart the task because its templates changed, unless it has not read them yet.
    Reload { reason: String },
    /// Restart the task with all others of the allocation, even if it has ended. It waits for a new
    /// [`Self::PermitStart`].
    RestartAll { reason: String },
    /// Pause or resume the task regardless of its schedule, or follow that again.
    OverrideSchedule(ScheduleOverride),
    /// A signal is about to be sent to the task.
    Signaling { signal: String, reason: String },
    /// Add an event to the task's state.
    Note(Note),
    /// A fault of the running task has begun, goes on, or is mended.
    Fault { fault: Box<Diagnosis>, lasts: bool },
    /// The allocation begins or ends its wait for downloads and for its predecessor.
    Staging(bool),
    /// Whether its templates still get services of other namespaces, as they did under an older agent.
    GuessesNamespaces(bool),
    /// The requests that it serves at once.
    RequestLimit(u16),
    /// Hold off restarts and updates, or with `None` end that.
    Hold(Option<Box<TaskHold>>),
}

/// Why a task is killed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum KillReason {
    /// The servers want the allocation to stop.
    Requested,
    /// A new version of the job replaces the allocation. A hold puts this off.
    Replaced,
    /// Another task of the group failed.
    SiblingFailed { task: String },
    /// The group's leader task ended.
    LeaderDead,
    /// The group's main tasks ended.
    MainDead,
    /// The allocation has run for the `max_run_duration` of its group.
    Overdue,
    /// The client has lost its servers for the `stop_on_client_after` of the group.
    Disconnected,
    /// All tasks of the node are being stopped.
    Shutdown,
    /// The machine shuts down. The end is neither stored nor reported, so the task starts again after the boot.
    Interrupted,
    /// The task cannot go on, for example because a template is broken. It counts as failed, with this event.
    Failed(Box<Note>),
}

/// An action that the runner carries out for a task.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TaskAction {
    /// Run the hooks.
    Prepare { run: u32 },
    /// Start the prepared task.
    Start { run: u32 },
    /// Recover the task from its handle.
    Recover(TaskHandle),
    /// Wait for the task's exit.
    Wait { run: u32 },
    /// Stop the task: send its kill signal, and kill it after `timeout`.
    Stop { run: u32, timeout: Nanos },
    /// Restrict the task to cores that no other task has reserved.
    Confine { run: u32 },
    /// Release the driver's resources of an ended run.
    Destroy { run: u32 },
    /// Store the task's state, before it is reported.
    Save,
}

/// The job's settings for stopping a task. They can change while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StopTiming {
    /// Time from the kill signal to the forced kill.
    pub(crate) kill_timeout: Nanos,
    /// Time from the decision to stop to the kill signal.
    pub(crate) shutdown_delay: Nanos,
    /// Whether to skip `shutdown_delay`.
    pub(crate) no_delay: bool,
}

impl StopTiming {
    /// The effective shutdown delay.
    pub(crate) fn delay(&self) -> Nanos {
        if self.no_delay { Nanos::ZERO } else { self.shutdown_delay }
    }
}

impl KillReason {
    /// Whether all tasks of the node stop, so that there is no delay and no poststop task.
    pub(crate) const fn is_of_whole_node(&self) -> bool {
        matches!(self, Self::Shutdown | Self::Interrupted)
    }
}
