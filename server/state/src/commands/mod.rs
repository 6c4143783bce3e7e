//! The commands of the replicated log, and the replies to them. Each file has a command or a few related ones.

use std::sync::Arc;

use orch_model::error_code::ErrorCode;
use orch_model::evaluation::Evaluation;
use orch_model::ids::EvalId;
use orch_model::plan::PlanResult;
use orch_model::{Job, JobId, StateIndex};
use orch_thread_safe::ThreadSafe;
use serde::{Deserialize, Serialize};

use crate::row::{Submission, Submitter};
use crate::state::State;
use crate::tx::Tx;

mod acl;
mod advance_app;
mod advance_job;
mod alloc_health;
mod app_intentions;
mod app_services;
mod apply_plans;
mod attachments;
mod autopilot;
mod autoscale;
mod change_deployment;
mod change_login;
mod change_queue;
mod change_source;
mod check_and_set;
mod check_digest;
mod cluster;
mod csi_volumes;
mod deregister_job;
mod dispatch_job;
mod drain;
mod enrolment;
mod evals;
mod hold_hosts;
mod host_volumes;
mod job_versions;
mod launch_job;
mod mesh;
mod move_volumes;
mod namespaces;
mod node_pools;
mod nodes;
mod notifiers;
mod quotas;
mod reap;
mod reclaim;
mod recommendations;
mod region_rollouts;
mod regions;
mod register_job;
mod register_node;
mod release_allocs;
mod replicate;
mod restore;
mod roll_out_variables;
mod root_keys;
mod scale_job;
mod scheduler_config;
mod secure_cluster;
mod signing_keys;
mod standalone_services;
mod step_clock;
mod stop_alloc;
mod submit_app;
mod tag_version;
mod update_allocs;
mod variables;

#[cfg(test)]
mod tests;

pub use acl::ChangeAcl;
pub use advance_app::{Acceptance, AdvanceApp, AppStep, JobWrite, WriteCause};
pub use advance_job::{AdvanceJob, RetryJob};
pub use alloc_health::{RescheduleAllocs, SetAllocHealth};
pub use app_intentions::check_room_for_intentions;
pub use app_services::{ServiceAction, ServiceStep};
pub use apply_plans::ApplyPlans;
pub use attachments::{AdvanceAttachment, ConfirmMounts, ForceDetach, StepOutcome};
pub use autopilot::SetAutopilot;
pub use autoscale::Autoscale;
pub use change_deployment::{ChangeDeployment, DeploymentChange, DeploymentFailure};
pub use change_login::ChangeLogin;
pub use change_queue::{ChangeQueue, QueueChange};
pub use change_source::{ChangeSource, SourceChange};
pub use check_and_set::{CheckAndSet, SettingWrite};
pub use check_digest::CheckDigest;
pub use cluster::{FormCluster, RaiseVersion};
pub use csi_volumes::ChangeCsiVolume;
pub use dispatch_job::DispatchJob;
pub use drain::{CompleteDrain, DrainRequest, MigrateAllocs, SetDrain};
pub use enrolment::{ChangeAuthority, CreateAuthority, CreateJoinToken, EnrolAgent, RequireCertificates, RevokeAgent};
pub use evals::{EvaluateJob, PutEvals};
pub use hold_hosts::{HoldHosts, HolderChange};
pub use host_volumes::{DeleteHostVolume, DeleteStep, DeleteVolumeClaim, PutHostVolume};
pub use job_versions::{RevertJob, SetJobStability};
pub use launch_job::LaunchJob;
pub use mesh::{ChangeIntentions, IntentionChange, MaintainMesh};
pub use move_volumes::{MoveStep, MoveVolumes, must_finish, volume_obstacle};
pub use namespaces::{DeleteNamespace, PutNamespace, no_namespace};
pub use node_pools::{DeleteNodePool, PutNodePool, no_node_pool};
pub use nodes::{EvaluateNode, NodeTransition, NodeTransitions, PurgeNode, SetEligibility};
pub use notifiers::{AdvanceNotifier, ChangeNotifier, NotifierChange, NotifierStep, ReportFaults};
pub use quotas::ChangeQuota;
pub use reap::Reap;
pub use recommendations::ChangeRecommendations;
pub use region_rollouts::ChangeRollout;
pub use regions::ChangeRegion;
pub use register_node::{DescribeNode, RegisterNode};
pub use release_allocs::ReleaseAllocs;
pub use replicate::{Replicate, ReplicatedChange};
pub(crate) use restore::discard_stalled_restore;
pub use roll_out_variables::RollOutVariables;
pub use root_keys::{ChangeRootKeys, FormerKey, Resealed};
pub use scale_job::ScaleJob;
pub use scheduler_config::SetSchedulerConfig;
pub use secure_cluster::CloseCluster;
pub use signing_keys::AddSigningKey;
pub use standalone_services::{ChangeService, StandaloneChange, is_in_the_way};
pub use step_clock::StepClock;
pub use stop_alloc::StopAlloc;
pub use submit_app::SubmitApp;
pub use tag_version::{NewVersionTag, TagJobVersion};
pub use update_allocs::UpdateAllocs;
pub use variables::{ChangeVariable, VariableChange};

