//! The replicated state: its tables and indexes.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use orch_model::acl::{AclPolicy, AclRole, AclToken, SecretHash};
use orch_model::acl_login::{AuthMethod, BindingRule, OneTimeToken};
use orch_model::apps::{App, AppKey, LeftData, ManagedJob, Rendering, Revision};
use orch_model::clock_steps::ClockSteps;
use orch_model::csi::{Attachment, CsiVolume, ExternalKey, Ownership, VolumeKey};
use orch_model::enrolment::{AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, JoinToken};
use orch_model::identity::SigningKey;
use orch_model::ids::{AclBindingRuleId, AclRoleId, AclTokenId, ClusterId, SigningKeyId};
use orch_model::keyring::{RecoverableKey, RootKey};
use orch_model::mesh::{Intention, IntentionKey};
use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::notify::{Fault, FaultKind, Notifier, NotifierKey};
use orch_model::operator::{SchedulerConfig, StoredAutopilot};
use orch_model::quota::{Quota, QuotaUsage};
use orch_model::region::{Region, RegionToken};
use orch_model::variable::{NamedItems, Variable};
use orch_model::volume::VolumeClaim;
use orch_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, HostVolume, HostVolumeId, Job, JobId, JobKey,
    JobVersionKey, Namespace, Nanos, Node, NodeId, RootKeyId, StateIndex, Timestamp,
};
use orch_thread_safe::ThreadSafe;
use serde::{Deserialize, Serialize};

use crate::declared_services::DeclaredServices;
use crate::host_index::HostIndex;
use crate::instance::InstanceTable;
use crate::mesh_addresses::MeshAddresses;
use crate::proposal::RecentProposals;
use crate::queue::QueueIndex;
use crate::recent_values::RecentValues;
use crate::region_rollout::RegionRollout;
use crate::restore::{PendingRestore, Restored};
use crate::route_index::RouteIndex;
use crate::row::{JobRow, RecommendationRow, ServiceRow, Submission};
use crate::rules::{OLDEST_RULES, RULES};
use crate::scope::{Scope, Table};
use crate::usage::UsageView;

/// From this long before a token expires, the leader stores the time. So a token that has expired before a crash has done so
/// at most this long after the stored time.
pub const UNSTORED_TIME: Nanos = Nanos::from_secs(6);

