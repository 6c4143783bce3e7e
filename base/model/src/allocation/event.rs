//! Task events. They are stored as codes; the API renders their texts.

use serde::{Deserialize, Serialize};

use super::{Diagnosis, EventCode};
use crate::time::{Nanos, Timestamp};

/// An event of a task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskEvent {
    /// Time of the event, by the client's clock.
    pub time: Timestamp,
    /// Type and details.
    pub kind: EventKind,
    /// Its cause, if its type does not say all that a program needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<Box<Diagnosis>>,
}

impl TaskEvent {
    pub const fn new(time: Timestamp, kind: EventKind) -> Self {
        Self { time, kind, diagnosis: None }
    }

    /// The code of its diagnosis.
    pub fn code(&self) -> Option<EventCode> {
        self.diagnosis.as_ref().map(|diagnosis| diagnosis.code)
    }
}

/// Type of a task event, with its details.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The client received the task.
    Received,
    /// The task directory is being created.
    BuildingTaskDir,
    /// A step of the setup.
    TaskSetup(Box<str>),
    /// The artifacts are being downloaded.
    DownloadingArtifacts,
    /// An artifact could not be downloaded.
    FailedArtifactDownload(Box<str>),
    /// A template waits for data or failed.
    Template(Box<str>),
    /// The task started.
    Started,
    /// A message of the driver, such as the progress of an image download.
    Driver(Box<str>),
    /// The driver could not start the task.
    DriverFailure(Box<str>),
    /// The setup failed.
    SetupFailure(Box<str>),
    /// The task is not valid on this node.
    FailedValidation(Box<str>),
    /// The task ended.
    Terminated(Box<Termination>),
    /// The task will be restarted after `delay`.
    Restarting {
        /// The reason.
        reason: Box<str>,
        /// Delay before the restart.
        delay: Nanos,
    },
    /// The task will not be restarted.
    NotRestarting(Box<str>),
    /// A restart was requested.
    RestartSignaled(Box<str>),
    /// A signal is being sent to the task.
    Signaling {
        /// Name of the signal.
        signal: Box<str>,
        /// The reason.
        reason: Box<str>,
    },
    /// The task is being stopped, and will be killed after `timeout`.
    Killing {
        /// Time until the forced kill.
        timeout: Nanos,
    },
    /// The shutdown delay has begun: the services are deregistered, the task still runs.
    WaitingForShutdownDelay {
        /// Length of the delay.
        delay: Nanos,
    },
    /// The shutdown delay is skipped.
    SkippingShutdownDelay {
        /// Length of the skipped delay.
        delay: Nanos,
    },
    /// The task was killed. The text is the error, or empty.
    Killed(Box<str>),
    /// Another task of the group failed.
    SiblingFailed {
        /// Name of the failed task.
        task: Box<str>,
    },
    /// The leader task of the group ended.
    LeaderDead,
    /// The main tasks of the group ended.
    MainDead,
    /// The task could not be recovered after a restart of the agent.
    FailedRestoring(Box<str>),
    /// The client reconnected.
    Reconnected,
    /// The allocation is unhealthy, for this reason.
    AllocUnhealthy(Box<str>),
    /// The allocation uses more disk than it requested.
    DiskExceeded(Box<str>),
    /// The task stops because of its schedule, or a user's override.
    Pausing(Box<str>),
    /// The task may run again.
    Resuming(Box<str>),
}

/// Result of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Termination {
    /// The exit code; `None` if it is unknown.
    pub exit_code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Whether the kernel killed it for lack of memory.
    pub oom_killed: bool,
    /// Whether it was the node that lacked the memory, while the task was below its own limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_node_oom: bool,
    /// Details from the driver.
    pub message: Box<str>,
}

impl Termination {
    /// Whether the task was killed at its own memory limit, so that a higher limit would help.
    pub const fn has_exceeded_memory(&self) -> bool {
        self.oom_killed && !self.is_node_oom
    }

    /// Whether the task succeeded.
    pub fn success(&self) -> bool {
        self.exit_code == Some(0) && self.signal.is_none() && !self.oom_killed
    }
}