pub use crate::job_change::{DeregisterJob, RegisterJob};
pub use crate::restore::{PART_BYTES, RestoreState, Restored};

// The names of the variants are stored in the log. Each payload has `fn apply(&self, tx: &mut Tx<'_>) -> Reply`.
// After its name in metrics, an entry has the first rules that know the command, and its `Subject`.
commands! {
    /// Create a cluster: its first entry.
    FormCluster(FormCluster) = "form_cluster", rules 1, |_| Cluster;
    /// Write a new version of a job.
    RegisterJob(Box<RegisterJob>) = "register_job", rules 1, |command| Namespace(&command.job.namespace);
    /// Stop or purge a job.
    DeregisterJob(DeregisterJob) = "deregister_job", rules 1, |command| Namespace(&command.job.namespace);
    /// Create an evaluation of a job.
    EvaluateJob(EvaluateJob) = "evaluate_job", rules 1, |command| Namespace(&command.job.namespace);
    /// Register a node that has opened a session.
    RegisterNode(RegisterNode) = "register_node", rules 1, |_| Cluster;
    /// Update the description of a node.
    DescribeNode(DescribeNode) = "describe_node", rules 1, |_| Cluster;
    /// Mark silent nodes as down or disconnected.
    NodeTransitions(NodeTransitions) = "node_transitions", rules 1, |_| Cluster;
    /// Set whether a node is eligible for scheduling.
    SetEligibility(SetEligibility) = "set_eligibility", rules 1, |_| Cluster;
    /// Create an evaluation of each job on a node.
    EvaluateNode(EvaluateNode) = "evaluate_node", rules 1, |_| Cluster;
    /// Purge a node.
    PurgeNode(PurgeNode) = "purge_node", rules 1, |_| Cluster;
    /// Commit plans of the scheduler.
    ApplyPlans(ApplyPlans) = "apply_plans", rules 1, |_| Cluster;
    /// Update allocations with reports of their clients.
    UpdateAllocs(UpdateAllocs) = "update_allocs", rules 1, |_| Cluster;
    /// Stop an allocation.
    StopAlloc(StopAlloc) = "stop_alloc", rules 1, |_| Record;
    /// Write evaluations.
    PutEvals(PutEvals) = "put_evals", rules 1, |_| Cluster;
    /// Garbage collect records that have ended.
    Reap(Reap) = "reap", rules 1, |_| Cluster;
    /// Set the configuration of the scheduler.
    SetSchedulerConfig(SetSchedulerConfig) = "set_scheduler_config", rules 1, |_| Cluster;
    /// Raise the rules to the version that all servers know.
    RaiseVersion(RaiseVersion) = "raise_version", rules 1, |_| Cluster;
    /// Pause, resume, promote or end a deployment.
    ChangeDeployment(ChangeDeployment) = "change_deployment", rules 2, |_| Record;
    /// Set the health of allocations of a deployment manually.
    SetAllocHealth(SetAllocHealth) = "set_alloc_health", rules 2, |_| Record;
    /// Reschedule failed allocations now.
    RescheduleAllocs(RescheduleAllocs) = "reschedule_allocs", rules 2, |_| Record;
    /// Mark a version of a job as stable or not.
    SetJobStability(SetJobStability) = "set_job_stability", rules 2, |command| Namespace(&command.key.namespace);
    /// Revert a job to an earlier version.
    RevertJob(RevertJob) = "revert_job", rules 2, |command| Namespace(&command.key.namespace);
    /// Change the count of a group.
    ScaleJob(ScaleJob) = "scale_job", rules 2, |command| Namespace(&command.key.namespace);
    /// Compare the digest of each server's state with the leader's.
    CheckDigest(CheckDigest) = "check_digest", rules 2, |_| Cluster;
    /// Create or update a dynamic host volume.
    PutHostVolume(Box<PutHostVolume>) = "put_host_volume", rules 3, |command| Namespace(&command.volume.namespace);
    /// Delete a dynamic host volume, in steps.
    DeleteHostVolume(DeleteHostVolume) = "delete_host_volume", rules 3, |_| Record;
    /// Delete a claim on a host volume.
    DeleteVolumeClaim(DeleteVolumeClaim) = "delete_volume_claim", rules 3, |_| Record;
    /// Replace the state by a backup's state.
    RestoreState(RestoreState) = "restore_state", rules 5, |_| Cluster;
    /// Create or update a namespace.
    PutNamespace(PutNamespace) = "put_namespace", rules 6, |_| Cluster;
    /// Delete a namespace.
    DeleteNamespace(DeleteNamespace) = "delete_namespace", rules 6, |_| Cluster;
    /// Create or update a node pool.
    PutNodePool(PutNodePool) = "put_node_pool", rules 6, |command| NodePool(&command.pool.name);
    /// Delete a node pool.
    DeleteNodePool(DeleteNodePool) = "delete_node_pool", rules 6, |_| Cluster;
    /// Start or cancel the drain of a node.
    SetDrain(SetDrain) = "set_drain", rules 7, |_| Cluster;
    /// Move allocations off nodes that are being drained.
    MigrateAllocs(MigrateAllocs) = "migrate_allocs", rules 7, |_| Cluster;
    /// Complete the drain of a node.
    CompleteDrain(CompleteDrain) = "complete_drain", rules 7, |_| Cluster;
    /// Run a parameterized job.
    DispatchJob(Box<DispatchJob>) = "dispatch_job", rules 7, |command| Namespace(&command.job.namespace);
    /// Launch a periodic job.
    LaunchJob(LaunchJob) = "launch_job", rules 7, |command| Namespace(&command.job.namespace);
    /// Name a version of a job.
    TagJobVersion(TagJobVersion) = "tag_job_version", rules 7, |command| Namespace(&command.key.namespace);
    /// Create the built-in CA.
    CreateAuthority(CreateAuthority) = "create_authority", rules 8, |_| Cluster;
    /// Replace the built-in CA.
    ChangeAuthority(ChangeAuthority) = "change_authority", rules 8, |_| Cluster;
    /// Create a token with which agents join.
    CreateJoinToken(CreateJoinToken) = "create_join_token", rules 8, |_| Cluster;
    /// Admit an agent to the cluster.
    EnrolAgent(EnrolAgent) = "enrol_agent", rules 8, |_| Cluster;
    /// Revoke the certificate of an agent.
    RevokeAgent(RevokeAgent) = "revoke_agent", rules 8, |_| Cluster;
    /// Refuse agents without a certificate.
    RequireCertificates(RequireCertificates) = "require_certificates", rules 8, |_| Cluster;
    /// Add, activate or delete root keys.
    ChangeRootKeys(ChangeRootKeys) = "change_root_keys", rules 8, |_| Cluster;
    AddSigningKey(AddSigningKey) = "add_signing_key", rules 8, |_| Cluster;
    RollOutVariables(RollOutVariables) = "roll_out_variables", rules 8, |command| Namespace(&command.key.namespace);
    /// Change the policies, tokens and roles of access control.
    ChangeAcl(Box<ChangeAcl>) = "change_acl", rules 8, |_| Cluster;
    ChangeLogin(ChangeLogin) = "change_login", rules 8, |_| Cluster;
    /// Require tokens for requests and new agents.
    CloseCluster(Box<CloseCluster>) = "close_cluster", rules 8, |_| Cluster;
    /// Write, delete or lock a variable.
    ChangeVariable(Box<ChangeVariable>) = "change_variable", rules 8, |command| Variable(&command.namespace, &command.path);
    /// Create, update or delete a quota.
    ChangeQuota(ChangeQuota) = "change_quota", rules 8, |_| Cluster;
    /// Change the count of a group without a new version.
    Autoscale(Box<Autoscale>) = "autoscale", rules 9, |command| Namespace(&command.job.job.namespace);
    /// Open or skip the gates of groups, and record groups as complete.
    AdvanceJob(Box<AdvanceJob>) = "advance_job", rules 9, |command| Namespace(&command.job.job.namespace);
    /// Run the failed and skipped groups of a job again.
    RetryJob(RetryJob) = "retry_job", rules 9, |command| Namespace(&command.key.namespace);
    /// Make, dismiss or withdraw recommendations for the resources of tasks.
    ChangeRecommendations(ChangeRecommendations) = "change_recommendations", rules 9, |command| Namespace(command.namespace());
    /// Join, describe or remove another region.
    ChangeRegion(Box<ChangeRegion>) = "change_region", rules 9, |_| Cluster;
    /// Begin or advance the rollout of a job over regions.
    ChangeRollout(ChangeRollout) = "change_rollout", rules 9,
        |command| command.job_key().map_or(Record, |job| Namespace(&job.namespace));
    /// Write records of the authoritative region.
    Replicate(Replicate) = "replicate", rules 9, |_| Cluster;
    /// Change how the leader maintains the set of servers.
    SetAutopilot(SetAutopilot) = "set_autopilot", rules 9, |_| Cluster;
    /// Write or remove a CSI volume.
    ChangeCsiVolume(ChangeCsiVolume) = "change_csi_volume", rules 9, |command| Namespace(&command.key().namespace);
    /// Record the outcome of a call about an attachment.
    AdvanceAttachment(Box<AdvanceAttachment>) = "advance_attachment", rules 9, |command| Namespace(&command.volume.namespace);
    /// Take a CSI volume from a node that does not release it.
    ForceDetach(ForceDetach) = "force_detach", rules 9, |command| Namespace(&command.volume.namespace);
    /// Record that a node has no mounts beside those of a restored state.
    ConfirmMounts(ConfirmMounts) = "confirm_mounts", rules 9, |_| Cluster;
    /// Begin, advance or clean up after the move of host volumes.
    MoveVolumes(MoveVolumes) = "move_volumes", rules 9, |_| Record;
    /// Let allocations end that were finishing their requests.
    ReleaseAllocs(ReleaseAllocs) = "release_allocs", rules 10, |_| Cluster;
    /// Store the settings of the mesh, and free expired addresses.
    MaintainMesh(MaintainMesh) = "maintain_mesh", rules 10, |_| Cluster;
    /// Create, replace or delete intentions.
    ChangeIntentions(Box<ChangeIntentions>) = "change_intentions", rules 10, |command| Namespace(&command.namespace);
    /// Apply, pause, resume, sync or delete a source.
    ChangeSource(Box<ChangeSource>) = "change_source", rules 10, |command| Namespace(&command.key.namespace);
    /// Store what the leader has fetched for an application, or write one of its jobs.
    #[serde(rename = "AdvanceSource")]
    AdvanceApp(Box<AdvanceApp>) = "advance_source", rules 10, |command| Namespace(command.namespace());
    /// Add, mute or delete a notifier.
    ChangeNotifier(Box<ChangeNotifier>) = "change_notifier", rules 10, |command| Namespace(&command.key.namespace);
    /// Queue the alerts of a notifier, or record the outcome of their delivery.
    AdvanceNotifier(Box<AdvanceNotifier>) = "advance_notifier", rules 10, |command| Namespace(&command.key.namespace);
    /// Replace the faults of one kind of the leader's work.
    ReportFaults(Box<ReportFaults>) = "report_faults", rules 10, |_| Cluster;
    /// Give host names to namespaces, or free them.
    HoldHosts(HoldHosts) = "hold_hosts", rules 11, |_| Cluster;
    /// Move the cluster's time, and the stored times that depend on it.
    StepClock(StepClock) = "step_clock", rules 11, |_| Cluster;
    /// Hold or resume the children of a job, or stop jobs that wait.
    ChangeQueue(ChangeQueue) = "change_queue", rules 11, |command| Namespace(&command.namespace);
    /// Write or delete a standalone service.
    ChangeService(ChangeService) = "change_service", rules 11, |command| Namespace(&command.namespace);
    /// Accept a revision of a Compose project or of a pack.
    SubmitApp(Box<SubmitApp>) = "submit_app", rules 11, |command| Namespace(&command.key.namespace);
    /// Write a setting unless it has changed since it was read.
    CheckAndSet(Box<CheckAndSet>) = "check_and_set", rules 11, |command| command.subject();
}

