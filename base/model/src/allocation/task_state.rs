//! State of a task, as its client reports it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TaskEvent;
use crate::time::{Nanos, Timestamp};

/// State of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskRunState {
    /// The task waits to start or to be restarted.
    #[default]
    Pending,
    /// The task is running.
    Running,
    /// The task has ended and will not be restarted.
    Dead,
}

impl TaskRunState {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Dead => "dead",
        }
    }
}

/// How a task with a `schedule` is kept from running, or why it runs outside its schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SchedulePause {
    /// The task has no schedule, or its schedule lets it run.
    #[default]
    No,
    /// A user lets it run at all times.
    ForceRun,
    /// Its schedule pauses it.
    ScheduledPause,
    /// A user has paused it.
    ForcePause,
}

impl SchedulePause {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::No => "",
            Self::ForceRun => "force_run",
            Self::ScheduledPause => "scheduled_pause",
            Self::ForcePause => "force_pause",
        }
    }

    /// Whether the task must not run.
    pub const fn is_paused(self) -> bool {
        match self {
            Self::No | Self::ForceRun => false,
            Self::ScheduledPause | Self::ForcePause => true,
        }
    }

    /// Whether a user has overridden the schedule.
    pub const fn is_forced(self) -> bool {
        match self {
            Self::No | Self::ScheduledPause => false,
            Self::ForceRun | Self::ForcePause => true,
        }
    }
}

/// A user's decision about a task with a `schedule`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleOverride {
    /// Pause it until further notice.
    Pause,
    /// Let it run until further notice.
    Run,
    /// Follow the schedule again.
    Scheduled,
}

impl ScheduleOverride {
    /// Reads the name in the API.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "pause" => Some(Self::Pause),
            "run" => Some(Self::Run),
            "scheduled" => Some(Self::Scheduled),
            _ => None,
        }
    }
}

/// A task's request not to be restarted or updated for now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskHold {
    pub reason: String,
    /// The latest end, by the clock of its node.
    pub until: Timestamp,
}

impl TaskHold {
    pub const MAX_DURATION: Nanos = Nanos::from_secs(24 * 3600);
    pub const MAX_REASON_BYTES: usize = 256;

    /// Validates a request for a hold.
    pub fn check(reason: &str, duration: Nanos) -> Result<(), String> {
        if reason.trim().is_empty() || reason.len() > Self::MAX_REASON_BYTES || reason.contains(char::is_control) {
            return Err(format!("a hold needs a reason: one line of at most {} bytes", Self::MAX_REASON_BYTES));
        }
        if duration <= Nanos::ZERO || duration > Self::MAX_DURATION {
            return Err("a hold needs a duration of at most 24h; set it again to extend it".to_owned());
        }
        Ok(())
    }
}

/// State and history of a task, as its client reports them.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskState {
    /// Whether it is pending, running or dead.
    pub state: TaskRunState,
    /// Whether it ended with a failure.
    pub failed: bool,
    /// Number of restarts.
    pub restarts: u32,
    /// Time of the last restart.
    pub last_restart: Timestamp,
    /// Time of the last start.
    pub started_at: Timestamp,
    /// Time of the first start. Only kept if the group has a `max_run_duration`.
    #[serde(skip_serializing_if = "is_default")]
    pub first_started_at: Timestamp,
    /// Time at which it became dead.
    pub finished_at: Timestamp,
    /// Whether its schedule pauses it.
    #[serde(skip_serializing_if = "is_default")]
    pub paused: SchedulePause,
    /// Whether it waits for downloads, or for the end of the allocation that it replaces.
    #[serde(skip_serializing_if = "is_default")]
    pub staging: bool,
    /// Set while it holds off restarts and updates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Box<TaskHold>>,
    /// Whether its templates still get a service of another namespace, as they did before their agent was upgraded.
    #[serde(skip_serializing_if = "is_default")]
    pub guesses_namespaces: bool,
    /// Requests that it serves at once, if its driver limits them; else 0.
    #[serde(skip_serializing_if = "is_default")]
    pub request_limit: u16,
    /// What is wrong although it runs, such as a secret that cannot be renewed. Needs rules 11.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<super::Diagnosis>,
    /// The latest events, oldest first, at most [`TaskState::MAX_EVENTS`].
    pub events: Vec<TaskEvent>,
}

impl TaskState {
    /// Number of events that are kept.
    pub const MAX_EVENTS: usize = 10;

    /// Appends an event and drops the oldest beyond [`TaskState::MAX_EVENTS`].
    pub fn note(&mut self, event: TaskEvent) {
        if self.events.len() >= Self::MAX_EVENTS {
            self.events.remove(0);
        }
        self.events.push(event);
    }

    /// Moves all its times with a step of the node's clock.
    pub fn move_times(&mut self, step: Nanos) {
        let own = [&mut self.last_restart, &mut self.started_at, &mut self.first_started_at, &mut self.finished_at];
        let of_events = self.events.iter_mut().map(|event| &mut event.time);
        for time in own.into_iter().chain(of_events).chain(self.hold.as_mut().map(|hold| &mut hold.until)) {
            *time = time.moved(step);
        }
    }

    /// When the first of these tasks started for the first time; `None` if none has started.
    pub fn first_start<'a>(tasks: impl IntoIterator<Item = &'a Self>) -> Option<Timestamp> {
        let first = |task: &Self| if task.first_started_at.is_none() { task.started_at } else { task.first_started_at };
        tasks.into_iter().map(first).filter(|start| !start.is_none()).min()
    }

    /// Whether it is dead and has not failed.
    pub fn succeeded(&self) -> bool {
        self.state == TaskRunState::Dead && !self.failed
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