impl EventKind {
    /// The event's type in the API.
    pub const fn type_name(&self) -> &'static str {
        match self {
            Self::Received => "Received",
            Self::BuildingTaskDir | Self::TaskSetup(_) => "Task Setup",
            Self::DownloadingArtifacts => "Downloading Artifacts",
            Self::FailedArtifactDownload(_) => "Failed Artifact Download",
            Self::Template(_) => "Template",
            Self::Started => "Started",
            Self::Driver(_) => "Driver",
            Self::DriverFailure(_) => "Driver Failure",
            Self::SetupFailure(_) => "Setup Failure",
            Self::FailedValidation(_) => "Failed Validation",
            Self::Terminated(_) => "Terminated",
            Self::Restarting { .. } => "Restarting",
            Self::NotRestarting(_) => "Not Restarting",
            Self::RestartSignaled(_) => "Restart Signaled",
            Self::Signaling { .. } => "Signaling",
            Self::Killing { .. } => "Killing",
            Self::WaitingForShutdownDelay { .. } => "Waiting for shutdown delay",
            Self::SkippingShutdownDelay { .. } => "Skipping shutdown delay",
            Self::Killed(_) => "Killed",
            Self::SiblingFailed { .. } => "Sibling Task Failed",
            Self::LeaderDead => "Leader Task Dead",
            Self::MainDead => "Main Tasks Dead",
            Self::FailedRestoring(_) => "Failed Restoring Task",
            Self::Reconnected => "Reconnected",
            Self::AllocUnhealthy(_) => "Alloc Unhealthy",
            Self::DiskExceeded(_) => "Disk Resources Exceeded",
            Self::Pausing(_) => "Pausing",
            Self::Resuming(_) => "Running",
        }
    }

    /// The event's message in the API.
    pub fn message(&self) -> String {
        let or = |text: &str, fallback: &str| if text.is_empty() { fallback.to_owned() } else { text.to_owned() };
        match self {
            Self::Received => "Task received by client".into(),
            Self::BuildingTaskDir => "Building Task Directory".into(),
            Self::TaskSetup(text)
            | Self::Driver(text)
            | Self::Template(text)
            | Self::AllocUnhealthy(text)
            | Self::DiskExceeded(text)
            | Self::Pausing(text)
            | Self::Resuming(text) => text.to_string(),
            Self::DownloadingArtifacts => "Client is downloading artifacts".into(),
            Self::FailedArtifactDownload(text) => or(text, "Failed to download artifacts"),
            Self::Started => "Task started by client".into(),
            Self::DriverFailure(text) => or(text, "Failed to start task"),
            Self::SetupFailure(text) => or(text, "Task setup failed"),
            Self::FailedValidation(text) => or(text, "Validation of task failed"),
            Self::Terminated(end) => end.message(),
            Self::Restarting { reason, delay } if reason.is_empty() => format!("Task restarting in {delay}"),
            Self::Restarting { reason, delay } => format!("{reason} - Task restarting in {delay}"),
            Self::NotRestarting(text) => or(text, "Task exceeded restart policy"),
            Self::RestartSignaled(text) => or(text, "Task signaled to restart"),
            Self::Signaling { signal, reason } => format!("Task being sent signal {signal}: {reason}"),
            Self::Killing { timeout } => format!("Sent interrupt. Waiting {timeout} before force killing"),
            Self::WaitingForShutdownDelay { delay } => {
                format!("Waiting for shutdown_delay of {delay} before killing the task.")
            }
            Self::SkippingShutdownDelay { delay } => {
                format!("Skipping shutdown_delay of {delay} before killing the task.")
            }
            Self::Killed(text) => or(text, "Task successfully killed"),
            Self::SiblingFailed { task } => format!("Task's sibling {task:?} failed"),
            Self::LeaderDead => "Leader Task in Group dead".into(),
            Self::MainDead => "Main tasks in the group died".into(),
            Self::FailedRestoring(text) => or(text, "Failed to restore task; it will not run again by itself"),
            Self::Reconnected => "Client reconnected".into(),
        }
    }
}

impl Termination {
    /// The result as text: `Exit Code: 1, Signal: 9, Exit Message: "…"`.
    pub fn message(&self) -> String {
        let mut text = match self.exit_code {
            Some(code) => format!("Exit Code: {code}"),
            None => "Exit Code: unknown".to_owned(),
        };
        if let Some(signal) = self.signal {
            text.push_str(&format!(", Signal: {signal}"));
        }
        if !self.message.is_empty() {
            text.push_str(&format!(", Exit Message: {:?}", self.message));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_read_as_sentences() {
        let end = Termination {
            exit_code: Some(137),
            signal: Some(9),
            oom_killed: true,
            is_node_oom: false,
            message: "OOM Killed".into(),
        };
        let event = EventKind::Terminated(Box::new(end));
        assert_eq!(event.message(), "Exit Code: 137, Signal: 9, Exit Message: \"OOM Killed\"");
        let restart = EventKind::Restarting { reason: "Restart within policy".into(), delay: Nanos::from_secs(15) };
        assert_eq!(restart.message(), "Restart within policy - Task restarting in 15s");
    }

    #[test]
    fn an_event_is_small() {
        assert!(size_of::<TaskEvent>() <= 56, "{}", size_of::<TaskEvent>());
    }
}