/// What a command changes. The HTTP API refuses a command about another subject than its request was authorised for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    Namespace(&'a orch_model::Namespace),
    /// By namespace and path.
    Variable(&'a orch_model::Namespace, &'a str),
    NodePool(&'a str),
    /// A record of some namespace, named by its ID. The route has to look that namespace up.
    Record,
    /// Nothing of a single namespace.
    Cluster,
}

impl Command {
    /// Whether it brings new jobs or data, if it is encoded in `bytes`. All others keep the cluster going, or make room.
    pub fn adds_work(&self, bytes: usize) -> bool {
        let is_setting = matches!(
            self,
            Self::ChangeAcl(_)
                | Self::ChangeLogin(_)
                | Self::ChangeQuota(_)
                | Self::ChangeIntentions(_)
                | Self::ChangeService(_)
                | Self::ChangeSource(_)
                | Self::ChangeNotifier(_)
                | Self::ChangeCsiVolume(_)
                | Self::CheckAndSet(_)
                | Self::PutHostVolume(_)
                | Self::PutNamespace(_)
                | Self::PutNodePool(_)
                | Self::Replicate(_)
                | Self::ScaleJob(_)
                | Self::TagJobVersion(_)
        );
        if is_setting {
            // An operator may need a small one to make room, such as a login.
            return bytes > 2048;
        }
        if let Self::ChangeVariable(command) = self {
            return matches!(command.change, VariableChange::Put { .. });
        }
        // One that only stops or removes jobs may be needed to make room.
        if let Self::SubmitApp(command) = self {
            let has_services = command.services.as_ref().is_some_and(|services| !services.is_empty());
            return has_services || command.renderings.iter().any(|rendering| !rendering.job.stop);
        }
        matches!(
            self,
            Self::RegisterJob(_)
                | Self::DispatchJob(_)
                | Self::LaunchJob(_)
                | Self::AdvanceApp(_)
                | Self::RestoreState(_)
        )
    }
}

