//! Applications: jobs that are owned, ordered and pruned together, and their revisions.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use orch_go_json::{GoJson, plain_fields};
use orch_model::Job;
pub use orch_model::apps::{AppKind, Removal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::gitops::{AppService, ServiceDiff};
use crate::gitops::{SourceJobDiff, SourceJobStatus};
use crate::mesh::Intention;
use crate::service::StandaloneService;
use crate::{HostVolume, JobSubmission};

/// The text that asks for a confirmation of `data_losses`. `answer` is the command or flag that gives it.
pub fn data_question(data_losses: &[String], answer: &str) -> String {
    format!("{}\nTo start anyway, which deletes nothing: {answer}", data_losses.join("\n"))
}

/// The jobs of a source, of a Compose project or of a pack's deployment; or one job that belongs to none of them.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct App {
    /// Its name, which is unique for its kind in its namespace.
    pub name: String,
    /// Where its revisions come from.
    pub kind: AppKind,
    /// Its namespace.
    pub namespace: String,
    /// The first that applies of `paused`, `failed`, `progressing`, `drifted`, `healthy` and `stopped`.
    pub status: AppStatus,
    /// Whether the leader has yet to act on the last request.
    pub pending: bool,
    /// The one in force. Null if none is recorded, as for jobs from before 0.5.0.
    pub revision: Option<AppRevision>,
    /// Why a source's newest commit is not in force, or what it needs a confirmation for.
    pub error: String,
    /// If `Error` asks for a confirmation about data: a sentence for each task that would start without its data.
    pub data_losses: Vec<String>,
    /// About the files of a source's revision.
    pub warnings: Vec<String>,
    /// Its jobs, by namespace and ID.
    pub jobs: Vec<AppJob>,
    /// Its standalone services, by namespace and name.
    pub services: Vec<AppService>,
    /// What its tasks write to. Empty in a list.
    pub data: Vec<AppData>,
}

/// How an application stands to its revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppStatus {
    /// Its source neither fetches nor writes.
    Paused,
    /// It has an error, a failed job or a conflict.
    Failed,
    /// A job is not written or not healthy yet.
    #[default]
    Progressing,
    /// Somebody has changed a job, or one runs that the revision lacks.
    Drifted,
    /// Its jobs are as in the revision, and work.
    Healthy,
    /// All its jobs are stopped.
    Stopped,
}

/// A job of an application.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AppJob {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace.
    pub namespace: String,
    /// The file that it comes from.
    pub file: String,
    /// How it stands to the revision. A job that is stopped as the revision says is `healthy`.
    pub status: SourceJobStatus,
    /// Why it is not healthy.
    pub reason: String,
    /// Whether the stored job is stopped.
    pub stopped: bool,
    /// Whether the revision no longer has it.
    pub dropped: bool,
    /// Whether the leader has done for it what the revision says.
    pub written: bool,
    /// The evaluation of that write, while it is kept.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// The job of the revision, if the leader has yet to write it or it is stopped. Null in a list.
    pub unwritten: Option<Arc<Job>>,
}

/// A mount through which a task writes data that outlasts it.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct AppData {
    /// `host` or `csi` for such a volume, `path` for a path of the node, `engine` for a volume of Docker or Podman.
    pub r#type: String,
    /// The name or the path.
    pub source: String,
    /// The ID of the job.
    pub job: String,
    /// The name of the task.
    pub task: String,
    /// Where the task mounts it.
    pub destination: String,
}

/// One state of an application's files.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct AppRevision {
    /// The first is 1. For a plain job, it is the version.
    pub number: u64,
    /// When it was accepted, in nanoseconds since 1970.
    pub time: i64,
    /// Empty unless it comes from git.
    pub commit: String,
    /// That of the commit, or the command that has submitted it.
    pub subject: String,
    /// The author of the commit, or the token that has submitted it. Empty without access control.
    pub author: String,
}

