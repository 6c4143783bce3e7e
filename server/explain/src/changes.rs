//! What each version of a job has changed, in a few words.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::timeline::JobChange;
use orch_api::why::{Reason, ReasonCode};
use orch_model::deployment::{DeploymentReason, DeploymentStatus};
use orch_model::diff::{DiffType, FieldDiff, ObjectDiff, diff};
use orch_model::job::Task;
use orch_model::{Deployment, Job, Nanos, Timestamp};
use orch_state::State;

use crate::alloc_why::cause::problem_of;
use crate::audience::Audience;
use crate::command::{command, short_id};
use crate::wording::shortened;

/// How long an automatic revert is shown as a problem, unless a new version follows. It must last until the morning.
const REVERT_NOTICE: Nanos = Nanos::from_secs(24 * 3600);

/// Changes that a summary names.
const MAX_PARTS: usize = 3;
const MAX_NAME_CHARS: usize = 48;

/// Changed groups of a job, and changed tasks of a group, that a summary compares. A whole diff can take seconds.
const MAX_COMPARED: usize = 8;

/// The versions of `job` that are still known, oldest first.
pub fn job_changes(state: &State, job: &Job, now: Timestamp) -> Vec<JobChange> {
    let key = job.key();
    let mut deployments: Vec<_> =
        state.deployments_of_job(&key).filter(|found| found.job.created == job.create_index).collect();
    deployments.sort_by_key(|deployment| deployment.create_index);
    let deployments: BTreeMap<_, _> =
        deployments.into_iter().map(|deployment| (deployment.job.version, deployment)).collect();
    let mut previous: Option<&Job> = None;
    let mut changes = Vec::new();
    for version in state.job_versions(&key) {
        let deployment = deployments.get(&version.version);
        let failed = deployment.filter(|deployment| deployment.status == DeploymentStatus::Failed);
        let mut summary = previous.map_or_else(|| first_summary(version), |previous| summary(previous, version));
        let predecessor = version.version.checked_sub(1).and_then(|predecessor| deployments.get(&predecessor));
        if let Some(restored) = predecessor.and_then(|deployment| deployment.reason.reverted_to()) {
            summary = format!("revert to version {restored}: {summary}");
        }
        changes.push(JobChange {
            version: version.version,
            time: version.submit_time.into(),
            summary,
            commit_subject: commit_subject(state, version).unwrap_or_default(),
            status: deployment.map(|deployment| deployment.status),
            failure: failed.map(|failed| failure(state, failed, Audience::Reader, now)).unwrap_or_default(),
        });
        previous = Some(version);
    }
    changes
}

fn commit_subject(state: &State, version: &Job) -> Option<String> {
    // The readers of a job need not be those of a source in another namespace.
    let managed = state.ownership(&version.key()).filter(|managed| managed.app.namespace == version.namespace)?;
    let applied = managed.applied.as_ref()?;
    if applied.job.version != version.version || applied.commit.is_empty() {
        return None;
    }
    state.revisions(&managed.app).rfind(|revision| revision.commit == applied.commit).map(|it| it.subject.clone())
}

/// Whether a deployment has failed by itself, and its job still runs the version that it was reverted to.
pub fn is_recent_revert(state: &State, deployment: &Deployment, now: Timestamp) -> bool {
    let is_reverted =
        |job: &Job| (job.create_index, job.version) == (deployment.job.created, deployment.job.version + 1);
    deployment.reason.reverted_to().is_some()
        && !matches!(deployment.reason, DeploymentReason::FailedByUser(_))
        && state
            .job(deployment.job_key())
            .is_some_and(|job| is_reverted(job) && now.since(job.submit_time) < REVERT_NOTICE)
}

/// Tells of the deployment that has reverted a job to its current version.
pub(crate) fn revert_notice(state: &State, job: &Job, audience: Audience, now: Timestamp) -> Option<Reason> {
    let failed = state.deployments_of_job(&job.key()).find(|deployment| is_recent_revert(state, deployment, now))?;
    let version = failed.job.version;
    let change =
        state.job_version(&failed.job).map(|failed| format!(" ({})", summary(job, failed))).unwrap_or_default();
    Some(Reason {
        code: ReasonCode::FailedDeployment,
        text: format!("Version {version}{change} has failed: {}", failure(state, failed, audience, now)),
        until: job.submit_time.plus(REVERT_NOTICE).into(),
        command: command("deployment status", &job.namespace, &[&short_id(&failed.id)]),
        remedy: None,
    })
}