/// A command that some server of the cluster could not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "some servers are too old for this request: upgrade all of them first (`orch server members` lists their versions)"
)]
pub struct TooNew;

impl State {
    /// Fails unless all servers know the command. A field or variant that is newer than its command needs a check of its own.
    pub fn check_rules_of(&self, command: &Command) -> Result<(), TooNew> {
        // An upgraded cluster takes no write before its rules are raised, so no code has to spare servers of earlier rules.
        let is_outdated = self.meta().cluster_id.is_some() && self.rules() < crate::OLDEST_SHARED_RULES;
        if command.first_rules() > self.rules() || is_outdated && !matches!(command, Command::RaiseVersion(_)) {
            return Err(TooNew);
        }
        Ok(())
    }
}

/// The reply to a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ThreadSafe)]
pub enum Reply {
    Done,
    /// A job was written, stopped or evaluated.
    Job {
        /// The new evaluation.
        eval_id: Option<EvalId>,
        /// Index at which the job was last written.
        job_modify_index: StateIndex,
    },
    /// A parameterized job was dispatched.
    Dispatched {
        /// The child.
        job_id: JobId,
        /// The new evaluation; `None` if the child existed already, or is periodic.
        eval_id: Option<EvalId>,
        /// Index at which the child was created.
        job_create_index: StateIndex,
    },
    /// Evaluations were created.
    Evals {
        eval_ids: Vec<EvalId>,
    },
    /// A session was opened.
    Session {
        /// Epoch of the session. Reports about older sessions are ignored.
        epoch: u64,
    },
    /// A deployment was changed.
    Deployment {
        /// The new evaluation.
        eval_id: Option<EvalId>,
        /// Index at which the deployment was last written.
        modify_index: StateIndex,
        /// The version that the job was reverted to.
        reverted_to: Option<u64>,
    },
    /// The result of each plan.
    Plans(Vec<PlanResult>),
    /// The command was not applied.
    Rejected(Rejection),
    /// An earlier entry had the same ID, and the proposer has that entry's reply.
    Repeated,
    /// The command was not applied, because its ID is too old to tell whether it repeats an earlier entry.
    Expired,
}

