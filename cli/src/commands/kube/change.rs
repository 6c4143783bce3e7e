//! Carries a plan out, or shows it.
//!
//! Objects are stored first and deleted last, so that the next command finishes the work of one that was interrupted.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_api::client::{DeregisterOptions, ErrorCode, QueryOptions};
use orch_api::job::JobRegisterRequest;
use orch_api::mesh::DestinationIntentions;
use orch_kube::{Kind, ObjectId, POLICY_NOTE, Phase, variable_path};
use orch_model::Namespace;
use orch_model::allocation::ClientStatus;

use super::follow::{BatchState, Followed, Start, batch_state};
use super::jobs::{Action, JobChange, JobStep, is_own_item};
use super::plan::{Plan, Verdict};
use super::store::{self, Entries, Entry};
use super::volumes;
use crate::commands::imported::{self, secrets};
use crate::commands::job::{diff, print_warnings};
use crate::commands::local_data;
use crate::context::Context;
use crate::{retry, terminal};

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Created => "created",
        Verdict::Configured => "configured",
        Verdict::Unchanged => "unchanged",
        Verdict::Deleted => "deleted",
        Verdict::Kept => "kept, as its annotation says",
        Verdict::Absent => "is not applied",
    }
}

impl Plan {
    /// Prints the changes without the content of objects, which may be secret. Returns whether there are any.
    pub(super) fn show(&self) -> bool {
        let changed =
            self.verdicts.iter().filter(|(_, verdict)| ![Verdict::Unchanged, Verdict::Kept].contains(verdict));
        let mut lines: Vec<String> = changed.map(|(id, verdict)| format!("{id} would be {}", word(*verdict))).collect();
        lines.extend(self.missing_volumes.iter().map(|volume| format!("Volume {} would be added", volume.name())));
        let variables = self.jobs.iter().filter_map(|step| step.variable.as_ref()).chain(&self.certificates.written);
        lines.extend(variables.map(|variable| format!("Variable {} would be written", variable.path)));
        lines.extend(self.certificates.deleted.iter().map(|path| format!("Variable {path} would be deleted")));
        lines.extend(
            self.intentions.lists.iter().map(|list| format!("Intentions of {} would change", list.destination)),
        );
        lines.extend(self.removed_jobs.iter().map(|job| format!("Job {job} would be removed")));
        let mut diffs = Vec::new();
        for step in &self.jobs {
            match &step.action {
                Action::Submit(change) => diffs.extend(&change.diff),
                Action::Retry => lines.push(format!("Job {} has failed, and would be tried again", step.object.name)),
                Action::None | Action::Await => {}
            }
        }
        lines.iter().for_each(terminal::line);
        diffs
            .iter()
            .for_each(|difference| terminal::out(format!("\n{}", diff::render(difference, false, self.context.style))));
        !lines.is_empty() || !diffs.is_empty()
    }

