//! GitOps: sources, their jobs, and what a commit would change.

use std::fmt;

use orch_go_json::{GoJson, plain_fields};
pub use orch_model::gitops::SourceSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::job::JobPlanResponse;

/// A folder of a git repository that the cluster follows.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct GitSource {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// The first that applies of `paused`, `failed`, `syncing`, `drifted` and `synced`.
    pub status: SourceStatus,
    /// Whether the leader has yet to act on an `apply`, `sync` or `resume`. Until then, `Status` may be about the time before.
    pub pending: bool,
    /// The newest commit that was seen.
    pub commit: String,
    /// The newest valid commit, which is in force.
    pub applied_commit: String,
    /// Why `Commit` is not in force, with `FILE:LINE` or git's message; or why jobs are not pruned.
    pub error: String,
    /// If `Error` asks for a confirmation about data: a sentence for each task that would start without its data.
    pub data_losses: Vec<String>,
    /// About the files of `AppliedCommit`.
    pub warnings: Vec<String>,
    /// Its settings.
    pub settings: SourceSettings,
    /// Its jobs, by namespace and ID.
    pub jobs: Vec<SourceJob>,
    /// Its standalone services, by namespace and name.
    pub services: Vec<AppService>,
    /// Index of its last change.
    pub modify_index: u64,
}

/// How a source stands to its repository.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SourceStatus {
    /// Nothing is fetched or written.
    Paused,
    /// It has an error, a failed job or a conflict.
    Failed,
    /// A commit is being fetched, or a job is not healthy yet.
    #[default]
    Syncing,
    /// A job differs from git, or runs although its file is gone.
    Drifted,
    /// All jobs are as in git, and healthy.
    Synced,
}

/// A job of a source.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct SourceJob {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace.
    pub namespace: String,
    /// Path of its file in the repository.
    pub file: String,
    /// The commit for which it was last written; empty if it never was.
    pub commit: String,
    /// How it stands to git.
    pub status: SourceJobStatus,
    /// Why it is not healthy.
    pub reason: String,
}

/// How a job stands to its file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SourceJobStatus {
    /// It is as in git, and works.
    Healthy,
    /// It is being written, deployed or judged, or awaits promotion.
    #[default]
    Progressing,
    /// For a dependency, a secret or a volume.
    Waiting,
    /// It was refused, or its deployment or run has failed.
    Failed,
    /// Somebody has changed, scaled, stopped or purged it.
    Drifted,
    /// Its file is gone, and it was not pruned.
    Orphaned,
    /// It exists, differs, and is not this source's.
    Conflict,
}

/// A standalone service of an application.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct AppService {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// The file that it comes from.
    pub file: String,
    /// How it stands to the revision.
    pub status: SourceJobStatus,
    /// Why it is not healthy.
    pub reason: String,
}

/// What a revision would do to one standalone service.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct ServiceDiff {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// The file that it comes from.
    pub file: String,
    /// A sentence for each change.
    pub notes: Vec<String>,
}

/// The source that has written a job.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct JobOrigin {
    /// Name of the source.
    pub source: String,
    /// Namespace of the source.
    pub source_namespace: String,
    /// The job as that source lists it.
    pub job: SourceJob,
}

/// The response to a write of a source.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct SourceWriteResponse {
    /// What keeps the source from working.
    pub warnings: Vec<String>,
    /// Index of the write.
    pub index: u64,
}

/// The differences between a commit and the cluster.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct SourceDiff {
    /// The commit.
    pub commit: String,
    /// The jobs that differ, or that have a note.
    pub jobs: Vec<SourceJobDiff>,
    /// The standalone services that differ.
    pub services: Vec<ServiceDiff>,
    /// About the files of the commit.
    pub warnings: Vec<String>,
}

/// What a commit or a `sync` would do to one job.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct SourceJobDiff {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace.
    pub namespace: String,
    /// Path of its file in the repository.
    pub file: String,
    /// Whether it differs from git.
    pub differs: bool,
    /// Sentences about what `Plan` does not show: a prune, a conflict, intentions, volumes, kept recommendations.
    pub notes: Vec<String>,
    /// The differences of the job and the scheduler's verdict, if it would be registered.
    pub plan: Option<JobPlanResponse>,
}

plain_fields!(SourceStatus, SourceJobStatus);

impl fmt::Display for SourceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for SourceJobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
