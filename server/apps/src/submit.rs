//! Accepts all of a submission, or nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_acl::{Acl, NamespaceCapability};
use orch_api::apps::ServiceDiff;
use orch_api::gitops::SourceJobStatus;
use orch_model::acl::SecretHash;
use orch_model::apps::{App, AppKey, AppKind, Folder, Grant, Removal, Rendering, ServiceRendering};
use orch_model::diff::same_spec;
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, StateIndex, document};
use orch_scheduler::what_if;
use orch_state::commands::{ChangeVariable, Rejection, RejectionKind, SubmitApp};
use orch_state::{Command, Reply, State, Submitter};

use crate::check::{admit, check_files, check_twins, limited, one_short_line};
use crate::data::{self, DataSurvey, Predecessor, has_volume};
use crate::order::targets_first;
use crate::ownership::{members, refusal, rival};
use crate::preview::{JobPreview, handover_notes};
use crate::rights::{Cluster, Rights, invalid};
use crate::{health, intentions, services};

/// Of all jobs of a revision. It leaves room in an entry of the log, which has 8 MiB.
const MAX_BYTES: usize = 7 << 20;

/// A revision that a command asks for. The fields are those of `orch_api::apps::AppSubmission`.
#[derive(Debug, Default)]
pub struct Submission {
    pub expected_revision: Option<u64>,
    pub subject: String,
    pub renderings: Vec<Rendering>,
    pub services: Vec<Arc<ServiceRendering>>,
    pub enforced: Vec<(JobKey, StateIndex)>,
    pub stop: Vec<JobKey>,
    pub keep: Vec<JobKey>,
    pub drop: Vec<JobKey>,
    pub is_partial: bool,
    pub removal: Removal,
    pub is_global: bool,
    /// Only those that change.
    pub variables: Vec<ChangeVariable>,
    pub folder: Option<Folder>,
    pub is_copy: bool,
    pub is_confirmed: bool,
    pub takes_over: bool,
}

#[derive(Debug)]
pub struct SubmittedBy {
    pub acl: Acl,
    pub grant: Grant,
    pub author: Option<SecretHash>,
    pub submitter: Option<Submitter>,
}

#[derive(Debug, Default)]
pub struct CheckedSubmission {
    /// `None` if the cluster is as the submission says.
    pub command: Option<SubmitApp>,
    pub jobs: Vec<JobPreview>,
    pub services: Vec<ServiceDiff>,
    pub dropped: Vec<JobKey>,
    pub missing_volumes: Vec<String>,
    /// While there are any, the command must not be proposed.
    pub data_losses: Vec<String>,
    pub warnings: Vec<String>,
}

struct Check<'a> {
    state: &'a State,
    cluster: Cluster<'a>,
    key: &'a AppKey,
    submission: &'a Submission,
    by: &'a SubmittedBy,
}

/// A caller that may only plan gets all but the command.
pub fn submit(
    state: &State,
    cluster: Cluster<'_>,
    key: &AppKey,
    submission: &Submission,
    by: &SubmittedBy,
) -> Result<CheckedSubmission, Rejection> {
    key.check().map_err(invalid)?;
    if ![AppKind::Compose, AppKind::Pack].contains(&key.kind) {
        return Err(invalid("only Compose projects and packs are submitted"));
    }
    let check = Check { state, cluster, key, submission, by };
    let mut command = check.whole_command()?;
    let predecessors = check.predecessors();
    check.succeed(&mut command, &predecessors)?;
    check.refuse_foreign_services(&command)?;
    let future = assume(state, &command)?;
    let mut checked = CheckedSubmission::default();
    // Without a job or a service, the application ends at once.
    if let Some(app) = future.app(key) {
        let data = DataSurvey::new(&future, app);
        if !submission.is_confirmed {
            checked.data_losses = check.losses(&data, &predecessors);
        }
        checked.services = services::differences(&future, app);
        check.admit_all(&future, app, &data, &mut command, &mut checked)?;
    }
    checked.dropped = command.dropped.iter().map(|rendering| rendering.job.key()).collect();
    if let Some((former, _)) = &command.replaced {
        let running = state.managed_jobs(former).filter(|managed| managed.is_wanted() && managed.applied.is_some());
        checked.dropped.extend(running.map(|managed| managed.key()));
    }
    let keeps_jobs = command.renderings.is_empty() && command.dropped.is_empty();
    let keeps_services = command.services.is_none() && command.drifted_services.is_empty();
    if keeps_jobs && keeps_services && command.variables.is_empty() {
        return Ok(CheckedSubmission { data_losses: Vec::new(), ..checked });
    }
    // Only now: two commands that want the same, or a repeated request, are no conflict.
    if submission.expected_revision.is_some_and(|expected| expected != state.revision_number(key)) {
        return Err(conflict(SubmitApp::outdated_message(key)));
    }
    checked.command = check.may_write().then_some(command);
    Ok(checked)
}