    pub(super) async fn carry_out(mut self) -> anyhow::Result<Vec<Followed>> {
        let context = &self.context;
        let default = context.in_namespace(Namespace::DEFAULT);
        // Before the objects: a volume that cannot be made would hold up all later commands.
        let report = |name: &str, action: &str| terminal::line(format!("Volume {name}: {action}"));
        imported::volumes::provide(context, self.missing_volumes, &self.existing_volumes.on_hosts, &report).await?;
        secrets::write(&default, &self.certificates.written).await?;
        // A job is never open to more callers than its policy says.
        let is_guarding =
            |list: &&DestinationIntentions| list.intentions.iter().any(|own| own.description == POLICY_NOTE);
        for list in self.intentions.lists.iter().filter(is_guarding) {
            replace_intentions(context, list).await?;
        }

        let written =
            self.verdicts.iter().filter(|(_, verdict)| [Verdict::Created, Verdict::Configured].contains(verdict));
        let (hooks, others): (Vec<_>, Vec<_>) =
            written.map(|(id, _)| &self.entries[id]).partition(|entry| entry.object.is_hook());
        // The revision of a hook grows only while other objects differ from the stored ones.
        store::write(context, hooks.into_iter()).await?;
        store::write(context, others.into_iter()).await?;
        for (id, verdict) in self.verdicts.iter().filter(|(_, verdict)| *verdict != Verdict::Deleted) {
            terminal::line(format!("{id} {}", word(*verdict)));
        }

        // Beside the new ones, these could make the stored objects contradict each other.
        let is_superseded = |id: &ObjectId| {
            id.kind == Kind::HorizontalPodAutoscaler || id.kind.is_workload() && !self.removed_jobs.contains(&id.name)
        };
        let deleted = self.verdicts.iter().rev().filter(|(_, verdict)| *verdict == Verdict::Deleted).map(|(id, _)| id);
        let (superseded, deleted): (Vec<_>, Vec<_>) = deleted.partition(|id| is_superseded(id));
        delete_objects(context, superseded).await?;

        let mut followed = Vec::new();
        let (periodic, others): (Vec<_>, Vec<_>) = self.jobs.into_iter().partition(|step| step.is_periodic);
        let idle_hooks = others.iter().filter(|step| step.phase == Phase::Before && !step.has_work());
        let idle_hooks: Vec<ObjectId> = idle_hooks.map(|step| step.object.clone()).collect();
        for step in others {
            followed.extend(take_step(context, step, &mut self.entries).await?);
        }
        // `depends_on` holds neither a CronJob nor a removal back.
        let needs_hooks = !self.removed_jobs.is_empty() || periodic.iter().any(JobStep::has_work);
        for hook in followed.iter().filter(|job| job.phase == Phase::Before && needs_hooks) {
            terminal::line(format!("Waiting for the hook {}, before CronJobs change and jobs are removed", hook.job));
            ensure!(hook.wait_for_hook().await?, "no CronJob is changed, and nothing is removed");
        }
        for step in periodic.into_iter().filter(JobStep::has_work) {
            if let Some(hook) = unfinished_hook(context, &step.object, &idle_hooks, &self.entries).await? {
                terminal::line(format!("{} stays as it is until the hook {hook} has succeeded", step.object));
                continue;
            }
            followed.extend(take_step(context, step, &mut self.entries).await?);
        }
        remove_jobs(context, &self.removed_jobs).await?;
        for list in self.intentions.lists.iter().filter(|list| !is_guarding(list)) {
            replace_intentions(context, list).await?;
        }
        for path in &self.certificates.deleted {
            store::delete(&default, path).await?;
        }
        if !self.removed_volumes.is_empty() {
            volumes::delete(context, &self.removed_volumes).await?;
        }
        delete_objects(context, deleted).await?;
        Ok(followed)
    }
}

/// One of `hooks` that an earlier command for the app of `object` has left failed or running.
async fn unfinished_hook<'a>(
    context: &Context,
    object: &ObjectId,
    hooks: &'a [ObjectId],
    entries: &Entries,
) -> anyhow::Result<Option<&'a str>> {
    let app_of = |id: &ObjectId| entries.get(id).map(|entry| &entry.object.settings.app);
    for hook in hooks.iter().filter(|hook| app_of(hook) == app_of(object)) {
        if matches!(batch_state(context, &hook.name).await?, BatchState::Failed(_) | BatchState::Running) {
            return Ok(Some(&hook.name));
        }
    }
    Ok(None)
}

async fn delete_objects(context: &Context, objects: Vec<&ObjectId>) -> anyhow::Result<()> {
    for id in objects {
        store::delete(context, &id.path()).await?;
        terminal::line(format!("{id} deleted"));
    }
    Ok(())
}

async fn replace_intentions(context: &Context, list: &DestinationIntentions) -> anyhow::Result<()> {
    let replaced = retry::idempotent_write(async || context.client.replace_intentions(list).await).await;
    replaced.with_context(|| format!("cannot write the intentions of {}", list.destination))
}