/// The replicated state after some entry of the log.
///
/// Cloning is O(1): the maps are persistent and share their nodes. A clone is an immutable snapshot, while the applier
/// changes the original.
#[derive(Debug, Clone, Default, ThreadSafe)]
pub struct State {
    pub(crate) meta: Arc<Meta>,
    pub(crate) jobs: OrdMap<JobKey, Arc<JobRow>>,
    /// The `system` jobs that are not stopped: a node that joins has them evaluated.
    pub(crate) system_jobs: OrdSet<JobKey>,
    /// The periodic jobs that are neither stopped nor disabled.
    pub(crate) periodic_jobs: OrdSet<JobKey>,
    /// Jobs with autoscaling or canary analysis.
    pub(crate) metered_jobs: OrdSet<JobKey>,
    /// Jobs with a task that has an enabled `scaling` block.
    pub(crate) sized_jobs: OrdSet<JobKey>,
    /// Jobs that depend on other jobs, and are not stopped.
    pub(crate) dependent_jobs: OrdSet<JobKey>,
    /// Jobs with a group that waits for its dependencies, or has yet to complete.
    pub(crate) progressing_jobs: OrdSet<JobKey>,
    /// The parent, the idempotency token and the ID of each dispatched job that has a token.
    pub(crate) dispatch_tokens: OrdSet<(JobKey, String, JobId)>,
    pub(crate) routes: RouteIndex,
    pub(crate) hosts: HostIndex,
    pub(crate) declared_services: DeclaredServices,
    pub(crate) versions: OrdMap<JobVersionKey, Arc<Job>>,
    pub(crate) submissions: OrdMap<JobVersionKey, Arc<Submission>>,
    /// The index of the last purge of each job.
    pub(crate) purges: OrdMap<JobKey, StateIndex>,
    pub(crate) purges_by_index: OrdMap<StateIndex, JobKey>,
    /// By job, and then by group, task and resource.
    pub(crate) recommendations: OrdMap<JobKey, Arc<Vec<RecommendationRow>>>,
    pub(crate) evals: OrdMap<EvalId, Arc<Evaluation>>,
    pub(crate) evals_by_job: OrdMap<JobKey, OrdSet<EvalId>>,
    /// Evaluations that have not ended.
    pub(crate) live_evals: OrdSet<(JobKey, EvalId)>,
    pub(crate) evals_by_creation: ByCreation<EvalId>,
    pub(crate) queue: QueueIndex,
    pub(crate) recent: RecentValues,
    pub(crate) allocs: OrdMap<AllocId, Arc<Allocation>>,
    pub(crate) allocs_by_job: OrdMap<JobKey, OrdMap<AllocId, Arc<Allocation>>>,
    pub(crate) allocs_by_node: OrdMap<NodeId, NodeAllocs>,
    pub(crate) allocs_by_creation: ByCreation<AllocId>,
    pub(crate) instances: InstanceTable,
    /// The services with instances, by namespace and name; derived from the allocations.
    pub(crate) services: OrdMap<(Namespace, String), Arc<ServiceRow>>,
    pub(crate) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(crate) deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    pub(crate) deployments_by_job: OrdMap<JobKey, OrdSet<DeploymentId>>,
    pub(crate) deployments_by_creation: ByCreation<DeploymentId>,
    pub(crate) host_volumes: OrdMap<HostVolumeId, Arc<HostVolume>>,
    pub(crate) host_volumes_by_node: OrdMap<NodeId, OrdSet<HostVolumeId>>,
    pub(crate) volume_claims: OrdMap<ClaimKey, Arc<VolumeClaim>>,
    pub(crate) csi_volumes: OrdMap<VolumeKey, Arc<CsiVolume>>,
    pub(crate) abandoned_volumes: OrdSet<HostVolumeId>,
    pub(crate) csi_owners: OrdMap<ExternalKey, Arc<Ownership>>,
    /// The allocations that ask for each CSI volume and have not ended on their node; derived.
    pub(crate) csi_users: OrdSet<(VolumeKey, AllocId)>,
    /// The nodes that report a controller of each plugin; derived.
    pub(crate) csi_controllers: OrdSet<(String, NodeId)>,
    pub(crate) attachments: OrdMap<(VolumeKey, NodeId), Arc<Attachment>>,
    pub(crate) attachments_by_node: OrdSet<(NodeId, VolumeKey)>,
    /// The attachments in another state than `attached`.
    pub(crate) moving_attachments: OrdSet<(VolumeKey, NodeId)>,
    pub(crate) namespaces: OrdMap<Namespace, Arc<NamespaceSpec>>,
    pub(crate) node_pools: OrdMap<String, Arc<NodePool>>,
    pub(crate) quotas: OrdMap<String, Arc<Quota>>,
    /// What the namespaces of each quota use together; derived, not part of snapshots.
    pub(crate) quota_usage: OrdMap<String, Arc<QuotaUsage>>,
    /// CAs by the index of their creation.
    pub(crate) authorities: OrdMap<StateIndex, Arc<CertificateAuthority>>,
    pub(crate) enrolled: OrdMap<AgentId, Arc<EnrolledAgent>>,
    /// Join tokens by the hash of their secret.
    pub(crate) join_tokens: OrdMap<[u8; 32], Arc<JoinToken>>,
    pub(crate) root_keys: OrdMap<RootKeyId, Arc<RootKey>>,
    pub(crate) signing_keys: OrdMap<SigningKeyId, Arc<SigningKey>>,
    pub(crate) acl_policies: OrdMap<String, Arc<AclPolicy>>,
    pub(crate) acl_roles: OrdMap<AclRoleId, Arc<AclRole>>,
    pub(crate) acl_tokens: OrdMap<AclTokenId, Arc<AclToken>>,
    pub(crate) acl_secrets: OrdMap<SecretHash, AclTokenId>,
    pub(crate) auth_methods: OrdMap<String, Arc<AuthMethod>>,
    pub(crate) binding_rules: OrdMap<AclBindingRuleId, Arc<BindingRule>>,
    /// One-time tokens by the hash of their secret.
    pub(crate) one_time_tokens: OrdMap<[u8; 32], Arc<OneTimeToken>>,
    /// By namespace and path.
    pub(crate) variables: OrdMap<(Namespace, String), Arc<Variable>>,
    /// Namespace, job and path for each reader that a variable names; derived.
    pub(crate) variable_readers: OrdSet<(Namespace, String, String)>,
    /// Items of variables that versions of jobs name.
    pub(crate) named_items: OrdMap<(Namespace, String, StateIndex), Arc<NamedItems>>,
    pub(crate) regions: OrdMap<String, Arc<Region>>,
    /// By the hash of their secret.
    pub(crate) region_tokens: OrdMap<[u8; 32], RegionToken>,
    pub(crate) region_rollouts: OrdMap<JobKey, Arc<RegionRollout>>,
    pub(crate) mesh: MeshAddresses,
    pub(crate) standalone: crate::mesh_addresses::StandaloneServices,
    pub(crate) intentions: OrdMap<IntentionKey, Arc<Intention>>,
    pub(crate) apps: OrdMap<AppKey, Arc<App>>,
    pub(crate) revisions: OrdMap<(AppKey, u64), Arc<Revision>>,
    pub(crate) left_data: OrdMap<Namespace, Arc<[LeftData]>>,
    pub(crate) managed_jobs: OrdMap<(AppKey, JobKey), Arc<ManagedJob>>,
    /// The application that has written each job; derived.
    pub(crate) job_owners: OrdMap<JobKey, AppKey>,
    /// The received renderings of a commit that is not accepted yet.
    pub(crate) staged_renderings: OrdMap<AppKey, Vec<Arc<Rendering>>>,
    pub(crate) notifiers: OrdMap<NotifierKey, Arc<Notifier>>,
    /// By kind and subject.
    pub(crate) faults: OrdMap<(FaultKind, String), Fault>,
    pub(crate) proposals: RecentProposals,
    pub(crate) usage: UsageView,
    /// The received parts of a backup that is being restored.
    pub(crate) restore: Option<Arc<PendingRestore>>,
    pub(crate) table_indexes: OrdMap<Table, StateIndex>,
    pub(crate) namespace_indexes: OrdMap<(Table, Namespace), StateIndex>,
}

