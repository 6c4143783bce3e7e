//! The codes of reasons. Programs decide by these, and the sentence of a reason is only for users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a reason is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReasonCode {
    /// It runs, or the numbers of its allocations are as expected.
    Running,
    /// Its work is done, or is not needed.
    Complete,
    /// A user or the servers have stopped it.
    Stopped,
    /// A schedule or a user has paused it.
    Paused,
    /// It has no allocations, or waits for a launch or a dispatch.
    Idle,
    /// The scheduler has yet to process a change.
    Evaluating,
    /// It waits for its turn, or for the other groups of its job.
    Queued,
    /// It has waited or run for longer than it may.
    Expired,
    /// No node can run it.
    Unplaced,
    /// It waits for the quota of its namespace.
    OverQuota,
    /// It was evicted for another job, or has evicted one.
    Evicted,
    /// How its node was chosen.
    Placed,
    /// Allocations are expected, and there are none.
    Missing,
    /// Its tasks are starting, or it waits for its predecessor.
    Starting,
    /// It has not started, or has not become ready, in time.
    Late,
    /// A task waits for a variable.
    AwaitsVariable,
    /// A task waits for a service.
    AwaitsService,
    /// A task waits for anything else, such as a secret, a volume or another task.
    AwaitsData,
    /// A task waits for the hours in which its node may download.
    AwaitsDownloadWindow,
    /// It waits for another group or job.
    AwaitsDependency,
    /// It was skipped, because a dependency has failed.
    FailedDependency,
    /// A task has failed, and restarts at `Until`.
    AwaitsRestart,
    /// It has failed, and is replaced at `Until`.
    AwaitsReplacement,
    /// It has failed.
    Failed,
    /// Another allocation has replaced it.
    Replaced,
    /// A task has ended by itself.
    Exited,
    /// The kernel has killed a task for lack of memory.
    OutOfMemory,
    /// The registry lacks the image.
    ImageNotFound,
    /// The image cannot be pulled for another reason.
    FailedPull,
    /// An artifact cannot be downloaded.
    FailedDownload,
    /// A template cannot be rendered.
    FailedTemplate,
    /// A task cannot start for another reason.
    FailedStart,
    /// A running task has a secret that cannot be renewed.
    StaleSecret,
    /// A running task has not taken up its changed files.
    FailedReload,
    /// The driver of a task does not work, so its node cannot tell whether it runs.
    FailedDriver,
    /// A check fails.
    FailedCheck,
    /// A task uses more disk than it has asked for.
    DiskExceeded,
    /// A service has ended with success, and is not restarted.
    ServiceEnded,
    /// A launch of a periodic job was skipped, or is overdue.
    MissedLaunch,
    /// A deployment waits for healthy allocations, or judges its canaries.
    Deploying,
    /// Canaries wait for their promotion.
    AwaitsPromotion,
    /// A user has paused the deployment.
    PausedDeployment,
    /// The deployment fails at `Until`, unless it makes progress.
    FailingDeployment,
    /// A deployment has failed.
    FailedDeployment,
    /// Allocations run another version than the job's newest.
    Outdated,
    /// Its node is being drained.
    Draining,
    /// Its node is lost or disconnected.
    NodeAway,
    /// A volume is moving, or cannot be used.
    Volume,
    /// The network or the mesh keeps callers from it.
    Network,
    /// It takes a limited number of requests at once.
    RequestLimit,
    /// There is no reason, or its code is of a newer version.
    #[default]
    #[serde(other)]
    Unknown,
}

orch_go_json::plain_fields!(ReasonCode);
