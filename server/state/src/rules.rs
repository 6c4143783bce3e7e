//! Versions of the replicated state machine, called rules.
//!
//! Servers of different releases must compute the same state from the same log. Each entry therefore names the rules
//! that it was proposed under, and `apply` keeps to them.

/// The newest rules that this build knows: what `apply` does, and what log and snapshots may contain.
///
/// A new command, a new field, or a change to what `apply` does raises them. The cluster's version is the newest rules
/// that all its servers know. Nothing newer is proposed, and entries of older rules are applied as they were then.
pub const RULES: u16 = 10;

/// The oldest rules of other servers with which this build can share a cluster.
pub const OLDEST_RULES: u16 = 4;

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

/// Backups can be restored.
pub const RULES_WITH_RESTORE: u16 = 5;

/// Namespaces and node pools are records, and jobs that name a missing one are rejected.
///
/// The entry that raises a cluster to these rules creates all that stored jobs, volumes and nodes name.
pub const RULES_WITH_PARTITIONS: u16 = 6;

/// `system` and `sysbatch` jobs. Older rules do not evaluate them for nodes that join.
pub const RULES_WITH_SYSTEM_JOBS: u16 = 7;

/// Dispatching parameterized jobs, which are not evaluated themselves.
pub const RULES_WITH_DISPATCH: u16 = 7;

/// Canaries, and allocations that run an older version of their job until it is promoted.
pub const RULES_WITH_CANARIES: u16 = 7;

/// Launching periodic jobs.
pub const RULES_WITH_PERIODIC_JOBS: u16 = 7;

/// Tags of job versions.
pub const RULES_WITH_VERSION_TAGS: u16 = 7;

/// Preemption.
pub const RULES_WITH_PREEMPTION: u16 = 7;

/// Limits that clients enforce by themselves, such as `max_run_duration`.
pub const RULES_WITH_CLIENT_LIMITS: u16 = 7;

/// Certificates of agents.
pub const RULES_WITH_CERTIFICATES: u16 = 8;

/// Draining of nodes.
pub const RULES_WITH_DRAINS: u16 = 7;

/// Devices of nodes, and allocations that hold them.
pub const RULES_WITH_DEVICES: u16 = 7;

/// Root keys, which encrypt secrets, and variables.
pub const RULES_WITH_KEYRING: u16 = 8;

/// Nodes whose secret is stored as a hash.
pub const RULES_WITH_HASHED_SECRETS: u16 = 8;

/// Quotas.
pub const RULES_WITH_QUOTAS: u16 = 8;

/// Services of allocations, as their clients report them.
pub const RULES_WITH_SERVICES: u16 = 8;

/// Policies, tokens and roles of access control.
pub const RULES_WITH_ACL: u16 = 8;

// Rules 8 were released, and are frozen. Fields of rules 9 are omitted from the encoding while they have their default,
// as those of rules 5 are.

/// The report of a service has variables of its own, and names the check that fails.
pub const RULES_WITH_SERVICE_DETAILS: u16 = 9;

/// A node that returns keeps the lost allocations that have not been replaced.
pub(crate) const RULES_WITH_RECLAIM: u16 = 9;

/// Purges of jobs are recorded, so that nodes delete the logs that they have kept.
pub const RULES_WITH_PURGES: u16 = 9;

/// Cron expressions with all of Nomad's syntax. An older leader could not parse them, and would never launch the job.
pub const RULES_WITH_EXTENDED_CRON: u16 = 9;

/// System jobs are evaluated when only `unique.` keys of a node's metadata change.
pub(crate) const RULES_WITH_UNIQUE_META: u16 = 9;

/// Versions of jobs name the token that made them, and the version of a stop keeps the job's source.
pub const RULES_WITH_SUBMITTERS: u16 = 9;

/// The built-in autoscaler, and registrations and reverts that keep the counts of autoscaled groups.
pub const RULES_WITH_AUTOSCALING: u16 = 9;

/// Canaries that are judged by their traffic.
pub const RULES_WITH_CANARY_ANALYSIS: u16 = 9;

/// `depends_on`, `restart.on` and `exec` checks. An older leader would start all groups at once.
pub const RULES_WITH_DEPENDENCIES: u16 = 9;

/// Recommendations for the resources of tasks.
pub const RULES_WITH_RECOMMENDATIONS: u16 = 9;

/// Staged rollouts, and progress deadlines that allow for nodes that are away, downloads and holds.
pub const RULES_WITH_FLEETS: u16 = 9;

/// Joined regions, replication between them, and rollouts over them.
pub const RULES_WITH_REGIONS: u16 = 9;

/// Autopilot settings that are changed at run time.
pub const RULES_WITH_AUTOPILOT: u16 = 9;

/// Stored tasks keep the ports of their `network` blocks.
pub const RULES_WITH_TASK_PORTS: u16 = 9;

/// A service has a deployment while it waits for room, and scaling cancels that.
pub const RULES_WITH_WAITING_DEPLOYMENTS: u16 = 9;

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

/// Host volumes that return from the trash or from a node's report, and that are known by their directory.
pub const RULES_WITH_VOLUME_RECOVERY: u16 = 10;

/// A job's claims on host volumes outlast the garbage collection of the job.
pub const RULES_WITH_LASTING_CLAIMS: u16 = 10;

/// A revert updates an allocation in place that still runs for its successor, and a stop can obey `reschedule`.
pub const RULES_WITH_SUCCESSION: u16 = 10;

/// Garbage collection removes a job only if it is still dead.
pub(crate) const RULES_WITH_DEAD_JOB_CHECK: u16 = 10;

/// External volumes and snapshots belong to a namespace, and a plugin's job says whether a detach is a fence.
pub const RULES_WITH_CSI_OWNERS: u16 = 10;

/// An allocation that the autoscaler stops finishes its open requests.
pub(crate) const RULES_WITH_FINISHED_REQUESTS: u16 = 10;

/// The drain of a shrinking pool starts the replacement of a service's instance before it stops that instance.
pub(crate) const RULES_WITH_OVERLAPPING_MOVES: u16 = 10;

/// The mesh: its addresses, intentions and settings, and the reports of clients about services in it.
pub const RULES_WITH_MESH: u16 = 10;

/// Ports at a chosen address, containers without a limit on memory, and volumes that begin with the files of an image.
pub const RULES_WITH_COMPOSE: u16 = 10;

/// Sources, and the jobs that they manage.
pub const RULES_WITH_GITOPS: u16 = 10;

/// Notifiers, and the faults of the leader's work that they report.
pub const RULES_WITH_NOTIFIERS: u16 = 10;

/// Variables name the jobs that may read them.
pub const RULES_WITH_VARIABLE_READERS: u16 = 10;

/// A join token admits both the server and the client of an agent.
pub const RULES_WITH_TOKENS_FOR_BOTH: u16 = 10;

/// Stating the default `access_mode` of a volume replaces no allocation, and by itself makes no new version of the job.
pub const RULES_WITH_STATED_ACCESS: u16 = 11;