/// The description of a failed deployment, with the problem of one of its allocations.
fn failure(state: &State, deployment: &Deployment, audience: Audience, now: Timestamp) -> String {
    let unhealthy = state.allocs_of_deployment(&deployment.id).filter(|alloc| !alloc.is_healthy());
    match unhealthy.into_iter().find_map(|alloc| problem_of(alloc, audience, now)) {
        Some(problem) => format!("{}. {}", deployment.description(), problem.cause.text),
        None => deployment.description(),
    }
}

fn tasks(job: &Job) -> BTreeMap<(&str, &str), &Task> {
    let named =
        job.task_groups.iter().flat_map(|group| group.tasks.iter().map(|task| ((&*group.name, &*task.name), task)));
    named.collect()
}

/// The image or module of a task, without its registry.
fn program(task: &Task) -> Option<String> {
    let reference = ["image", "module"].into_iter().find_map(|key| task.config.get(key)?.as_str())?;
    Some(shortened(reference.rsplit('/').next().unwrap_or(reference), MAX_NAME_CHARS))
}

/// For a version whose predecessor is unknown.
fn first_summary(job: &Job) -> String {
    let first = (job.version == 0).then(|| "first version".to_owned());
    let programs: BTreeSet<_> = tasks(job).into_values().filter_map(program).collect();
    listed(first.into_iter().chain(programs).collect())
}

fn summary(old: &Job, new: &Job) -> String {
    if old.stop != new.stop {
        return if new.stop { "stopped" } else { "started" }.to_owned();
    }
    let (old, new) = excerpts(old, new);
    let difference = diff(Some(&old), &new);
    let old_tasks = tasks(&old);
    let new_tasks = tasks(&new);
    let mut programs = Vec::new();
    let mut others = settings(&difference.fields, &difference.objects);
    for group in &difference.task_groups {
        if let Some(event) = addition_or_removal(group.r#type) {
            others.push(format!("group {} {event}", shortened(&group.name, MAX_NAME_CHARS)));
            continue;
        }
        others.extend(settings(&group.fields, &group.objects));
        for task in &group.tasks {
            if let Some(event) = addition_or_removal(task.r#type) {
                others.push(format!("task {} {event}", shortened(&task.name, MAX_NAME_CHARS)));
                continue;
            }
            let program_in = |tasks: &BTreeMap<(&str, &str), &Task>| program(tasks.get(&(&*group.name, &*task.name))?);
            let replaced = program_in(&old_tasks).zip(program_in(&new_tasks)).filter(|(before, after)| before != after);
            let mut own = settings(&task.fields, &task.objects);
            own.retain(|setting| replaced.is_none() || !["image", "module"].contains(&setting.as_str()));
            others.extend(own);
            programs.extend(replaced.map(|(before, after)| format!("{before} → {after}")));
        }
    }
    let mut seen = BTreeSet::new();
    let parts: Vec<_> = programs.into_iter().chain(others).filter(|part| seen.insert(part.clone())).collect();
    if parts.is_empty() { "no change of the job file".to_owned() } else { listed(parts) }
}

/// Two versions with only the first groups and tasks in which they differ.
fn excerpts(old: &Job, new: &Job) -> (Job, Job) {
    let (mut old, mut new) = (old.clone(), new.clone());
    keep_changed(&mut old.task_groups, &mut new.task_groups, |group| &group.name);
    for before in &mut old.task_groups {
        if let Some(after) = new.task_groups.iter_mut().find(|after| after.name == before.name) {
            keep_changed(&mut before.tasks, &mut after.tasks, |task| &task.name);
        }
    }
    (old, new)
}

fn keep_changed<T: PartialEq>(old: &mut Vec<T>, new: &mut Vec<T>, name: fn(&T) -> &String) {
    let [before, after] = [&*old, &*new].map(|all| all.iter().map(|it| (name(it), it)).collect::<BTreeMap<_, _>>());
    let changed = after.keys().chain(before.keys()).filter(|name| before.get(*name) != after.get(*name));
    let kept: BTreeSet<String> = changed.take(MAX_COMPARED).map(|name| (*name).clone()).collect();
    for all in [old, new] {
        all.retain(|it| kept.contains(name(it)));
    }
}

