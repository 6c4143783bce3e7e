//! The job, and its blocks that are not part of a group.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_thread_safe::ThreadSafe;

use super::{
    Affinity, Constraint, Dependency, JobStatus, JobType, MigrateStrategy, ReschedulePolicy, ScalingPolicy, Spread,
    TaskGroup, UpdateStrategy,
};
use crate::ids::{JobId, JobKey, JobVersionKey, Namespace, StateIndex};
use crate::shared_vec::SharedVec;
use crate::time::{Nanos, Timestamp};

/// A job: the workload to run, how many instances of it, and the rules for placing and updating them.
#[derive(Debug, Clone, PartialEq, GoJson, ThreadSafe)]
pub struct Job {
    /// Whether the job is stopped, and its allocations with it.
    pub stop: bool,
    /// Region that the job runs in.
    pub region: String,
    /// Namespace of the job.
    pub namespace: Namespace,
    /// ID of the job, unique in its namespace.
    #[json(rename = "ID")]
    pub id: JobId,
    /// ID of the periodic or parameterized job that this job was created from; empty for others.
    #[json(rename = "ParentID")]
    pub parent_id: String,
    /// Display name; default: the ID.
    pub name: String,
    /// `service`, `batch`, `system` or `sysbatch`; default: `service`.
    pub r#type: String,
    /// Priority from 1 to 100. Jobs with a higher priority are scheduled first. 0 selects the default.
    pub priority: i64,
    /// Whether to place all allocations of a plan or none.
    pub all_at_once: bool,
    /// Datacenters that the job may run in. `*` is a wildcard.
    pub datacenters: Vec<String>,
    /// Node pool that the job runs in.
    pub node_pool: String,
    /// Requirements for the nodes of all groups.
    pub constraints: Vec<Constraint>,
    /// Preferences for the nodes of all groups.
    pub affinities: Vec<Affinity>,
    /// Distribution of the allocations over the values of node attributes.
    pub spreads: Vec<Spread>,
    /// Task groups, at least one.
    pub task_groups: SharedVec<TaskGroup>,
    /// Defaults for the update strategies of the groups. In stored jobs, only `Stagger` and `MaxParallel` are set.
    pub update: UpdateStrategy,
    /// Defaults for the reschedule policies of the groups. Absent from stored jobs, whose groups have complete
    /// ones.
    #[json(omit_empty)]
    pub reschedule: Option<ReschedulePolicy>,
    /// Defaults for the migration strategies of the groups. Absent from stored jobs, whose groups have complete
    /// ones.
    #[json(omit_empty)]
    pub migrate: Option<MigrateStrategy>,
    /// Deployment to several regions.
    pub multiregion: Option<Multiregion>,
    /// Schedule of a periodic job.
    pub periodic: Option<PeriodicConfig>,
    /// Makes the job a template that is run by dispatching it with parameters.
    pub parameterized_job: Option<ParameterizedJobConfig>,
    /// Whether the job was created by dispatching a parameterized job.
    pub dispatched: bool,
    /// Idempotency token of the dispatch.
    pub dispatch_idempotency_token: String,
    /// Payload of the dispatch, in base64.
    pub payload: Option<String>,
    /// Metadata, available to all tasks.
    pub meta: BTreeMap<String, String>,
    /// Consul namespace.
    pub consul_namespace: String,
    /// Vault namespace.
    pub vault_namespace: String,
    /// Accessor ID of the token that registered the job.
    #[json(rename = "NomadTokenID")]
    pub nomad_token_id: String,
    /// Status of the job. Set by the servers.
    pub status: JobStatus,
    /// Explanation of the status.
    pub status_description: String,
    /// Whether a deployment of this version succeeded.
    pub stable: bool,
    /// Version of the job, from 0. Incremented with each change of the specification.
    pub version: u64,
    /// Time at which this version was registered.
    pub submit_time: Timestamp,
    /// Index of the first registration. A job that is purged and registered again gets a new one.
    pub create_index: StateIndex,
    /// Index of the last change of any field.
    pub modify_index: StateIndex,
    /// Index of the last change of the specification.
    pub job_modify_index: StateIndex,
    /// Description and links for the job's web page.
    #[json(rename = "UI")]
    pub ui: Option<JobUiConfig>,
    /// Tag of this version.
    pub version_tag: Option<JobVersionTag>,
    /// Groups and jobs that a new version of each group waits for.
    #[json(omit_empty)]
    pub depends_on: Vec<Dependency>,
    /// Whether it was admitted as the only writer of its host volumes without an `AccessMode`. Nodes keep two such writers
    /// of one directory apart. Set by the servers.
    #[json(omit_empty)]
    pub sole_writer: bool,
    /// Limits on how many of its children run at once, and on how long it or a child waits. Only for `batch` jobs.
    #[json(omit_empty)]
    pub queue: Option<QueueConfig>,
}

/// Limits for a batch job, or its children, in the queue.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QueueConfig {
    /// The most children of a parameterized or periodic job that run at once.
    pub max_running: Option<i64>,
    /// How long a job may wait for its start. Then it is stopped, and counts as failed.
    pub max_wait: Option<Nanos>,
}

/// Description and links for the web page of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobUiConfig {
    /// Description, at most 1000 characters.
    pub description: String,
    /// Links.
    pub links: Vec<JobUiLink>,
}

/// A link on the web page of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobUiLink {
    /// Text of the link.
    pub label: String,
    /// Target of the link.
    pub url: String,
}

/// A tag of a job version.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobVersionTag {
    /// Name of the tag.
    pub name: String,
    /// Description of the tag.
    pub description: String,
    /// Time at which the version was tagged.
    pub tagged_time: Timestamp,
}

