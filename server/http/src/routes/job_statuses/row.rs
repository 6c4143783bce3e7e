//! The row of one job.

use std::collections::BTreeSet;

use orch_api::job_statuses::{AllocCounts, JobStatusAlloc, JobStatusAllocHealth, JobStatusDeployment, JobStatusRow};
use orch_api::why::{JobHealth, JobReasons};
use orch_model::allocation::{ClientStatus, EventKind, TaskEvent};
use orch_model::deployment::DeploymentStatus;
use orch_model::job::JobType;
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Deployment, Job, Nanos, Timestamp};
use orch_state::{JobRow, State};

use crate::caches::usage_survey::Used;

/// Time for which a restart is counted.
const RESTART_WINDOW: Nanos = Nanos::from_secs(3600);

/// A job in the list.
pub(super) struct ListedJob<'s> {
    pub(super) row: &'s JobRow,
    /// `None` until they are needed.
    pub(super) reasons: Option<Box<JobReasons>>,
    /// Zero unless the order depends on it.
    pub(super) used: Used,
}

impl<'s> ListedJob<'s> {
    pub(super) fn new(row: &'s JobRow) -> Self {
        Self { row, reasons: None, used: Used::default() }
    }

    pub(super) fn health(&self) -> Option<JobHealth> {
        self.reasons.as_ref()?.health
    }

    /// Nomad's row.
    pub(super) fn with_allocs(&self, state: &State) -> JobStatusRow {
        JobStatusRow { allocs: self.allocs(state).into_iter().map(alloc_row).collect(), ..self.common(state) }
    }

    /// Its allocations, without those of a purged job with the same ID.
    fn allocs<'a>(&self, state: &'a State) -> Vec<&'a Allocation> {
        let job = &self.row.job;
        state
            .allocs_of_job(&job.key())
            .map(|alloc| &**alloc)
            .filter(|alloc| alloc.job.create_index == job.create_index)
            .collect()
    }

    /// The row with health and counts instead of allocations. The job must have been explained.
    pub(super) fn with_counts(&self, state: &State, now: Timestamp) -> JobStatusRow {
        let groups = || self.reasons.iter().flat_map(|reasons| &reasons.groups);
        let unwell = self.reasons.as_ref().filter(|reasons| reasons.health != Some(JobHealth::Healthy));
        let mut counts = AllocCounts { unplaced: groups().map(|group| group.unplaced).sum(), ..self.counts(state) };
        if counts.unplaced == 0 && !matches!(self.row.job.kind(), Some(JobType::System | JobType::Sysbatch)) {
            // No instance is missing, so the group has shrunk since.
            counts.lost = 0;
        }
        // A migration that has completed is not missing from its service.
        let is_done = |stage: &str| !self.row.job.is_batch() && matches!(stage, "completed" | "unneeded");
        JobStatusRow {
            health: self.health(),
            cause: Some(unwell.map(|reasons| reasons.summary.text.clone()).unwrap_or_default()),
            title: unwell.map(|reasons| reasons.title.clone()).unwrap_or_default(),
            wanted: Some(groups().filter(|group| !is_done(&group.stage)).map(|group| group.desired).sum()),
            counts: Some(counts),
            images: Some(images(&self.row.job)),
            restarts: Some(self.restarts(state, now)),
            ..self.common(state)
        }
    }

    fn common(&self, state: &State) -> JobStatusRow {
        let job = &self.row.job;
        let key = self.row.job.key();
        let deployment = state.latest_deployment(&key).filter(|latest| latest.job.created == job.create_index);
        JobStatusRow {
            id: job.id.to_string(),
            namespace: job.namespace.to_string(),
            name: job.name.clone(),
            r#type: job.r#type.clone(),
            node_pool: job.node_pool.clone(),
            datacenters: job.datacenters.clone(),
            priority: job.priority,
            version: job.version,
            submit_time: job.submit_time.0,
            modify_index: self.row.modify_index.0,
            group_count_sum: job.task_groups.iter().map(|group| group.count).sum(),
            child_statuses: job.is_template().then(|| state.children_of(&key).map(|child| child.status).collect()),
            parent_id: job.parent_id.clone(),
            latest_deployment: deployment.map(|deployment| deployment_row(deployment)),
            stop: job.stop,
            status: self.row.status,
            is_pack: job.meta.contains_key("pack.name"),
            ..JobStatusRow::default()
        }
    }

    /// The allocations that the job has now. Unplaced ones are left at 0, because only the scheduler knows them.
    pub(super) fn counts(&self, state: &State) -> AllocCounts {
        let job = &self.row.job;
        let is_batch = matches!(job.kind(), Some(JobType::Batch | JobType::Sysbatch));
        let mut counts = AllocCounts::default();
        for alloc in self.allocs(state) {
            let is_wanted = !alloc.desired.is_stop();
            let is_last = alloc.next.is_none() && !job.stop;
            // A new version of a batch job does all its work again.
            let is_result = is_wanted && is_last && (!is_batch || alloc.job.version == job.version);
            let is_down = || state.node(&alloc.node_id).is_some_and(|node| node.status == NodeStatus::Down);
            match alloc.client_status {
                ClientStatus::Running => counts.running += u64::from(is_wanted),
                ClientStatus::Pending => counts.pending += u64::from(is_wanted),
                ClientStatus::Unknown => counts.unknown += u64::from(is_wanted && is_last),
                ClientStatus::Failed => counts.failed += u64::from(is_result),
                ClientStatus::Complete => counts.complete += u64::from(is_result),
                ClientStatus::Lost => counts.lost += u64::from(is_last && is_down()),
            }
        }
        counts
    }

    /// Restarts of tasks within [`RESTART_WINDOW`], those in replaced allocations included.
    pub(super) fn restarts(&self, state: &State, now: Timestamp) -> u64 {
        let is_recent = |time: Timestamp| now.since(time) < RESTART_WINDOW;
        let is_restart =
            |event: &&TaskEvent| matches!(event.kind, EventKind::Restarting { .. }) && is_recent(event.time);
        let mut restarts = 0;
        for alloc in self.allocs(state) {
            for task in alloc.tasks.iter().filter(|task| task.restarts > 0) {
                // A task keeps its last ten events only, but counts all its restarts.
                restarts += match is_recent(alloc.create_time) {
                    true => u64::from(task.restarts),
                    false => task.events.iter().filter(is_restart).count() as u64,
                };
            }
        }
        restarts
    }
}

