//! Jobs, their versions and submissions in snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::ids::PlanId;
use orch_model::plan::PlanResult;
use orch_model::progress::JobProgress;
use orch_model::queue::NodeFailures;
use orch_model::scaling::ScalingEvents;
use orch_model::serving::ServingVersions;
use orch_model::{Job, JobVersionKey, StateIndex, Timestamp};
use serde::{Deserialize, Serialize};

use super::{index_by_kind, index_token};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::row::{GroupSummary, JobRow, Submission};
use crate::state::State;
use crate::tables::{SnapshotLoader, mesh, progress};

/// Saves versions first, because rows and allocations refer to them.
pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    save_versions(state, writer)?;
    for row in state.jobs() {
        writer.put(RecordTag::Job, &job_record(row))?;
    }
    for (key, submission) in &state.submissions {
        writer.put(RecordTag::Submission, &(key, &**submission))?;
    }
    Ok(())
}

/// Saves the version history, and the older versions that allocations still use.
fn save_versions(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    for job in state.versions.values() {
        writer.put(RecordTag::Version, &**job)?;
    }
    let mut others: BTreeMap<JobVersionKey, Arc<Job>> = BTreeMap::new();
    for allocs in state.allocs_by_job.values() {
        let mut last: Option<&Arc<Job>> = None;
        for alloc in allocs.values() {
            if last.is_some_and(|last| Arc::ptr_eq(last, &alloc.job)) {
                continue;
            }
            last = Some(&alloc.job);
            let key = alloc.job.version_key();
            if !state.versions.contains_key(&key) {
                others.insert(key, Arc::clone(&alloc.job));
            }
        }
    }
    for job in others.values() {
        writer.put(RecordTag::RunVersion, &**job)?;
    }
    Ok(())
}

/// A job's row without its counts, which are derived. The job has its present status and `modify_index`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JobRecord {
    job: Job,
    placed_index: StateIndex,
    last_plan: Option<(PlanId, PlanResult)>,
    evaluated: bool,
    allocs_index: StateIndex,
    evals_index: StateIndex,
    summary: BTreeMap<String, GroupSummary>,
    summary_index: StateIndex,
    #[serde(default)]
    deployments_index: StateIndex,
    #[serde(default)]
    scaling: ScalingEvents,
    #[serde(default)]
    scaling_index: StateIndex,
    #[serde(default, skip_serializing_if = "is_unset")]
    last_launch: Timestamp,
    #[serde(default, skip_serializing_if = "JobProgress::is_empty")]
    progress: JobProgress,
    #[serde(default, skip_serializing_if = "ServingVersions::is_empty")]
    serving: ServingVersions,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_restored: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_held: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_expired: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_requeued: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node_failures: Option<Arc<NodeFailures>>,
}

fn is_unset(time: &Timestamp) -> bool {
    time.is_none()
}

fn job_record(row: &JobRow) -> JobRecord {
    // No `..` in this pattern: a new field must be either saved, or listed here as derived.
    let JobRow {
        job: _,
        status: _,
        modify_index: _,
        placed_index,
        last_plan,
        live_allocs: _,
        live_evals: _,
        evaluated,
        allocs_index,
        evals_index,
        summary,
        summary_index,
        active_deployment: _,
        lacks_room: _,
        deployments_index,
        scaling,
        scaling_index,
        last_launch,
        progress,
        serving,
        is_restored,
        is_held,
        has_expired,
        is_requeued,
        node_failures,
    } = row;
    JobRecord {
        job: row.to_job(),
        placed_index: *placed_index,
        last_plan: last_plan.as_ref().map(|(id, result)| (*id, (**result).clone())),
        evaluated: *evaluated,
        allocs_index: *allocs_index,
        evals_index: *evals_index,
        summary: (**summary).clone(),
        summary_index: *summary_index,
        deployments_index: *deployments_index,
        scaling: (**scaling).clone(),
        scaling_index: *scaling_index,
        last_launch: *last_launch,
        progress: (**progress).clone(),
        serving: (**serving).clone(),
        is_restored: *is_restored,
        is_held: *is_held,
        has_expired: *has_expired,
        is_requeued: *is_requeued,
        node_failures: node_failures.clone(),
    }
}

pub(crate) fn load_version(loader: &mut SnapshotLoader, mut job: Job) {
    // The children of a parent follow each other, and have shared its groups before they were saved.
    if let Some((_, previous)) = loader.versions.last_key_value()
        && previous.task_groups == job.task_groups
    {
        job.task_groups = previous.task_groups.clone();
    }
    let job = Arc::new(job);
    loader.state.versions.insert(job.version_key(), Arc::clone(&job));
    loader.versions.insert(job.version_key(), job);
}

/// Loads a version that is not in the history.
pub(crate) fn load_run_version(loader: &mut SnapshotLoader, job: Job) {
    loader.versions.insert(job.version_key(), Arc::new(job));
}

pub(crate) fn load_submission(loader: &mut SnapshotLoader, (key, submission): (JobVersionKey, Submission)) {
    loader.state.submissions.insert(key, Arc::new(submission));
}

pub(crate) fn load(loader: &mut SnapshotLoader, record: JobRecord) {
    let key = record.job.key();
    let status = record.job.status;
    let modify_index = record.job.modify_index;
    let job = match loader.versions.get(&record.job.version_key()) {
        Some(version) => Arc::clone(version),
        None => Arc::new(record.job),
    };
    let mut summary = Arc::new(record.summary);
    loader.state.recent.share_summary(&mut summary);
    let row = JobRow {
        job,
        status,
        modify_index,
        placed_index: record.placed_index,
        last_plan: record.last_plan.map(|(id, result)| (id, Arc::new(result))),
        live_allocs: 0,
        live_evals: 0,
        evaluated: record.evaluated,
        allocs_index: record.allocs_index,
        evals_index: record.evals_index,
        summary,
        summary_index: record.summary_index,
        active_deployment: None,
        lacks_room: false,
        deployments_index: record.deployments_index,
        scaling: Arc::new(record.scaling),
        scaling_index: record.scaling_index,
        last_launch: record.last_launch,
        progress: Arc::new(record.progress),
        serving: Arc::new(record.serving),
        is_restored: record.is_restored,
        is_held: record.is_held,
        has_expired: record.has_expired,
        is_requeued: record.is_requeued,
        node_failures: record.node_failures,
    };
    index_by_kind(&mut loader.state, &key, &row.job);
    index_token(&mut loader.state, None, Some(&row.job));
    loader.state.routes.put(&key, &row.job);
    loader.state.hosts.put_job(&key, Some(&row.job));
    loader.state.declared_services.replace(None, Some(&row.job));
    mesh::add_job(&mut loader.state, &row.job);
    loader.state.jobs.insert(key.clone(), Arc::new(row));
    progress::index(&mut loader.state, &key);
}