/// A command that was logged and applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Committed {
    /// Index of its entry.
    pub index: StateIndex,
    /// The reply of the command itself, and never [`Reply::Rejected`]: proposers get a rejection as an error.
    pub reply: Reply,
}

/// The reason why a command was not applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    pub kind: RejectionKind,
    /// A sentence for users.
    pub message: String,
    /// Set if a program must tell this rejection from others of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<ErrorCode>,
}

impl Rejection {
    pub fn new(kind: RejectionKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), code: None }
    }
}

/// The kind of a rejection. It decides the status code of an HTTP response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejectionKind {
    /// The command refers to a missing record.
    NotFound,
    Invalid,
    /// The state is not what the command requires.
    Conflict,
    Forbidden,
    /// A limit is reached.
    TooMany,
}

impl Reply {
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::Rejected(Rejection::new(RejectionKind::NotFound, message))
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::Rejected(Rejection::new(RejectionKind::Conflict, message))
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Rejected(Rejection::new(RejectionKind::Invalid, message))
    }

    /// The rejection of job writes while the operator has disabled them. Clients match on the text.
    pub(crate) fn registration_disabled() -> Self {
        Self::forbidden("Job registration, dispatch, and scale are disabled by the scheduler configuration")
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::Rejected(Rejection::new(RejectionKind::Forbidden, message))
    }
}

