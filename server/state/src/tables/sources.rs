//! The table of sources, with the jobs that they manage.
//!
//! Several sources may want one job, but only one has written it. That record is the ownership.

use std::sync::Arc;

use orch_model::gitops::{GitSource, ManagedJob, Rendering, Resize, SourceKey};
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
    pub fn sources(&self) -> impl Iterator<Item = &Arc<GitSource>> {
        self.sources.values()
    }

    pub fn sources_in(&self, namespace: &Namespace) -> impl Iterator<Item = &Arc<GitSource>> {
        let from = self.sources.range(SourceKey { namespace: namespace.clone(), name: String::new() }..);
        from.map(|(_, source)| source).take_while(move |source| source.key.namespace == *namespace)
    }

    pub fn source(&self, key: &SourceKey) -> Option<&Arc<GitSource>> {
        self.sources.get(key)
    }

    /// By namespace and ID, with those whose file is gone.
    pub fn managed_jobs(&self, source: &SourceKey) -> impl Iterator<Item = &Arc<ManagedJob>> {
        let from = self.managed_jobs.range((source.clone(), JobKey::new(&"".into(), &"".into()))..);
        from.map(|(_, managed)| managed).take_while(move |managed| managed.source == *source)
    }

    pub fn managed_job(&self, source: &SourceKey, job: &JobKey) -> Option<&Arc<ManagedJob>> {
        self.managed_jobs.get(&(source.clone(), job.clone()))
    }

    /// The record of the source that has written a job.
    pub fn ownership(&self, job: &JobKey) -> Option<&Arc<ManagedJob>> {
        self.managed_job(self.job_owners.get(job)?, job)
    }

    /// A source whose commit has the job, whether or not it has written it.
    pub fn source_that_wants(&self, job: &JobKey) -> Option<&Arc<GitSource>> {
        self.sources().find(|source| self.managed_job(&source.key, job).is_some_and(|managed| managed.is_wanted()))
    }

    fn insert_managed_job(&mut self, managed: ManagedJob) {
        if managed.applied.is_some() {
            self.job_owners.insert(managed.key(), managed.source.clone());
        }
        self.managed_jobs.insert((managed.source.clone(), managed.key()), Arc::new(managed));
    }
}

impl Tx<'_> {
    /// Writes a source of a backup. It is paused, or it would undo the restore at once.
    pub(crate) fn put_restored_source(&mut self, saved: &GitSource) {
        // The stored renderings may be a mix of two commits now.
        self.put_source(GitSource { is_paused: true, sync: None, configured: self.index, ..saved.clone() });
    }

    pub(crate) fn put_source(&mut self, mut source: GitSource) {
        source.modify_index = self.index;
        let indexes = [source.configured, source.accepted, source.requested, source.fetched, source.settled];
        self.digest.name(DigestTag::Source, &source.key.name, &indexes.map(|index| index.0));
        self.touch(Table::Sources, Some(&source.key.namespace));
        self.state.sources.insert(source.key.clone(), Arc::new(source));
    }

    /// Leaves its jobs and their intentions as they are.
    pub(crate) fn remove_source(&mut self, key: &SourceKey) {
        for job in self.state.managed_jobs(key).map(|managed| managed.key()).collect::<Vec<_>>() {
            self.remove_managed_job(key, &job);
        }
        self.state.staged_renderings.remove(key);
        self.state.sources.remove(key);
        self.digest.name(DigestTag::Gone, &key.name, &[]);
        self.touch(Table::Sources, Some(&key.namespace));
    }

    pub(crate) fn put_managed_job(&mut self, managed: ManagedJob) {
        let written = managed.applied.as_ref().map_or(0, |applied| applied.index.0);
        self.digest.job(
            DigestTag::ManagedJob,
            &managed.key(),
            &[managed.changed.0, written, managed.is_wanted().into()],
        );
        self.touch(Table::Sources, Some(&managed.source.namespace));
        self.state.insert_managed_job(managed);
    }

    pub(crate) fn remove_managed_job(&mut self, source: &SourceKey, job: &JobKey) {
        let removed = self.state.managed_jobs.remove(&(source.clone(), job.clone()));
        if removed.is_some_and(|removed| removed.applied.is_some()) {
            self.state.job_owners.remove(job);
        }
        self.digest.job(DigestTag::Gone, job, &[]);
        self.touch(Table::Sources, Some(&source.namespace));
    }

    /// Tells the job's source that the version written at `failed` was reverted.
    pub(crate) fn note_revert(&mut self, job: &JobKey, failed: StateIndex) {
        let Some(mut managed) = self.state.ownership(job).map(|managed| ManagedJob::clone(managed)) else { return };
        if let Some(applied) = managed.applied.as_mut().filter(|applied| applied.job.job_modify_index == failed) {
            applied.is_reverted = true;
            self.put_managed_job(managed);
        }
    }

    /// Tells the job's source that a recommendation was applied.
    pub(super) fn note_resize(&mut self, recommendation: &Recommendation) {
        let Some(owned) = self.state.ownership(&recommendation.job_key()) else { return };
        let mut managed = ManagedJob::clone(owned);
        let Recommendation { group, task, resource, value, .. } = recommendation.clone();
        managed.resizes.retain(|old| (&old.group, &old.task, old.resource) != (&group, &task, resource));
        managed.resizes.push(Resize { group, task, resource, value });
        self.put_managed_job(managed);
    }
}

/// Each record has its source, and each job at most one owner.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for ((source, job), managed) in &state.managed_jobs {
        if state.source(source).is_none() {
            breaches.push(format!("job {job} is managed by the missing source {source}"));
        }
        if managed.applied.is_some() != (state.job_owners.get(job) == Some(source)) {
            breaches.push(format!("the index of owners is wrong about job {job} and source {source}"));
        }
    }
    let stale = state.job_owners.keys().filter(|job| state.ownership(job).is_none());
    breaches.extend(stale.map(|job| format!("the owner of job {job} has no record of it")));
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.sources().try_for_each(|source| writer.put(RecordTag::Source, &**source))?;
    state.managed_jobs.values().try_for_each(|managed| writer.put(RecordTag::ManagedJob, &**managed))?;
    let mut staged = state.staged_renderings.iter().flat_map(|(key, all)| all.iter().map(move |one| (key, &**one)));
    staged.try_for_each(|record| writer.put(RecordTag::StagedRendering, &record))
}

pub(crate) fn load(loader: &mut SnapshotLoader, source: GitSource) {
    loader.state.sources.insert(source.key.clone(), Arc::new(source));
}

pub(crate) fn load_managed_job(loader: &mut SnapshotLoader, managed: ManagedJob) {
    loader.state.insert_managed_job(managed);
}

pub(crate) fn load_staged(loader: &mut SnapshotLoader, (key, rendering): (SourceKey, Rendering)) {
    loader.state.staged_renderings.entry(key).or_default().push(Arc::new(rendering));
}
