//! The table of applications, with their jobs and revisions.
//!
//! Several applications may want one job, but only one has written it. That record is the ownership.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::apps::{App, AppKey, AppKind, MAX_REVISIONS, ManagedJob, Rendering, Resize, Revision};
use orch_model::load::ServiceName;
use orch_model::sizing::Recommendation;
use orch_model::{JobKey, Namespace, StateIndex};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// By namespace and name.
    pub fn apps(&self) -> impl Iterator<Item = &Arc<App>> {
        self.apps.values()
    }

    /// Those that follow git.
    pub fn sources(&self) -> impl Iterator<Item = &Arc<App>> {
        self.apps().filter(|app| !app.is_submitted())
    }

    pub fn apps_in(&self, namespace: &Namespace) -> impl Iterator<Item = &Arc<App>> {
        let from = self.apps.range(AppKey::new(namespace, AppKind::Git, "")..);
        from.map(|(_, app)| app).take_while(move |app| app.key.namespace == *namespace)
    }

    pub fn app(&self, key: &AppKey) -> Option<&Arc<App>> {
        self.apps.get(key)
    }

    /// By namespace and ID, with those whose file is gone.
    pub fn managed_jobs(&self, app: &AppKey) -> impl Iterator<Item = &Arc<ManagedJob>> {
        let from = self.managed_jobs.range((app.clone(), JobKey::new(&"".into(), &"".into()))..);
        from.map(|(_, managed)| managed).take_while(move |managed| managed.app == *app)
    }

    pub fn managed_job(&self, app: &AppKey, job: &JobKey) -> Option<&Arc<ManagedJob>> {
        self.managed_jobs.get(&(app.clone(), job.clone()))
    }

    /// The record of the application that has written a job.
    pub fn ownership(&self, job: &JobKey) -> Option<&Arc<ManagedJob>> {
        self.managed_job(self.job_owners.get(job)?, job)
    }

    /// An application whose revision has the job, whether or not it has written it.
    pub fn app_that_wants(&self, job: &JobKey) -> Option<&Arc<App>> {
        self.apps().find(|app| self.managed_job(&app.key, job).is_some_and(|managed| managed.is_wanted()))
    }

    /// The application that has written a standalone service.
    pub fn service_owner(&self, name: &ServiceName) -> Option<&Arc<App>> {
        self.apps().find(|app| app.service(name).is_some_and(|managed| managed.applied.is_some()))
    }

    /// An application whose revision has the service, whether or not it has written it.
    pub fn app_that_wants_service(&self, name: &ServiceName) -> Option<&Arc<App>> {
        self.apps().find(|app| app.service(name).is_some_and(|managed| managed.is_wanted))
    }

    /// Oldest first.
    pub fn revisions(&self, app: &AppKey) -> impl DoubleEndedIterator<Item = &Arc<Revision>> {
        self.revisions.range((app.clone(), 0)..=(app.clone(), u64::MAX)).map(|(_, revision)| revision)
    }

    /// That of the newest revision; 0 without any.
    pub fn revision_number(&self, app: &AppKey) -> u64 {
        self.revisions(app).next_back().map_or(0, |revision| revision.number)
    }

    fn insert_managed_job(&mut self, managed: ManagedJob) {
        if managed.applied.is_some() {
            self.job_owners.insert(managed.key(), managed.app.clone());
        }
        self.managed_jobs.insert((managed.app.clone(), managed.key()), Arc::new(managed));
    }
}