fn conflict(message: String) -> Rejection {
    Rejection::new(RejectionKind::Conflict, message)
}

fn assume(state: &State, command: &SubmitApp) -> Result<State, Rejection> {
    let mut future = state.clone();
    try_command(&mut future, Command::SubmitApp(Box::new(command.clone())))?;
    Ok(future)
}

fn try_command(state: &mut State, command: Command) -> Result<(), Rejection> {
    if let Reply::Rejected(rejection) = what_if::commit(state, command) { Err(rejection) } else { Ok(()) }
}

impl Check<'_> {
    fn may_write(&self) -> bool {
        self.by.acl.allows(self.key.namespace.as_str(), &[NamespaceCapability::SubmitJob])
    }

    /// The command that would write all jobs of the submission, also the unchanged ones.
    fn whole_command(&self) -> Result<SubmitApp, Rejection> {
        let Self { state, key, submission, by, .. } = *self;
        let mut renderings: Vec<_> = submission.renderings.iter().map(|sent| Arc::new(self.completed(sent))).collect();
        if let Some(foreign) = renderings.iter().find(|rendering| rendering.job.namespace != key.namespace) {
            return Err(invalid(format!("the job {} is not in the namespace of its application", foreign.job.key())));
        }
        renderings.extend(submission.stop.iter().filter_map(|job| self.as_stopped(job)));
        check_files(&renderings).and_then(|()| check_twins(&renderings)).map_err(invalid)?;

        let named: BTreeSet<JobKey> = renderings.iter().map(|rendering| rendering.job.key()).collect();
        // A job that was never written has nothing to stop.
        let mut leaving: BTreeSet<JobKey> = submission.drop.iter().chain(&submission.stop).cloned().collect();
        if !submission.is_partial {
            leaving.extend(members(state, key));
        }
        leaving.retain(|job| !named.contains(job) && !submission.keep.contains(job) && self.has_to_leave(job));
        let dropped: Vec<_> = leaving.iter().filter_map(|job| self.last_rendering(job)).collect();

        let mut displaced = Vec::new();
        for rendering in renderings.iter().chain(&dropped) {
            let Some(owner) = rival(state, key, &rendering.job.key()) else { continue };
            match refusal(state, key, &rendering.job, &owner) {
                Some(message) if !submission.takes_over => return Err(conflict(message)),
                Some(_) | None => displaced.push(owner),
            }
        }
        let wanted = self.all_services(&renderings)?;
        let drifted_services = submission.services.iter().map(|sent| sent.service.key()).filter(|name| {
            let managed = state.app(key).and_then(|app| app.service(name));
            managed.is_some_and(|managed| services::drift(state, managed).is_some())
        });
        Ok(SubmitApp {
            key: key.clone(),
            accepted: state.app(key).map(|app| app.accepted).unwrap_or_default(),
            grant: by.grant.clone(),
            author: by.author,
            submitter: by.submitter.clone(),
            subject: one_short_line(&submission.subject),
            folder: submission.folder.clone(),
            renderings,
            dropped,
            removal: submission.removal,
            displaced,
            replaced: None,
            enforced: submission.enforced.clone(),
            variables: submission.variables.clone(),
            services: services::changed(state.app(key).map(Arc::as_ref), wanted),
            drifted_services: drifted_services.collect(),
        })
    }

    /// The submitted services. A partial submission also keeps the former services.
    fn all_services(&self, jobs: &[Arc<Rendering>]) -> Result<Vec<Arc<ServiceRendering>>, Rejection> {
        let mut all = self.submission.services.clone();
        if let Some(foreign) = all.iter().find(|sent| sent.service.namespace != self.key.namespace.as_str()) {
            let name = &foreign.service.name;
            return Err(invalid(format!("the service {name:?} is not in the namespace of its application")));
        }
        if self.submission.is_partial
            && let Some(app) = self.state.app(self.key)
        {
            let named: BTreeSet<_> = all.iter().map(|sent| sent.service.key()).collect();
            all.extend(app.wanted_services().filter(|former| !named.contains(&former.service.key())).cloned());
        }
        services::check_files(&all, jobs).map_err(invalid)?;
        Ok(all)
    }

    fn refuse_foreign_services(&self, command: &SubmitApp) -> Result<(), Rejection> {
        let replaced = command.replaced.as_ref().map(|(former, _)| former);
        for sent in &self.submission.services {
            services::refuse_rivals(self.state, self.key, replaced, sent, self.submission.takes_over)
                .map_err(conflict)?;
        }
        Ok(())
    }

    /// A command that changes one service sends neither the volumes of the others nor, at times, a file.
    fn completed(&self, sent: &Rendering) -> Rendering {
        let mut rendering = sent.clone();
        let Some(former) = self.state.managed_job(self.key, &sent.job.key()) else { return rendering };
        if rendering.file.is_empty() {
            rendering.file.clone_from(&former.rendering.file);
        }
        for volume in &former.rendering.volumes {
            let mut requests = sent.job.task_groups.iter().flat_map(|group| group.volumes.values());
            let is_mounted = requests.any(|request| request.source == volume.name);
            if is_mounted && sent.volumes.iter().all(|own| own.name != volume.name) {
                rendering.volumes.push(volume.clone());
            }
        }
        rendering.volumes.sort_by(|one, other| one.name.cmp(&other.name));
        rendering
    }

    fn has_to_leave(&self, job: &JobKey) -> bool {
        let removal = self.submission.removal;
        if let Some(managed) = self.state.managed_job(self.key, job) {
            return managed.removal().is_none_or(|former| former != removal && former != Removal::Purge);
        }
        // One that an earlier revision has stopped still has its `meta`.
        self.state.job_row(job).is_some_and(|row| removal == Removal::Purge || health::is_in_service(row))
    }

    /// The job as it is stored, or else as it was wanted.
    fn last_rendering(&self, job: &JobKey) -> Option<Arc<Rendering>> {
        let former = self.state.managed_job(self.key, job).map(|managed| Rendering::clone(&managed.rendering));
        let mut rendering = match self.state.job(job) {
            Some(stored) => Rendering { job: Job::clone(stored), ..former.unwrap_or_default() },
            None => former?,
        };
        if !self.submission.is_global {
            rendering.job.multiregion = None;
        }
        Some(Arc::new(rendering))
    }

    /// A job whose write is pending stays as its revision has it, so that a start does not go back to the former one.
    fn as_stopped(&self, job: &JobKey) -> Option<Arc<Rendering>> {
        self.state.job(job)?;
        let mut rendering = Arc::unwrap_or_clone(self.last_rendering(job)?);
        if let Some(managed) = self.state.managed_job(self.key, job).filter(|managed| managed.is_wanted())
            && (managed.current().is_none() || managed.rendering.job.stop)
        {
            rendering.job = Job { multiregion: rendering.job.multiregion.take(), ..managed.rendering.job.clone() };
        }
        rendering.job.stop = true;
        Some(Arc::new(rendering))
    }

    /// The submitted applications of this one's folder, with itself.
    fn predecessors(&self) -> Vec<Predecessor> {
        let Self { state, key, .. } = *self;
        let stored = state.app(key).and_then(|app| app.folder.as_ref());
        let Some(folder) = self.submission.folder.as_ref().or(stored) else { return Vec::new() };
        let of_folder = state.apps_in(&key.namespace).filter_map(|app| Predecessor::of(state, app));
        of_folder.filter(|other| other.folder.id == folder.id).collect()
    }

    fn is_new(&self) -> bool {
        members(self.state, self.key).is_empty()
    }

    /// Keeps two applications of one folder from writing to the same data: the command replaces the other, or fails.
    fn succeed(&self, command: &mut SubmitApp, predecessors: &[Predecessor]) -> Result<(), Rejection> {
        let Self { state, key, submission, .. } = *self;
        let others: Vec<_> = predecessors.iter().filter(|other| other.key != *key).collect();
        if others.is_empty() {
            return Ok(());
        }
        let future = assume(state, command)?;
        let Some(app) = future.app(key) else { return Ok(()) };
        let data = DataSurvey::new(&future, app);
        for old in others {
            let has_moved = submission.folder.as_ref().is_some_and(|folder| *folder != old.folder);
            let is_renamed = has_moved && self.is_new() && !submission.is_copy;
            let replaces = (is_renamed || submission.takes_over) && command.replaced.is_none();
            // One that is stopped is asked the same when it starts.
            let Some(store) = data.shared_with(old, replaces) else { continue };
            if replaces {
                command.replaced = Some((old.key.clone(), old.accepted));
            } else if !submission.is_confirmed {
                return Err(conflict(format!(
                    "{}, from the same folder, writes to {store} too, and a second writer destroys a database. To replace \
                     that one, run `up -deploy-override`; to run both, `up -confirm`",
                    old.key.described()
                )));
            }
        }
        Ok(())
    }

    fn losses(&self, data: &DataSurvey<'_>, predecessors: &[Predecessor]) -> Vec<String> {
        let is_new = self.is_new();
        let formers: Vec<_> = predecessors.iter().filter(|other| is_new || other.key == *self.key).collect();
        let mut losses = data.losses(&formers);
        if self.submission.is_copy {
            losses.retain(|loss| loss.app == *self.key);
        }
        let mut sentences = data::sentences(&losses);
        if let Some(former) = losses.iter().map(|loss| &loss.app).find(|app| *app != self.key) {
            let mut text = format!("This was {} before.", former.described());
            if former.kind == AppKind::Compose {
                text = format!("{text} To go on with that one, write `name: {}` into the file.", former.name);
            }
            sentences.insert(0, text);
        }
        sentences
    }

    /// Admits each job beside the new versions of the others. Takes those out of `command` that need no write.
    fn admit_all(
        &self,
        accepted: &State,
        app: &App,
        data: &DataSurvey<'_>,
        command: &mut SubmitApp,
        checked: &mut CheckedSubmission,
    ) -> Result<(), Rejection> {
        let wanted: Vec<_> = accepted.managed_jobs(self.key).filter(|managed| managed.is_wanted()).collect();
        let renderings: Vec<_> = wanted.iter().map(|managed| Arc::clone(&managed.rendering)).collect();
        check_files(&renderings).map_err(invalid)?;
        if document::encode(&renderings).map_err(|error| invalid(error.to_string()))?.len() > MAX_BYTES {
            return Err(invalid(format!(
                "the jobs of an application can have {} MiB, with their texts",
                MAX_BYTES >> 20
            )));
        }
        let records: BTreeMap<_, _> = wanted.into_iter().map(|managed| (managed.key(), managed)).collect();
        let rights = Rights::with_acl(self.cluster, app, self.by.acl.clone());
        let mut future = accepted.clone();
        services::rehearse(&mut future, app, self.cluster.now)?;
        if rights.permit(&self.key.namespace, &[NamespaceCapability::ReadJob]).is_ok() {
            for managed in app.services.iter().filter(|managed| managed.is_due) {
                checked.warnings.extend(services::warnings(accepted, app, managed));
            }
        }
        let mut seed = Seed::new(accepted.last_index().0);
        for sent in targets_first(std::mem::take(&mut command.renderings), |rendering| &rendering.job) {
            let key = sent.job.key();
            let Some(managed) = records.get(&key) else { continue };
            if sent.job.stop {
                if self.is_due_to_stop(&key) {
                    command.renderings.push(sent);
                }
                continue;
            }
            let rendering = data.localized(managed);
            let about_job = |rejection: Rejection| Rejection {
                message: format!("the cluster refuses the job {:?}: {}", key.job_id.as_str(), rejection.message),
                ..rejection
            };
            let eval_id = EvalId::from_uuid(seed.uuid());
            let (mut job, warnings) =
                self.try_job(&mut future, &rights, data, &rendering, eval_id).map_err(about_job)?;
            checked.warnings.extend(warnings);
            job.pin_variables(|namespace, path| accepted.items_index(namespace, path));
            let differs = !self.state.job(&key).is_some_and(|stored| same_spec(stored, &job));
            let mut notes = intentions::notes(self.state, managed.written_intentions(), &sent.intentions);
            let differs = differs || !notes.is_empty();
            let missing = rendering.volumes.iter().filter(|it| !has_volume(accepted, &key.namespace, &it.name));
            let missing: Vec<_> = missing.map(|volume| volume.name.clone()).collect();
            if self.is_due(&sent, differs || !missing.is_empty()) {
                command.renderings.push(Arc::clone(&sent));
            }
            checked.missing_volumes.extend(missing);
            notes.extend(handover_notes(data, &rendering.job));
            checked.jobs.push(JobPreview { key, file: sent.file.clone(), changed_job: Some(job), differs, notes });
        }
        // The leader writes these with the rights of the new revision too.
        for (key, managed) in &records {
            let is_pending = managed.current().is_none() && !managed.rendering.job.stop;
            if is_pending
                && self.may_write()
                && checked.jobs.iter().all(|job| job.key != *key)
                && let Err(rejection) = admit(&future, &rights, data, &data.localized(managed))
                && rejection.kind == RejectionKind::Forbidden
            {
                let message = format!("the job {:?} has yet to be written: {rejection}", key.job_id.as_str());
                return Err(Rejection { message, ..rejection });
            }
        }
        checked.warnings = limited(std::mem::take(&mut checked.warnings));
        Ok(())
    }

    /// The admitted job and its warnings. The registration is tried too, because a command must not fail after it was accepted.
    fn try_job(
        &self,
        future: &mut State,
        rights: &Rights<'_>,
        data: &DataSurvey<'_>,
        rendering: &Rendering,
        eval_id: EvalId,
    ) -> Result<(Job, Vec<String>), Rejection> {
        if !self.may_write() {
            return rights.examine(future, &rendering.job);
        }
        let admitted = admit(future, rights, data, rendering)?;
        let (job, warnings) = (admitted.job().clone(), admitted.report.warnings.clone());
        try_command(future, Command::RegisterJob(Box::new(admitted.into_command(eval_id))))?;
        Ok((job, warnings))
    }

    fn is_due_to_stop(&self, job: &JobKey) -> bool {
        let record = self.state.managed_job(self.key, job).filter(|managed| managed.is_wanted());
        let is_meant = record.is_some_and(|managed| managed.rendering.job.stop);
        !is_meant || self.submission.is_global || self.state.job(job).is_some_and(|stored| !stored.stop)
    }

    /// Whether a job needs a write. `differs` compares it with the cluster.
    fn is_due(&self, sent: &Rendering, differs: bool) -> bool {
        let key = sent.job.key();
        let Some(managed) = self.state.managed_job(self.key, &key).filter(|managed| managed.is_wanted()) else {
            return true;
        };
        // Other regions may differ. A job gets the changed items of a variable with its registration.
        if sent.job.multiregion.is_some() || !self.submission.variables.is_empty() {
            return true;
        }
        let Some(applied) = managed.current() else {
            // A repeated request finds its revision on the way.
            return !managed.rendering.has_same_effect(sent) || managed.obstacle.is_some();
        };
        if differs || managed.rendering.intentions != sent.intentions {
            return true;
        }
        let is_deploying = self.state.job_row(&key).is_some_and(|row| row.active_deployment.is_some());
        match health::of_applied(self.state, managed, applied, self.cluster.now).0 {
            SourceJobStatus::Healthy => false,
            SourceJobStatus::Progressing | SourceJobStatus::Waiting => !is_deploying,
            SourceJobStatus::Failed
            | SourceJobStatus::Drifted
            | SourceJobStatus::Orphaned
            | SourceJobStatus::Conflict => true,
        }
    }
}