const fn addition_or_removal(change: DiffType) -> Option<&'static str> {
    match change {
        DiffType::Added => Some("added"),
        DiffType::Deleted => Some("removed"),
        DiffType::Edited | DiffType::None => None,
    }
}

/// Names the changed settings of a job, group or task. Only numbers come with their values: texts may be secrets.
fn settings(fields: &[FieldDiff], objects: &[ObjectDiff]) -> Vec<String> {
    let changed = |fields: &[FieldDiff]| -> Vec<String> {
        fields.iter().filter(|field| field.r#type != DiffType::None).map(setting).collect()
    };
    let mut named = changed(fields);
    for object in objects.iter().filter(|object| object.r#type != DiffType::None) {
        let has_own_words = ["Config", "Resources"].contains(&object.name.as_str());
        let inner = Some(changed(&object.fields)).filter(|inner| has_own_words && !inner.is_empty());
        named.extend(inner.unwrap_or_else(|| vec![in_words(&object.name)]));
    }
    named
}

fn setting(FieldDiff { name, old, new, .. }: &FieldDiff) -> String {
    match (name.as_str(), name.strip_suffix(']').and_then(|name| name.split_once('['))) {
        ("Count", _) => format!("count {old} → {new}"),
        ("CPU", _) => format!("cpu {old} → {new} MHz"),
        ("MemoryMB", _) => format!("memory {old} → {new} MiB"),
        (_, Some((map @ ("Env" | "Meta"), key))) => format!("{} {}", in_words(map), shortened(key, MAX_NAME_CHARS)),
        (name, _) => in_words(name.split('[').next().unwrap_or(name)),
    }
}

/// `RestartPolicy` becomes `restart policy`.
fn in_words(name: &str) -> String {
    let mut words = String::new();
    let mut follows_lower_case = false;
    for letter in name.chars().take(MAX_NAME_CHARS) {
        words.extend((letter.is_uppercase() && follows_lower_case).then_some(' '));
        words.push(letter.to_ascii_lowercase());
        follows_lower_case = letter.is_lowercase();
    }
    words
}

fn listed(parts: Vec<String>) -> String {
    let more = (parts.len() > MAX_PARTS).then(|| "and more".to_owned());
    parts.into_iter().take(MAX_PARTS).chain(more).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::*;

    fn job(image: &str) -> Job {
        let mut job = testing::job("notes", 2);
        job.task_groups[0].tasks[0].config.insert("image".into(), image.into());
        job
    }

    #[test]
    fn a_summary_names_the_images_first_and_shows_no_value_that_may_be_a_secret() {
        let old = job("registry.test/team/notes:1");
        assert_eq!(summary(&old, &job("registry.test/team/notes:2")), "notes:1 → notes:2");
        assert_eq!(summary(&old, &job("mirror.test/team/notes:1")), "image");
        assert_eq!(summary(&old, &Job { stop: true, ..old.clone() }), "stopped");

        let mut new = job("notes:2");
        new.task_groups[0].count = 3;
        new.task_groups[0].tasks[0].env.insert("PASSWORD".into(), "hunter2".into());
        assert_eq!(summary(&old, &new), "notes:1 → notes:2, count 2 → 3, env PASSWORD");
        new.task_groups[0].tasks[0].kill_timeout = Nanos::from_secs(77);
        assert_eq!(summary(&old, &new), "notes:1 → notes:2, count 2 → 3, env PASSWORD, and more");
    }

    #[test]
    fn only_the_first_changed_groups_of_a_large_job_are_compared() {
        let large = |changed_from: usize| {
            let mut large = job("notes:1");
            let group = |number| {
                let mut group = job(if number < changed_from { "notes:1" } else { "notes:2" }).task_groups.remove(0);
                group.name = format!("g{number:03}");
                group
            };
            large.task_groups = (0..100).map(group).collect();
            large
        };
        assert_eq!(summary(&large(100), &large(99)), "notes:1 → notes:2");
        assert_eq!(excerpts(&large(100), &large(0)).1.task_groups.len(), MAX_COMPARED);
    }
}