/// IDs in the order in which the API lists the records: by creation index, then ID.
pub(crate) type ByCreation<Id> = OrdSet<(StateIndex, Id)>;

/// Key of a volume claim: job, group, instance index, volume name.
pub(crate) type ClaimKey = (JobKey, String, u32, String);

/// The allocations of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeAllocs {
    pub(crate) ids: OrdSet<AllocId>,
    /// Index of the last change to one of them.
    pub(crate) index: StateIndex,
}

/// Data about the cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Meta {
    /// `None` until the first entry of the cluster.
    pub cluster_id: Option<ClusterId>,
    /// State index minus log index. Restoring a backup raises it, so that state indexes never go back.
    pub index_base: u64,
    /// Newest rules that all servers were seen to know; see [`State::rules`].
    pub version: u16,
    /// Time of the newest entry.
    pub now: Timestamp,
    /// Index of the newest entry.
    pub last_index: StateIndex,
    pub scheduler: SchedulerConfig,
    /// Highest session epoch of all purged nodes. A node that registers again starts above it, so that reports about
    /// its former sessions stay void.
    pub purged_epoch: u64,
    /// Running hash of all writes; see [`crate::digest`].
    pub digest: u64,
    /// Index and digest of the last checkpoint.
    pub checkpoint: Option<(StateIndex, u64)>,
    /// ID and index of the last restore that has written only intent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_intent: Option<(uuid::Uuid, StateIndex)>,
    /// Backups that have replaced the state of this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// The agents that must have a certificate.
    #[serde(skip_serializing_if = "CertificatesRequired::is_none")]
    pub certificates: CertificatesRequired,
    /// Index at which the first management token was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_bootstrapped: Option<StateIndex>,
    /// Whether requests and new agents need a token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closed: bool,
    /// Key-encryption keys that a recovery key opens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recoverable: Vec<RecoverableKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autopilot: Option<StoredAutopilot>,
    #[serde(skip_serializing_if = "ClockSteps::is_empty")]
    pub clock_steps: ClockSteps,
}

impl State {
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The rules for new entries: the newest that all servers know. They never fall.
    pub fn rules(&self) -> u16 {
        self.meta.version.clamp(OLDEST_RULES, RULES)
    }