/// Maximum count of a group. Agents can have a lower limit.
pub const MAX_GROUP_COUNT: u32 = 1_000_000;

/// An error message if a group of the job has a count above [`MAX_GROUP_COUNT`].
fn count_error(job: &Job) -> Option<String> {
    let group = job.task_groups.iter().find(|group| group.count > i64::from(MAX_GROUP_COUNT))?;
    Some(format!("the count of group {:?} is {}, the maximum is {MAX_GROUP_COUNT}", group.name, group.count))
}

/// An error message if the job was not last written at the index that the client enforces. Clients match on the text.
fn index_conflict(wanted: StateIndex, current: Option<&Job>) -> Option<String> {
    let why = match current {
        Some(_) if wanted == StateIndex(0) => "job already exists".to_owned(),
        Some(job) if job.job_modify_index != wanted => {
            format!("job exists with conflicting job modify index: {}", job.job_modify_index)
        }
        None if wanted != StateIndex(0) => "job does not exist".to_owned(),
        Some(_) | None => return None,
    };
    Some(format!("Enforcing job modify index {wanted}: {why}"))
}

/// Writes `job` as the next version of the stored job, or as the first one.
pub(crate) fn write_version(tx: &mut Tx<'_>, mut job: Job, submission: Option<Arc<Submission>>) -> Arc<Job> {
    let key = job.key();
    job.job_modify_index = tx.index;
    job.submit_time = tx.now;
    job.stable = false;
    job.status_description.clear();
    (job.create_index, job.version) = match tx.state.job(&key) {
        Some(current) => (current.create_index, current.version.saturating_add(1)),
        None => (tx.index, 0),
    };
    let version = job.version_key();
    tx.put_job(job);
    if let Some(submission) = submission {
        tx.put_submission(version, submission);
    }
    tx.state.job(&key).cloned().expect("the job was written a line above")
}

/// The submission of a version that is derived from `job`: its source, with the new submitter or none.
fn resubmission(tx: &Tx<'_>, job: &Job, submitter: Option<&Submitter>) -> Option<Arc<Submission>> {
    let stored = tx.state.submission(&job.version_key());
    if stored.and_then(|stored| stored.submitter.as_ref()) == submitter {
        return stored.cloned();
    }
    let source = stored.filter(|stored| !stored.lacks_source()).map(|stored| Submission::clone(stored));
    (source.is_some() || submitter.is_some())
        .then(|| Arc::new(Submission { submitter: submitter.cloned(), ..source.unwrap_or_default() }))
}

/// A job like `parent`, which is a template, with the ID of a child.
fn child_of(parent: &Job, id: JobId) -> Job {
    Job { name: id.to_string(), id, parent_id: parent.id.to_string(), version_tag: None, ..parent.clone() }
}

/// A new evaluation of `job`, with the ID that the proposer chose.
fn requested_eval(
    id: EvalId,
    job: &orch_model::Job,
    priority: Option<u16>,
    trigger: orch_model::evaluation::Trigger,
) -> Evaluation {
    let priority = priority.unwrap_or_else(|| u16::try_from(job.priority).unwrap_or_default());
    let kind = job.kind().unwrap_or(orch_model::job::JobType::Service);
    let mut eval = Evaluation::new(id, &job.key(), priority, kind, trigger);
    eval.job_modify_index = job.job_modify_index;
    eval
}
