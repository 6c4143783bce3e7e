//! Decides which jobs are to be submitted, and which of their secrets are to be written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use orch_api::client::QueryOptions;
use orch_api::job::JobPlanRequest;
use orch_api::{JobListStub, Variable};
use orch_import::Secrets;
use orch_kube::{OBJECT_META, ObjectId, Phase, TranslatedJob};
use orch_model::Job;
use orch_model::deployment::DeploymentStatus;
use orch_model::diff::{DiffType, JobDiff};
use orch_render::{ReadJob, read_translated};
use sha2::{Digest as _, Sha256};

use super::follow::{BatchState, batch_state};
use super::store::{Entry, Submission};
use crate::commands::imported::secrets;
use crate::context::Context;
use crate::terminal;

pub(super) type Stubs = BTreeMap<String, JobListStub>;

/// What a command does with one job.
pub(super) struct JobStep {
    pub(super) object: ObjectId,
    pub(super) phase: Phase,
    pub(super) is_periodic: bool,
    /// Whether it is one of the command's objects, and runs until it is stopped.
    pub(super) must_serve: bool,
    pub(super) action: Action,
    /// Its secrets, if they change.
    pub(super) variable: Option<Variable>,
    /// Its modify index, if the servers roll a change of its secrets out.
    pub(super) rolls_out_after: Option<u64>,
}

impl JobStep {
    pub(super) fn has_work(&self) -> bool {
        !matches!(self.action, Action::None) || self.variable.is_some()
    }
}

pub(super) enum Action {
    None,
    Submit(Box<JobChange>),
    /// Its deployment or, for a hook, its run has failed.
    Retry,
    /// An earlier command has begun its deployment or run.
    Await,
}

/// What the cluster has of the namespace's jobs.
pub(super) struct Present {
    pub(super) stubs: Stubs,
    /// The status of each job's latest deployment.
    deployments: BTreeMap<String, DeploymentStatus>,
}

impl Present {
    pub(super) async fn read(context: &Context) -> anyhow::Result<Self> {
        let options = QueryOptions::default();
        let (stubs, _) = context.client.jobs(&options).await.context("cannot list the jobs")?;
        let stubs: Stubs = stubs.into_iter().map(|stub| (stub.id.clone(), stub)).collect();
        let (mut deployments, _) = context.client.deployments(&options).await.context("cannot list the deployments")?;
        deployments.retain(|deployment| {
            stubs.get(&deployment.job_id).is_some_and(|stub| stub.create_index == deployment.job_create_index)
        });
        deployments.sort_by_key(|deployment| deployment.create_index);
        Ok(Self {
            stubs,
            deployments: deployments.into_iter().map(|deployment| (deployment.job_id, deployment.status)).collect(),
        })
    }

    /// The jobs that may have pods of an earlier version, now or after `steps`.
    pub(super) fn rolling_out<'a>(&self, steps: &'a [JobStep]) -> BTreeSet<&'a str> {
        let is_rolling_out = |step: &&JobStep| {
            let name = &step.object.name;
            let is_unfinished =
                self.deployments.get(name).is_some_and(|status| *status != DeploymentStatus::Successful);
            is_unfinished || self.stubs.contains_key(name) && matches!(step.action, Action::Submit(_))
        };
        steps.iter().filter(is_rolling_out).map(|step| step.object.name.as_str()).collect()
    }
}

/// A job whose text is not known to be in the cluster.
pub(super) struct JobChange {
    pub(super) read: ReadJob,
    /// `None` if the cluster has the job as it is, so that only the record of its submission is missing.
    pub(super) diff: Option<JobDiff>,
    pub(super) submission: Submission,
}

pub(super) fn read(job: &TranslatedJob) -> anyhow::Result<ReadJob> {
    read_translated(&job.file).with_context(|| format!("{} gives no valid job", job.object))
}

fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..16])
}