    /// Whether a backup of `cluster` was restored here, so that its clients belong to this cluster now.
    pub fn has_taken_over(&self, cluster: &str) -> bool {
        let restored = self.meta.restored.iter().flat_map(|restored| &restored.clusters);
        restored.into_iter().any(|id| id.to_string() == cluster)
    }

    /// Time of the newest entry: the only clock of the state machine.
    pub fn now(&self) -> Timestamp {
        self.meta.now
    }

    /// The time to go on from when a clock shows `time`: never before the stored time, nor before what may have followed it.
    pub fn resumed_time(&self, time: Timestamp) -> Timestamp {
        if self.now().since(time) > UNSTORED_TIME { self.now().plus(UNSTORED_TIME) } else { time.max(self.now()) }
    }

    /// The recent steps of the cluster's time. Ask them before something is erased for its age.
    pub fn clock_steps(&self) -> &ClockSteps {
        &self.meta.clock_steps
    }

    /// Index of the newest entry.
    pub fn last_index(&self) -> StateIndex {
        self.meta.last_index
    }

    /// Resource usage per node.
    pub fn usage(&self) -> &UsageView {
        &self.usage
    }

    /// Index of the last write to a table, deletions included.
    pub fn table_index(&self, table: Table) -> StateIndex {
        self.table_indexes.get(&table).copied().unwrap_or_default()
    }

    pub(crate) fn namespace_index(&self, table: Table, namespace: &Namespace) -> StateIndex {
        self.namespace_indexes.get(&(table, namespace.clone())).copied().unwrap_or_default()
    }

    /// Index of the last write to `scope`, deletions included; at least 1.
    ///
    /// It never goes back, or blocking queries would miss changes. A missing record therefore has the index of its
    /// table, and no index is lower than the index of the last restored backup.
    pub fn scope_index(&self, scope: &Scope) -> StateIndex {
        let index = match scope {
            Scope::Table(table) => self.table_index(*table),
            Scope::Namespace(table, namespace) => self.namespace_index(*table, namespace),
            Scope::Job(table, key) => match (self.job_row(key), table) {
                (Some(row), Table::Jobs) => row.modify_index.max(row.summary_index).max(row.scaling_index),
                (Some(row), Table::Allocs) => row.allocs_index.max(row.job.create_index),
                (Some(row), Table::Evals) => row.evals_index.max(row.job.create_index),
                (Some(row), Table::Deployments) => row.deployments_index.max(row.job.create_index),
                // No index of the job's row was higher than these two before it was purged.
                (None, _) => self.table_index(*table).max(self.table_index(Table::Jobs)),
                (Some(_), _) => self.table_index(*table),
            },
            Scope::Node(Table::Allocs, node) => self.node_allocs_index(node),
            Scope::Node(table, node) => self.node(node).map_or(self.table_index(*table), |node| node.modify_index),
            Scope::Eval(id) => self.eval(id).map_or(self.table_index(Table::Evals), |eval| eval.modify_index),
            Scope::Deployment(id) => {
                self.deployment(id).map_or(self.table_index(Table::Deployments), |deployment| deployment.modify_index)
            }
            Scope::HostVolume(id) => {
                self.host_volume(id).map_or(self.table_index(Table::HostVolumes), |volume| volume.modify_index)
            }
            Scope::CsiVolume(key) => {
                self.csi_volume(key).map_or(self.table_index(Table::CsiVolumes), |volume| volume.modify_index)
            }
            Scope::Variable(namespace, path) => self
                .variable(namespace, path)
                .map_or(self.namespace_index(Table::Variables, namespace), |variable| variable.modify_index),
            Scope::Service(namespace, name) => {
                self.service_index(namespace, name).unwrap_or_else(|| self.namespace_index(Table::Services, namespace))
            }
            Scope::Alloc(id) => self.alloc(id).map_or(self.table_index(Table::Allocs), |alloc| alloc.modify_index),
        };
        index.max(self.lowest_scope_index())
    }

    /// An index that no scope exceeds. Unlike [`Self::last_index`], that holds before the first write, too.
    pub fn highest_scope_index(&self) -> StateIndex {
        self.last_index().max(self.lowest_scope_index())
    }

    fn lowest_scope_index(&self) -> StateIndex {
        StateIndex(self.meta.index_base.max(1))
    }
}