async fn take_step(context: &Context, step: JobStep, entries: &mut Entries) -> anyhow::Result<Option<Followed>> {
    let JobStep { object, phase, action, variable, rolls_out_after, must_serve, .. } = step;
    let job = object.name.clone();
    // Only now, so that a rollout of the secrets alone cannot pass a hook.
    if let Some(variable) = variable {
        terminal::line(format!("Variable {} written", variable.path));
        secrets::write(context, &[variable]).await?;
    }
    let start = match action {
        Action::Submit(change) => {
            let entry = entries.get_mut(&object).context("the job has no object")?;
            submit(context, *change, entry).await?.map(Start::Evaluation)
        }
        _ if rolls_out_after.is_some() => None,
        Action::Retry => match context.client.retry_job(&job).await {
            // A later version has needed no deployment.
            Err(error) if error.code() == ErrorCode::NothingToRetry => None,
            retried => {
                terminal::line(format!("Job {job} has failed, and is tried again"));
                Some(Start::Evaluation(retried.with_context(|| format!("cannot retry the job {job:?}"))?.eval_id))
            }
        },
        Action::Await => Some(Start::Earlier),
        Action::None => None,
    };
    let start = start.or(rolls_out_after.map(Start::VersionAfter)).or(must_serve.then_some(Start::Never));
    Ok(start.map(|start| Followed { context: context.clone(), job, phase, start, must_serve }))
}

/// Returns the evaluation, unless the cluster has had the job as it is.
async fn submit(context: &Context, change: JobChange, entry: &mut Entry) -> anyhow::Result<Option<String>> {
    let JobChange { read, diff, mut submission } = change;
    let mut evaluation = None;
    if diff.is_some() {
        let job = Arc::new(read.job);
        let request =
            JobRegisterRequest { job: Some(Arc::clone(&job)), submission: Some(read.submission), ..Default::default() };
        let registered = retry::idempotent_write(async || context.client.register_job(&request).await).await;
        let response = registered.map_err(|error| imported::registration_error(error, &job))?;
        terminal::line(format!("Job {} submitted", job.name));
        print_warnings(context.style, &response.warnings);
        submission.index = response.job_modify_index;
        evaluation = Some(response.eval_id);
    }
    entry.submission = Some(submission);
    store::write(context, [&*entry].into_iter()).await?;
    Ok(evaluation)
}

/// Stops the jobs, and purges them once their tasks have ended: until then, those need their secrets and volumes.
async fn remove_jobs(context: &Context, jobs: &[String]) -> anyhow::Result<()> {
    let deregister = async |job: &str, purge: bool| {
        let options = DeregisterOptions { purge, ..DeregisterOptions::default() };
        match retry::idempotent_write(async || context.client.deregister_job(job, options).await).await {
            Err(error) if !error.is_not_found() => Err(error).with_context(|| format!("cannot stop the job {job:?}")),
            Ok(_) | Err(_) => Ok(()),
        }
    };
    for job in jobs {
        local_data::of_job(context, job).await;
        deregister(job, false).await?;
    }
    for job in jobs {
        let mut options = QueryOptions { wait: Some(Duration::from_secs(10)), ..QueryOptions::default() };
        loop {
            let (allocs, meta) =
                retry::read(async || context.client.job_allocations(job, false, &options).await).await?;
            if !allocs.iter().any(|alloc| matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running))
            {
                break;
            }
            options.index = meta.index;
        }
        deregister(job, true).await?;
        terminal::line(format!("Job {job} removed"));
        // No variable has a dot in its path, and the runs of a CronJob read its variable.
        if !job.contains(['.', '/']) {
            let path = variable_path(job);
            let keys = secrets::read(context, &path).await?.items.into_keys().filter(|key| is_own_item(key));
            secrets::delete(context, vec![(path, keys.collect())]).await?;
        }
    }
    Ok(())
}
