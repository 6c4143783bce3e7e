//! Versions of the replicated state machine, called rules.
//!
//! Servers of different releases must compute the same state from the same log. Each entry therefore names the rules
//! that it was proposed under, and `apply` keeps to them.

/// The newest rules that this build knows: what `apply` does, and what log and snapshots may contain.
///
/// A new command, a new field, or a change to what `apply` does raises them. The cluster's version is the newest rules
/// that all its servers know. Nothing newer is proposed, and entries of older rules are applied as they were then.
pub const RULES: u16 = 11;

/// The oldest rules of stored data.
pub const OLDEST_RULES: u16 = 4;

/// The oldest rules of other servers with which this build can share a cluster. Only `apply` looks at earlier ones.
pub const OLDEST_SHARED_RULES: u16 = 10;

/// Deployments, the digest, session epochs that survive the purge of a node, and stricter garbage collection.
pub(crate) const RULES_WITH_DEPLOYMENTS: u16 = 2;

// Rules 3 added host volumes. `apply` need not check for them: no command or job in an older log uses them.

/// Allocations of a node without heartbeats are kept as long as the `disconnect` block of their group allows.
pub(crate) const RULES_WITH_DISCONNECT: u16 = 4;

// Rules 4 were released. Fields that rules 5 add to an older command are omitted from its encoding while they have
// their default, so that servers with rules 4 can read the log until all servers know rules 5.

/// Registering a job rejects a change of its type, and can preserve the counts and resources of the stored job.
pub const RULES_WITH_JOB_CHECKS: u16 = 5;

/// A running allocation may become pending again, while it waits for a restart.
pub(crate) const RULES_WITH_RESTARTS: u16 = 5;

/// Namespaces and node pools are records, and jobs that name a missing one are rejected.
///
/// The entry that raises a cluster to these rules creates all that stored jobs, volumes and nodes name.
pub const RULES_WITH_PARTITIONS: u16 = 6;

/// `system` and `sysbatch` jobs. Older rules do not evaluate them for nodes that join.
pub const RULES_WITH_SYSTEM_JOBS: u16 = 7;

/// Preemption.
pub const RULES_WITH_PREEMPTION: u16 = 7;

/// Limits that clients enforce by themselves, such as `max_run_duration`.
pub const RULES_WITH_CLIENT_LIMITS: u16 = 7;

// Rules 8 were released, and are frozen. Fields of rules 9 are omitted from the encoding while they have their default,
// as those of rules 5 are.

/// A node that returns keeps the lost allocations that have not been replaced.
pub(crate) const RULES_WITH_RECLAIM: u16 = 9;

/// Purges of jobs are recorded, so that nodes delete the logs that they have kept.
pub const RULES_WITH_PURGES: u16 = 9;

/// System jobs are evaluated when only `unique.` keys of a node's metadata change.
pub(crate) const RULES_WITH_UNIQUE_META: u16 = 9;

/// Versions of jobs name the token that made them, and the version of a stop keeps the job's source.
pub const RULES_WITH_SUBMITTERS: u16 = 9;

/// The built-in autoscaler, and registrations and reverts that keep the counts of autoscaled groups.
pub const RULES_WITH_AUTOSCALING: u16 = 9;

/// Staged rollouts, and progress deadlines that allow for nodes that are away, downloads and holds.
pub const RULES_WITH_FLEETS: u16 = 9;

/// CSI volumes, their attachments, and the reports of nodes about plugins.
pub const RULES_WITH_CSI: u16 = 9;

/// Host volumes that move to other nodes.
pub const RULES_WITH_VOLUME_MOVES: u16 = 9;

// Rules 9 were released, and are frozen. Fields of rules 10 are omitted from the encoding while they have their default.

/// Proposals have IDs, by which the state recognises a repetition.
pub const RULES_WITH_PROPOSAL_IDS: u16 = 10;

/// A restore keeps what has happened since the backup, such as launches, locks and revocations.
pub const RULES_WITH_LASTING_FACTS: u16 = 10;

/// A rollout over regions does not undo a later change of the job in one region.
pub const RULES_WITH_LOCAL_OVERRIDES: u16 = 10;

/// A job's claims on host volumes outlast the garbage collection of the job.
pub const RULES_WITH_LASTING_CLAIMS: u16 = 10;

/// A revert updates an allocation in place that still runs for its successor, and a stop can obey `reschedule`.
pub const RULES_WITH_SUCCESSION: u16 = 10;

/// External volumes and snapshots belong to a namespace, and a plugin's job says whether a detach is a fence.
pub const RULES_WITH_CSI_OWNERS: u16 = 10;

/// An allocation that the autoscaler stops finishes its open requests.
pub(crate) const RULES_WITH_FINISHED_REQUESTS: u16 = 10;

/// The drain of a shrinking pool starts the replacement of a service's instance before it stops that instance.
pub(crate) const RULES_WITH_OVERLAPPING_MOVES: u16 = 10;

/// The mesh: its addresses, intentions and settings, and the reports of clients about services in it.
pub const RULES_WITH_MESH: u16 = 10;

// Rules 10 were released, and are frozen. Fields of rules 11 are omitted from the encoding while they have their default.

/// A cluster that is not secured serves only its owner. Older servers would let everyone in, and know no owner.
pub const RULES_WITH_OWNER: u16 = 11;

/// Stating the default `access_mode` of a volume replaces no allocation, and by itself makes no new version of the job.
pub const RULES_WITH_STATED_ACCESS: u16 = 11;

/// Host names have a holder, tasks report guessed namespaces, and no upstream leads to a third namespace.
pub const RULES_WITH_EXACT_NAMES: u16 = 11;

/// The cluster's time moves in steps, also back, and timeouts move with it. Reports of nodes are not ordered by their times.
pub const RULES_WITH_CLOCK_STEPS: u16 = 11;

/// Nodes report their conditions.
pub const RULES_WITH_CONDITIONS: u16 = 11;

/// Groups have serving versions, a rollout follows present readiness, and scaling does not retry a failed deployment.
pub const RULES_WITH_SERVING_VERSIONS: u16 = 11;

/// A move waits for batch work that must not run twice. Claims bind to configured volumes too, and follow a renamed group.
pub const RULES_WITH_VOLUME_USERS: u16 = 11;

/// The restore of a backup from the cluster's own past writes only intent.
pub(crate) const RULES_WITH_RESTORED_INTENT: u16 = 11;

/// An allocation stops for its replacement only if that placement is accepted.
pub(crate) const RULES_WITH_CONDITIONAL_STOPS: u16 = 11;

/// Instances are records, and a new allocation says where its data is.
pub(crate) const RULES_WITH_INSTANCES: u16 = 11;

/// Waiting jobs reserve room, avoid nodes on which they fail, and can be held, limited and given up.
pub const RULES_WITH_QUEUE: u16 = 11;

/// A launch that makes up for an outage names the time that was due.
pub const RULES_WITH_DUE_LAUNCHES: u16 = 11;

/// Standalone services and node ports, and the keys `subdomain`, `internal` and `protocol` of networks.
pub const RULES_WITH_STANDALONE_SERVICES: u16 = 11;

/// Commands submit applications. Revisions are recorded, and judged by what they do to data.
pub const RULES_WITH_APPS: u16 = 11;

/// Absent servers, services that have quit and sources that a restore has paused are recorded. Notifiers have heartbeats and labels.
pub const RULES_WITH_EXPECTATIONS: u16 = 11;