/// Schedule of a periodic job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PeriodicConfig {
    /// Whether the schedule is active.
    #[json(default = true)]
    pub enabled: bool,
    /// One cron expression. Deprecated, use `Specs`.
    pub spec: String,
    /// Cron expressions. The job is launched at the times of each.
    pub specs: Vec<String>,
    /// `cron`.
    pub spec_type: String,
    /// Whether to skip a launch while an earlier child job is running.
    pub prohibit_overlap: bool,
    /// Time zone of the cron expressions, as an IANA name; default: `UTC`.
    pub time_zone: String,
}

/// Parameters of a parameterized job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ParameterizedJobConfig {
    /// Whether a dispatch has a payload: `optional` (default), `required` or `forbidden`.
    pub payload: String,
    /// Metadata keys that a dispatch must set.
    pub meta_required: Vec<String>,
    /// Metadata keys that a dispatch may set.
    pub meta_optional: Vec<String>,
}

/// Deployment of a job to several regions.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Multiregion {
    /// Order of the deployment.
    pub strategy: Option<MultiregionStrategy>,
    /// Regions.
    pub regions: Vec<MultiregionRegion>,
}

/// Order in which a job is deployed to its regions.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct MultiregionStrategy {
    /// Number of regions that are deployed to at the same time; 0 for all.
    pub max_parallel: i64,
    /// Effect of a failed deployment on the other regions: `fail_all`, `fail_local` or empty.
    pub on_failure: String,
}

/// One region of a multiregion job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct MultiregionRegion {
    /// Name of the region.
    pub name: String,
    /// Count for groups whose own count is 0.
    #[json(default = 1)]
    pub count: i64,
    /// Datacenters in this region.
    pub datacenters: Vec<String>,
    /// Node pool in this region.
    pub node_pool: String,
    /// Metadata in addition to the job's.
    pub meta: BTreeMap<String, String>,
}

impl Job {
    /// The job's type, `service` if it is empty; `None` if it is unknown.
    pub fn kind(&self) -> Option<JobType> {
        if self.r#type.is_empty() { Some(JobType::Service) } else { JobType::parse(&self.r#type) }
    }

    pub fn key(&self) -> JobKey {
        JobKey::new(&self.namespace, &self.id)
    }

    pub fn version_key(&self) -> JobVersionKey {
        JobVersionKey { job: self.key(), created: self.create_index, version: self.version }
    }

    pub fn group(&self, name: &str) -> Option<&TaskGroup> {
        self.task_groups.iter().find(|group| group.name == name)
    }

    /// Gives the groups with checks for which `keeps` holds the counts that they have in `stored`, within their bounds.
    pub fn keep_autoscaled_counts(&mut self, stored: &Self, keeps: fn(&ScalingPolicy) -> bool) {
        for group in &mut self.task_groups {
            let scaling = group.scaling.as_ref().filter(|scaling| scaling.has_checks() && keeps(scaling));
            if let Some((scaling, old)) = scaling.zip(stored.group(&group.name)) {
                group.count = old.count.min(scaling.max.unwrap_or(i64::MAX)).max(scaling.min.unwrap_or_default());
            }
        }
    }

    /// Copies the counts of its groups, and the resources of its tasks, from the stored job.
    pub fn preserve(&mut self, stored: &Self, counts: bool, resources: bool) {
        for group in &mut self.task_groups {
            let Some(old) = stored.group(&group.name) else { continue };
            if counts {
                group.count = old.count;
            }
            for task in &mut group.tasks {
                if resources && let Some(old) = old.task(&task.name) {
                    task.resources.clone_from(&old.resources);
                }
            }
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop
    }

    pub fn is_periodic(&self) -> bool {
        self.periodic.is_some()
    }

    /// When the schedule launches the job next; `None` if it does not, or only after a dispatch.
    pub fn next_launch(&self, after: Timestamp) -> Option<Timestamp> {
        let periodic = self.periodic.as_ref().filter(|periodic| periodic.enabled && !self.is_parameterized())?;
        super::Schedule::parse(periodic).ok()?.next_after(after)
    }

    /// Whether the job runs only as dispatched children, never itself.
    pub fn is_parameterized(&self) -> bool {
        self.parameterized_job.is_some() && !self.dispatched
    }

    /// The periodic or parameterized job that it was created from.
    pub fn parent_key(&self) -> Option<JobKey> {
        (!self.parent_id.is_empty()).then(|| JobKey::new(&self.namespace, &self.parent_id.as_str().into()))
    }

    /// Whether the job never runs itself: it is a template for the jobs that are dispatched or launched from it.
    pub fn is_template(&self) -> bool {
        self.is_parameterized() || self.is_periodic()
    }

    /// ID of the job that was submitted: this job, or the job that it was dispatched or launched from. Tasks have the
    /// variables, policies and identity of that job.
    pub fn submitted_id(&self) -> &str {
        if self.parent_id.is_empty() {
            return self.id.as_str();
        }
        // A launch of a dispatched job is two levels down. Its parent may have been collected, so only the IDs tell.
        let is_launch = self.id.as_str().strip_prefix(&self.parent_id).is_some_and(|own| own.starts_with("/periodic-"));
        match self.parent_id.rsplit_once("/dispatch-") {
            Some((submitted, _)) if self.dispatched && is_launch => submitted,
            Some(_) | None => &self.parent_id,
        }
    }

    /// The metadata of a task: the job's, overridden by the group's, then by the task's own.
    pub fn combined_meta(&self, group: &str, task: &str) -> BTreeMap<String, String> {
        let mut meta = self.meta.clone();
        if let Some(group) = self.group(group) {
            meta.extend(group.meta.clone());
            if let Some(task) = group.task(task) {
                meta.extend(task.meta.clone());
            }
        }
        meta
    }
}
