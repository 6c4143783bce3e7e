//! At rest, each service runs as often as its job says, or a problem names it. A service that does is no problem.
//!
//! The processes on the simulated machines decide, not the state's opinion of them.

use std::collections::BTreeSet;

use orch_model::deployment::DeploymentStatus;
use orch_model::job::{JobType, TaskGroup};
use orch_model::notify::Alert;
use orch_model::{Job, Timestamp};
use orch_state::State;

use crate::node::{AllocRun, Client};

pub(super) fn check(state: &State, clients: &[Client], now: Timestamp) {
    let problems = orch_notify::survey(state, now);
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