/// A revision of a Compose project or of a pack's deployment.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AppSubmission {
    /// The number of the revision that it replaces; 0 if there is none. Null accepts any.
    pub expected_revision: Option<u64>,
    /// For the history, such as the command line; at most 200 bytes are kept.
    pub subject: String,
    /// The jobs that are to run.
    pub jobs: Vec<SubmittedJob>,
    /// Its standalone services. Without `Partial`, all others leave the application.
    pub services: Vec<SubmittedService>,
    /// The IDs of jobs that are to be stopped. They stay in the application.
    pub stop: Vec<String>,
    /// The IDs of jobs that stay as they are.
    pub keep: Vec<String>,
    /// The IDs of jobs that leave the application. Without `Partial`, so do all that are not named.
    pub drop: Vec<String>,
    /// Keep the jobs and services that are not named.
    pub partial: bool,
    /// What becomes of the jobs that leave.
    pub removal: Removal,
    /// Stop multiregion jobs in all their regions.
    pub global: bool,
    /// Changes of variables, which are written with the revision.
    pub variables: Vec<SubmittedVariable>,
    /// The folder of its files, by which a renamed application is recognised.
    pub folder: Option<SubmittedFolder>,
    /// Accept it although a task starts without its data, or shares it with another application of the folder.
    pub confirm: bool,
    /// Take the jobs that others own, and the services that no application owns.
    pub take_over: bool,
    /// Keep the current count of each group.
    pub preserve_counts: bool,
    /// Keep the current resources of each task.
    pub preserve_resources: bool,
}

/// A job of a submission.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SubmittedJob {
    /// The job.
    pub job: Option<Arc<Job>>,
    /// The file that it comes from; default: the former one.
    pub file: String,
    /// Its text.
    pub submission: Option<JobSubmission>,
    /// The host volumes to create or register if they are missing.
    pub volumes: Vec<SubmittedVolume>,
    /// The intentions that come and go with it.
    pub intentions: Vec<Intention>,
    /// Refuse the submission unless the stored job has this modify index; 0 if it must not exist.
    pub check_index: Option<u64>,
}

/// A standalone service of a submission.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct SubmittedService {
    /// The service.
    pub service: Option<StandaloneService>,
    /// The file that it comes from.
    pub file: String,
    /// The intentions that come and go with it.
    pub intentions: Vec<Intention>,
}

/// A host volume that a job mounts.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SubmittedVolume {
    /// It is registered if it has a `HostPath`, and else created.
    pub volume: Option<HostVolume>,
    /// The volumes that must be on the same node.
    pub neighbours: Vec<String>,
    /// The ID of the node that gets it, unless a neighbour is elsewhere or its constraints exclude that node.
    pub home: String,
}

/// A change of some items of a variable.
#[derive(Clone, PartialEq, Eq, GoJson)]
pub struct SubmittedVariable {
    /// Its path.
    pub path: String,
    /// The items to write.
    pub items: BTreeMap<String, String>,
    /// The items that others must have written.
    pub external: Vec<String>,
    /// The items to remove. A variable without items is deleted.
    pub removed: Vec<String>,
}

impl fmt::Debug for SubmittedVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubmittedVariable").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The folder of a submission's files.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct SubmittedFolder {
    /// Any text that stays the same when the folder is moved.
    #[json(rename = "ID")]
    pub id: String,
    /// Its path.
    pub path: String,
    /// Whether the user has asked for a further application from this folder, with data of its own.
    pub copy: bool,
}

/// Asks for a new revision with the jobs and services of an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct AppRevert {
    /// The number of the earlier revision.
    pub revision: u64,
    /// The number of the revision that it replaces. Null accepts any.
    pub expected_revision: Option<u64>,
    /// Accept it although a task starts without its data.
    pub confirm: bool,
    /// Only show what it would change.
    pub dry_run: bool,
}

/// What a submission has changed, or would change.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct AppChange {
    /// The number of the revision that it has found; 0 if there was none.
    pub former_revision: u64,
    /// False if the cluster was as the submission says, so that nothing is written.
    pub changed: bool,
    /// The jobs that it has, each with its plan in a dry run.
    pub jobs: Vec<SourceJobDiff>,
    /// The services that change.
    pub services: Vec<ServiceDiff>,
    /// The IDs of the jobs that leave.
    pub dropped: Vec<String>,
    /// The host volumes that are created or registered for it. One whose name another namespace has gets `[in-NAMESPACE]`.
    pub volumes: Vec<String>,
    /// Why it needs `Confirm`: a sentence for each task that would start without its data. Only a dry run succeeds with any.
    pub data_losses: Vec<String>,
    /// About its jobs.
    pub warnings: Vec<String>,
    /// Index of the write; 0 if there was none.
    pub index: u64,
}

plain_fields!(AppStatus);

impl fmt::Display for AppStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