fn images(job: &Job) -> Vec<String> {
    let mut images: Vec<String> = Vec::new();
    let mut seen = BTreeSet::new();
    for task in job.task_groups.iter().flat_map(|group| &group.tasks) {
        let image = ["image", "module", "command"].into_iter().find_map(|key| task.config.get(key)?.as_str());
        images.extend(image.filter(|image| seen.insert(*image)).map(str::to_owned));
    }
    images
}

fn alloc_row(alloc: &Allocation) -> JobStatusAlloc {
    JobStatusAlloc {
        id: alloc.id.to_string(),
        group: alloc.group_name().to_owned(),
        client_status: alloc.client_status,
        node_id: alloc.node_id.to_string(),
        deployment_status: JobStatusAllocHealth {
            canary: alloc.canary,
            healthy: alloc.health.map(|health| health.healthy),
        },
        job_version: alloc.job.version,
        followup_eval_id: alloc.followup_eval.map(|id| id.to_string()).unwrap_or_default(),
        has_paused_task: alloc.tasks.iter().any(|task| task.paused.is_paused()),
    }
}

fn deployment_row(deployment: &Deployment) -> JobStatusDeployment {
    let is_running = deployment.status == DeploymentStatus::Running;
    let mut with_canaries = deployment.groups.values().filter(|group| group.desired_canaries > 0);
    JobStatusDeployment {
        id: deployment.id.to_string(),
        is_active: deployment.is_active(),
        job_version: deployment.job.version,
        status: deployment.status,
        status_description: deployment.description(),
        all_auto_promote: is_running && with_canaries.all(|group| group.auto_promote || group.analysis.is_some()),
        requires_promotion: is_running && deployment.needs_promotion(),
    }
}
