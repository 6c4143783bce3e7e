//! The two commands that are also stored: a rollout over regions keeps one until its turn.

use orch_model::{EvalId, Job, JobKey, StateIndex};
use serde::{Deserialize, Serialize};

use crate::row::{Submission, Submitter};

/// Write a new version of a job, after admission has filled in its defaults and validated it.
///
/// A job equal to the current version creates an evaluation, but no version, unless a group of that service was skipped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RegisterJob {
    /// Its indexes, version and status are ignored.
    pub job: Job,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
    /// Priority of the evaluation; default: the job's.
    #[serde(default)]
    pub eval_priority: Option<u16>,
    /// Reject the job unless it was last written at this index; 0 if it must not exist.
    #[serde(default)]
    pub enforce_index: Option<StateIndex>,
    /// The source text of the job.
    #[serde(default)]
    pub submission: Option<Submission>,
    /// Keep the counts of groups that the stored job has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preserve_counts: bool,
    /// Keep the resources of tasks that the stored job has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preserve_resources: bool,
}

/// Stop a job, and remove it with `purge`. The new evaluation stops its allocations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeregisterJob {
    pub job: JobKey,
    pub purge: bool,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
    /// Priority of the evaluation; default: the job's.
    #[serde(default)]
    pub eval_priority: Option<u16>,
    /// Skip the shutdown delay of its allocations.
    #[serde(default)]
    pub no_shutdown_delay: bool,
    /// Needs [`RULES_WITH_SUBMITTERS`](crate::RULES_WITH_SUBMITTERS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<Submitter>,
}
