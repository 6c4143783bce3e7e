//! At rest, each service, batch job, node, volume and source is as wanted, or a problem names it. One that is, is no problem.
//!
//! The simulated machines and the repository decide, not the state's opinion of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{JobType, TaskGroup};
use orch_model::notify::Alert;
use orch_model::{Allocation, Job, Nanos, Timestamp};
use orch_state::State;

use crate::cluster::Repository;
use crate::node::{AllocRun, Client};

pub(super) fn check(state: &State, clients: &[Client], repository: &Repository, now: Timestamp) {
    // Nothing changes at rest, and a gap is a problem only once it has lasted.
    let problems = orch_notify::survey(state, now.plus(Nanos::from_secs(60)));
    let machines = || clients.iter().filter(|client| !client.is_lost);
    let processes: Vec<&AllocRun> =
        machines().flat_map(|client| client.runs.values()).filter(|run| run.has_process()).collect();
    for job in state.jobs().map(|row| &row.job).filter(|job| job.kind() == Some(JobType::Service)) {
        let listed = find(&problems, "JobUnhealthy", job.namespace.as_str(), job.id.as_str());
        let lacking = job.task_groups.iter().find(|group| !job.stop && lacks_instances(job, group, &processes));
        if let Some(group) = lacking {
            assert!(listed.is_some(), "{}.{} lacks instances, and no problem names it", job.key(), group.name);
        } else if job.stop || is_as_wanted(state, job, &processes) {
            assert!(listed.is_none(), "{} is as wanted, but has the problem {listed:?}", job.key());
        }
    }
    for client in clients.iter().filter(|client| state.node(&client.node_id).is_some()) {
        let listed = find(&problems, "NodeLost", "", &client.node_id.to_string());
        assert_eq!(listed.is_some(), client.is_lost, "node {} has the problem {listed:?}", client.number);
    }
    for client in machines() {
        let listed = find(&problems, "DiskFull", "", &client.node_id.to_string());
        assert_eq!(listed.is_some(), client.has_full_disk, "node {} has the problem {listed:?}", client.number);
    }
    check_batch_jobs(state, clients, &problems);
    check_volumes(state, clients, &problems);
    check_sources(state, repository, &problems);
    // The world has none of these faults at rest.
    let unfounded =
        ["ServerAbsent", "DriverUnhealthy", "BackupFailed", "NotifierFailed", "NodeDraining", "DeploymentHeld"];
    let listed = problems.iter().find(|alert| unfounded.contains(&&*alert.kind));
    assert!(listed.is_none(), "all is as wanted, but there is the problem {listed:?}");
}

/// The last process of each instance decides. Nodes forget collected allocations, so not every job can be judged.
fn check_batch_jobs(state: &State, clients: &[Client], problems: &[Alert]) {
    let runs: BTreeMap<_, _> =
        clients.iter().filter(|client| !client.is_lost).flat_map(|client| &client.runs).collect();
    let jobs = state.jobs().map(|row| &row.job).filter(|job| job.kind() == Some(JobType::Batch));
    for job in jobs.filter(|job| !job.stop && !job.is_template() && job.parent_id.is_empty()) {
        let key = job.key();
        let is_current = |alloc: &&Arc<Allocation>| {
            alloc.job.version_key() == job.version_key() && state.is_latest(alloc) && !alloc.desired.is_stop()
        };
        let ends: Vec<_> =
            state.allocs_of_job(&key).filter(is_current).map(|alloc| Some(runs.get(&alloc.id)?.status)).collect();
        let wanted: i64 = job.task_groups.iter().map(|group| group.count).sum();
        let listed = find(problems, "JobUnhealthy", job.namespace.as_str(), job.id.as_str());
        if ends.contains(&Some(ClientStatus::Failed)) {
            assert!(listed.is_some(), "{key} has failed, and no problem names it");
        } else if i64::try_from(ends.len()) == Ok(wanted) && ends.iter().all(|end| *end == Some(ClientStatus::Complete))
        {
            let has_time_limit = job.task_groups.iter().any(|group| group.max_run_duration.is_some());
            assert!(listed.is_none() || has_time_limit, "{key} has done its work, but has the problem {listed:?}");
        }
    }
}

/// A lost machine stands for its volumes, until its node is purged.
fn check_volumes(state: &State, clients: &[Client], problems: &[Alert]) {
    for volume in state.host_volumes().filter(|volume| !volume.deleting) {
        let machine = clients.iter().find(|client| client.node_id == volume.node_id && !client.is_lost);
        if machine.is_none() && state.node(&volume.node_id).is_some() {
            continue;
        }
        let exists = machine.is_some_and(|machine| machine.volumes.contains_key(&volume.id));
        let listed = find(problems, "VolumeUnavailable", volume.namespace.as_str(), &volume.id.to_string());
        assert_eq!(listed.is_none(), exists, "volume {} has the problem {listed:?}", volume.id);
    }
}

/// A source that no user has paused runs the newest commit.
fn check_sources(state: &State, repository: &Repository, problems: &[Alert]) {
    let Some(head) = repository.head() else { return };
    for source in state.sources() {
        let key = &source.key;
        let listed = find(problems, "SourceFailed", key.namespace.as_str(), &key.name);
        if source.is_paused && !source.is_paused_by_restore {
            assert!(listed.is_none(), "a user has paused source {key}, but it has the problem {listed:?}");
        } else if source.is_paused || source.applied_commit() != head {
            assert!(listed.is_some(), "source {key} does not follow its repository, and no problem names it");
        }
    }
}

fn find<'a>(problems: &'a [Alert], kind: &str, namespace: &str, subject: &str) -> Option<&'a Alert> {
    problems.iter().find(|alert| (&*alert.kind, &*alert.namespace, &*alert.subject) == (kind, namespace, subject))
}

/// Nothing is expected of a group that is meant to end.
fn lacks_instances(job: &Job, group: &TaskGroup, processes: &[&AllocRun]) -> bool {
    let own = processes.iter().filter(|run| run.alloc.job_key() == job.key() && run.alloc.group_name() == group.name);
    let serving: BTreeSet<_> = own.filter(|run| !run.fails_checks).map(|run| run.alloc.id).collect();
    !group.ends_on_success() && i64::try_from(serving.len()).unwrap() < group.count
}

/// Whether each process of a job that has all its instances is of its newest version, which no step has held up.
fn is_as_wanted(state: &State, job: &Job, processes: &[&AllocRun]) -> bool {
    let mut own = processes.iter().filter(|run| run.alloc.job_key() == job.key());
    let latest = state.latest_deployment(&job.key());
    let is_deployed = latest.is_none_or(|latest| latest.status == DeploymentStatus::Successful);
    let has_steps = job.task_groups.iter().any(TaskGroup::ends_on_success);
    is_deployed && !has_steps && own.all(|run| !run.fails_checks && run.alloc.job.version_key() == job.version_key())
}