impl Tx<'_> {
    /// Writes an application of a backup. A source is paused, or it would undo the restore at once.
    pub(crate) fn put_restored_app(&mut self, saved: &App) {
        if saved.is_submitted() {
            // Steps and submissions that were decided before the restore are outdated.
            self.put_app(App { accepted: self.index, confirmed: self.index, ..saved.clone() });
            return;
        }
        // The stored renderings may be a mix of two commits now.
        let mut paused = App { is_paused: true, sync: None, configured: self.index, ..saved.clone() };
        if !saved.is_paused && self.rules >= crate::RULES_WITH_EXPECTATIONS {
            paused.is_paused_by_restore = true;
        }
        self.put_app(paused);
    }

    pub(crate) fn put_app(&mut self, mut app: App) {
        app.modify_index = self.index;
        let fetched = app.source.as_ref().map(|source| source.fetched).unwrap_or_default();
        let indexes = [app.configured, app.accepted, app.requested, fetched, app.settled];
        self.digest.name(DigestTag::App, &app.key.name, &indexes.map(|index| index.0));
        self.touch(Table::Apps, Some(&app.key.namespace));
        self.state.apps.insert(app.key.clone(), Arc::new(app));
    }

    /// Leaves its jobs, services and intentions as they are.
    pub(crate) fn remove_app(&mut self, key: &AppKey) {
        for job in self.state.managed_jobs(key).map(|managed| managed.key()).collect::<Vec<_>>() {
            self.remove_managed_job(key, &job);
        }
        for number in self.state.revisions(key).map(|revision| revision.number).collect::<Vec<_>>() {
            self.state.revisions.remove(&(key.clone(), number));
        }
        self.state.staged_renderings.remove(key);
        self.state.apps.remove(key);
        self.digest.name(DigestTag::Gone, &key.name, &[]);
        self.touch(Table::Apps, Some(&key.namespace));
    }

    /// A submitted application ends with its last job or service.
    pub(crate) fn remove_app_if_empty(&mut self, key: &AppKey) {
        let has_services = self.state.app(key).is_some_and(|app| !app.services.is_empty());
        if !key.kind.is_git() && !has_services && self.state.managed_jobs(key).next().is_none() {
            self.remove_app(key);
        }
    }

    /// A new namespace of that name may be another tenant's.
    pub(super) fn remove_submitted_apps_of(&mut self, namespace: &Namespace) {
        for app in self.state.apps_in(namespace).filter(|app| app.is_submitted()).cloned().collect::<Vec<_>>() {
            self.remove_app(&app.key);
        }
        self.put_left_data(namespace, Vec::new());
    }

    pub(crate) fn add_revision(&mut self, revision: Revision) {
        let (app, number) = (revision.app.clone(), revision.number);
        self.digest.name(DigestTag::Revision, &app.name, &[number]);
        self.state.revisions.remove(&(app.clone(), number.saturating_sub(MAX_REVISIONS as u64)));
        self.state.revisions.insert((app, number), Arc::new(revision));
    }

    /// Ends the ownership of a job that another application takes. A source that still wants the job shows a conflict.
    pub(crate) fn displace(&mut self, owned: &ManagedJob) {
        self.remove_managed_job(&owned.app, &owned.key());
        if owned.app.kind.is_git() && owned.is_wanted() {
            let unwritten = ManagedJob::new(owned.app.clone(), Arc::clone(&owned.rendering), self.index);
            self.put_managed_job(ManagedJob { is_displaced: true, ..unwritten });
        }
        self.remove_app_if_empty(&owned.app);
    }

    pub(crate) fn put_managed_job(&mut self, managed: ManagedJob) {
        let written = managed.applied.as_ref().map_or(0, |applied| applied.index.0);
        self.digest.job(
            DigestTag::ManagedJob,
            &managed.key(),
            &[managed.changed.0, written, managed.is_wanted().into()],
        );
        self.touch(Table::Apps, Some(&managed.app.namespace));
        self.state.insert_managed_job(managed);
    }

    pub(crate) fn remove_managed_job(&mut self, app: &AppKey, job: &JobKey) {
        let removed = self.state.managed_jobs.remove(&(app.clone(), job.clone()));
        if removed.is_some_and(|removed| removed.applied.is_some()) {
            self.state.job_owners.remove(job);
        }
        self.digest.job(DigestTag::Gone, job, &[]);
        self.touch(Table::Apps, Some(&app.namespace));
    }

    /// Tells the job's application that the version written at `failed` was reverted.
    pub(crate) fn note_revert(&mut self, job: &JobKey, failed: StateIndex) {
        let Some(mut managed) = self.state.ownership(job).map(|managed| ManagedJob::clone(managed)) else { return };
        if let Some(applied) = managed.applied.as_mut().filter(|applied| applied.job.job_modify_index == failed) {
            applied.is_reverted = true;
            self.put_managed_job(managed);
        }
    }

    /// Tells the job's application that a recommendation was applied.
    pub(super) fn note_resize(&mut self, recommendation: &Recommendation) {
        let Some(owned) = self.state.ownership(&recommendation.job_key()) else { return };
        let mut managed = ManagedJob::clone(owned);
        let Recommendation { group, task, resource, value, .. } = recommendation.clone();
        managed.resizes.retain(|old| (&old.group, &old.task, old.resource) != (&group, &task, resource));
        managed.resizes.push(Resize { group, task, resource, value });
        self.put_managed_job(managed);
    }
}

/// Each record has its application, and each job and service at most one owner.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for ((app, job), managed) in &state.managed_jobs {
        if state.app(app).is_none() {
            breaches.push(format!("job {job} is managed by the missing application {app}"));
        }
        if managed.applied.is_some() != (state.job_owners.get(job) == Some(app)) {
            breaches.push(format!("the index of owners is wrong about job {job} and application {app}"));
        }
    }
    for (app, _) in state.revisions.keys().filter(|(app, _)| state.app(app).is_none()) {
        breaches.push(format!("the missing application {app} has revisions"));
    }
    let mut owned = BTreeSet::new();
    for managed in state.apps().flat_map(|app| &app.services).filter(|managed| managed.applied.is_some()) {
        if !owned.insert(managed.key()) {
            breaches.push(format!("the service {:?} has two owners", managed.key()));
        }
    }
    let stale = state.job_owners.keys().filter(|job| state.ownership(job).is_none());
    breaches.extend(stale.map(|job| format!("the owner of job {job} has no record of it")));
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.apps().try_for_each(|app| writer.put(RecordTag::App, &**app))?;
    state.managed_jobs.values().try_for_each(|managed| writer.put(RecordTag::ManagedJob, &**managed))?;
    state.revisions.values().try_for_each(|revision| writer.put(RecordTag::Revision, &**revision))?;
    let mut staged = state.staged_renderings.iter().flat_map(|(key, all)| all.iter().map(move |one| (key, &**one)));
    staged.try_for_each(|record| writer.put(RecordTag::StagedRendering, &record))
}

pub(crate) fn load(loader: &mut SnapshotLoader, app: App) {
    loader.state.apps.insert(app.key.clone(), Arc::new(app));
}

pub(crate) fn load_managed_job(loader: &mut SnapshotLoader, managed: ManagedJob) {
    loader.state.insert_managed_job(managed);
}

pub(crate) fn load_staged(loader: &mut SnapshotLoader, (key, rendering): (AppKey, Rendering)) {
    loader.state.staged_renderings.entry(key).or_default().push(Arc::new(rendering));
}

pub(crate) fn load_revision(loader: &mut SnapshotLoader, revision: Revision) {
    loader.state.revisions.insert((revision.app.clone(), revision.number), Arc::new(revision));
}