/// `is_given` is true for an object of this command, whose job is also restored if somebody has stopped or changed it.
fn is_settled(
    job: &TranslatedJob,
    next: &Submission,
    last: &Submission,
    stub: Option<&JobListStub>,
    is_given: bool,
) -> bool {
    let is_same_text = next.text_hash == last.text_hash;
    if job.runs_once {
        // A change of its ConfigMap does not repeat work that is done.
        return is_same_text || next.object_hash == last.object_hash;
    }
    is_same_text && (!is_given || stub.is_some_and(|stub| stub.job_modify_index == last.index && !stub.stop))
}

pub(super) async fn is_own(context: &Context, name: &str) -> anyhow::Result<bool> {
    Ok(context.client.job(name, &QueryOptions::default()).await?.0.meta.contains_key(OBJECT_META))
}

pub(super) async fn step(
    context: &Context,
    job: &TranslatedJob,
    entry: &Entry,
    present: &Present,
    is_given: bool,
) -> anyhow::Result<JobStep> {
    let name = &job.file.name;
    let stub = present.stubs.get(name);
    let is_relevant = job.runs_once
        && stub.is_some()
        && (is_given || entry.submission.as_ref().is_some_and(|last| last.text_hash != hash(&job.file.text)));
    let run = if is_relevant { batch_state(context, name).await? } else { BatchState::Absent };
    let change = change(context, job, entry, stub, is_given, &run).await?;
    let is_hook = job.phase != Phase::Main;
    // So that a command that is repeated does not succeed where the first has failed.
    let action = match (change, run, present.deployments.get(name).filter(|_| is_given)) {
        (Some(change), ..) => Action::Submit(Box::new(change)),
        (None, BatchState::Failed(_), _) if is_hook || stub.is_some_and(has_never_run) => Action::Retry,
        (None, BatchState::Failed(cause), _) => {
            let retry = context.command("job retry", &[name]);
            terminal::err(format!("warning: {} has failed: {cause}. `{retry}` runs it again", job.object));
            Action::None
        }
        (None, BatchState::Running, _) if is_hook => Action::Await,
        (None, _, Some(DeploymentStatus::Failed)) => Action::Retry,
        (None, _, Some(DeploymentStatus::Running)) => Action::Await,
        (None, ..) => Action::None,
    };
    let variable = match &job.variable {
        Some(wanted) => changed_variable(context, name, wanted).await?,
        None => None,
    };
    let rolls_out_after =
        stub.filter(|stub| variable.is_some() && stub.r#type != "batch").map(|stub| stub.job_modify_index);
    Ok(JobStep {
        object: job.object.clone(),
        phase: job.phase,
        is_periodic: job.is_periodic,
        must_serve: is_given && !job.runs_once && !job.is_periodic,
        action,
        variable,
        rolls_out_after,
    })
}

/// As a Job behind a hook that has failed.
fn has_never_run(stub: &JobListStub) -> bool {
    stub.job_summary
        .iter()
        .flat_map(|summary| summary.summary.values())
        .all(|group| group.complete + group.failed + group.lost == 0)
}

/// The plan also shows whether the servers take the job from this caller.
async fn change(
    context: &Context,
    job: &TranslatedJob,
    entry: &Entry,
    stub: Option<&JobListStub>,
    is_given: bool,
    run: &BatchState,
) -> anyhow::Result<Option<JobChange>> {
    let name = &job.file.name;
    let submission = Submission {
        object_hash: hash(&format!("{} {}", entry.object.settings.revision, entry.json)),
        text_hash: hash(&job.file.text),
        index: stub.map_or(0, |stub| stub.job_modify_index),
    };
    // A mended ConfigMap gives a failed Job another run.
    let is_mended = |last: &Submission| matches!(run, BatchState::Failed(_)) && last.text_hash != submission.text_hash;
    if entry
        .submission
        .as_ref()
        .is_some_and(|last| is_settled(job, &submission, last, stub, is_given) && !is_mended(last))
    {
        return Ok(None);
    }
    ensure!(
        stub.is_none() || is_own(context, name).await?,
        "the job {name:?} exists, and does not come from `orch kube`: rename {}, or purge that job",
        job.object
    );
    let read = read(job)?;
    let plan = async |job: Job| {
        let request = JobPlanRequest { job: Some(Arc::new(job)), diff: true, policy_override: false };
        context.client.plan_job(name, &request).await
    };
    let planned = match plan(read.job.clone()).await {
        // A hook that has followed the job may now precede it. That is a cycle until the hook is submitted, which comes first.
        Err(_) if !read.job.depends_on.is_empty() => plan(Job { depends_on: Vec::new(), ..read.job.clone() }).await,
        planned => planned,
    };
    let diff =
        planned.with_context(|| format!("the cluster refuses the job of {}", job.object))?.diff.unwrap_or_default();
    let is_recorded = entry.submission.as_ref().is_some_and(|last| last.text_hash == submission.text_hash);
    let may_differ_unseen = !read.job.depends_on.is_empty() && !is_recorded;
    let is_changed = diff.r#type != DiffType::None || stub.is_none_or(|stub| stub.stop) || may_differ_unseen;
    Ok((is_changed || !is_recorded).then(|| JobChange { read, diff: is_changed.then_some(diff), submission }))
}

/// Users may keep other items in the variable of a job.
pub(super) fn is_own_item(key: &str) -> bool {
    key.contains('/') || key.starts_with("registry_")
}

/// The variable to write, if the stored one lacks something.
async fn changed_variable(context: &Context, job: &str, wanted: &Secrets) -> anyhow::Result<Option<Variable>> {
    let mut items = secrets::read(context, &wanted.path).await?.items;
    if wanted.items.iter().all(|(key, value)| items.get(key) == Some(value)) {
        return Ok(None);
    }
    // The running version gets the change too, so it keeps the items that it reads.
    let running = match context.client.job(job, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => String::new(),
        found => serde_json::to_string(&found?.0)?,
    };
    items.retain(|key, _| !is_own_item(key) || running.contains(key.as_str()));
    items.extend(wanted.items.clone());
    Ok(Some(Variable { path: wanted.path.clone(), items, ..Variable::default() }))
}

#[cfg(test)]
mod tests {
    use orch_import::JobFile;
    use orch_kube::Kind;

    use super::*;

    fn settled(
        runs_once: bool,
        [object_hash, text_hash]: [&str; 2],
        stub: Option<&JobListStub>,
        is_given: bool,
    ) -> bool {
        let job = TranslatedJob {
            object: ObjectId::new(Kind::Job, "a"),
            file: JobFile { name: "a".into(), text: String::new() },
            variable: None,
            intentions: Vec::new(),
            waits_for: Vec::new(),
            runs_once,
            is_periodic: false,
            phase: Phase::Main,
        };
        let last = Submission { object_hash: "same".into(), text_hash: "same".into(), index: 7 };
        let next = Submission { object_hash: object_hash.into(), text_hash: text_hash.into(), index: 0 };
        is_settled(&job, &next, &last, stub, is_given)
    }

    #[test]
    fn a_job_that_was_collected_runs_again_only_for_a_new_object() {
        assert!(settled(true, ["same", "same"], None, true));
        assert!(settled(true, ["same", "other"], None, true));
        assert!(!settled(true, ["other", "other"], None, true));
    }

    #[test]
    fn a_job_that_somebody_has_changed_is_restored_only_with_its_object() {
        let stub = |job_modify_index| JobListStub { job_modify_index, ..JobListStub::default() };
        assert!(settled(false, ["same", "same"], Some(&stub(7)), true));
        assert!(!settled(false, ["same", "same"], Some(&stub(8)), true));
        assert!(settled(false, ["same", "same"], Some(&stub(8)), false));
        assert!(!settled(false, ["same", "other"], Some(&stub(7)), false));
    }
}
