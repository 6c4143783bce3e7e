//! Tasks that would start without the data that they have had, under their present or a former name, or beside another
//! writer of it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orch_model::apps::{App, AppKey, DataStore, DataUse, DataWriter, Folder, volume_name_in_files};
use orch_model::csi::VolumeKey;
use orch_model::marks;
use orch_model::{Job, JobKey, StateIndex};
use orch_state::State;

use super::arrivals::Arrivals;
use super::homes::Location;
use super::{DataSurvey, has_volume};

/// That a question names.
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone)]
pub(crate) struct Loss {
    /// The task that starts.
    pub(crate) heir: DataWriter,
    /// The mount that is concerned.
    former: DataUse,
    cause: Cause,
    /// The application that has had that mount.
    pub(crate) app: AppKey,
    is_project: bool,
}

#[derive(Debug, Clone)]
enum Cause {
    NotMounted,
    /// The data is on this node, and the task is bound to another.
    OnNode(String),
    /// This job writes to it too.
    SecondWriter(JobKey),
}

/// An application from the same folder, which a new one may be under a new name.
pub(crate) struct Predecessor {
    pub(crate) key: AppKey,
    pub(crate) folder: Folder,
    pub(crate) accepted: StateIndex,
    /// As they are stored, or are about to be written.
    jobs: Vec<Job>,
}

impl Predecessor {
    pub(crate) fn of(state: &State, app: &App) -> Option<Self> {
        let folder = app.folder.clone()?;
        let data = DataSurvey::new(state, app);
        let mut jobs = Vec::new();
        for managed in state.managed_jobs(&app.key).filter(|managed| managed.is_wanted()) {
            match state.job(&managed.key()) {
                Some(stored) if managed.current().is_some() => jobs.push(Job::clone(stored)),
                Some(_) | None => jobs.push(data.with_volume_names(managed).job),
            }
        }
        Some(Self { key: app.key.clone(), folder, accepted: app.accepted, jobs })
    }
}

/// A mount from before the revision.
struct Former {
    used: DataUse,
    app: AppKey,
    /// Whether this revision ends it. Otherwise only a task that resembles its own takes its place.
    ends_now: bool,
}

impl Loss {
    fn new(job: &Job, heir: &DataWriter, former: &DataUse, cause: Cause, app: &AppKey) -> Self {
        let is_project = job.meta.contains_key(marks::PROJECT);
        Self { heir: heir.clone(), former: former.clone(), cause, app: app.clone(), is_project }
    }

    pub(crate) fn sentence(&self) -> String {
        let kind = if self.is_project { "Service" } else { "Task" };
        let task = format!("{kind} {:?} of job {:?}", self.heir.task, self.heir.job.job_id.as_str());
        let store = &self.former.store;
        match &self.cause {
            Cause::NotMounted => {
                format!("{task} starts without its data, which is in {store}. To keep the data, mount {}", self.mount())
            }
            Cause::OnNode(node) => format!(
                "{task} starts without its data, which is in {store} of the node {node:?}. To keep the data, run it on \
                 that node"
            ),
            Cause::SecondWriter(job) => format!(
                "{task} writes to {store} beside the job {:?}, and a second writer destroys a database. To hand the data \
                 over, stop that job first",
                job.job_id.as_str()
            ),
        }
    }

    /// What the files have to say to keep the data.
    fn mount(&self) -> String {
        let DataUse { store, destination, .. } = &self.former;
        let place = if destination.is_empty() { String::new() } else { format!(" at {destination:?}") };
        match store {
            DataStore::HostVolume(namespace, name) | DataStore::CsiVolume(namespace, name) if self.is_project => {
                format!("a volume with `name: {}`{place}", volume_name_in_files(name, namespace.as_str()))
            }
            DataStore::HostVolume(_, name) | DataStore::CsiVolume(_, name) => {
                format!("a volume with `source = {name:?}`{place}")
            }
            DataStore::Path(_) | DataStore::EngineVolume(_) => format!("that{place}"),
        }
    }
}

/// A sentence for each of the first losses.
pub(crate) fn sentences(losses: &[Loss]) -> Vec<String> {
    let mut lines: Vec<String> = losses.iter().take(MAX_NAMED).map(|loss| loss.sentence() + ".").collect();
    if losses.len() > MAX_NAMED {
        lines.push(format!("So do {} more.", losses.len() - MAX_NAMED));
    }
    lines
}

impl DataSurvey<'_> {
    /// The losses that the writes which are due would cause.
    pub(crate) fn losses(&self, predecessors: &[&Predecessor]) -> Vec<Loss> {
        if !self.is_judged() {
            return Vec::new();
        }
        let mut arrivals = self.arrivals();
        if arrivals.jobs.is_empty() {
            return Vec::new();
        }
        let formers = self.formers(&arrivals, predecessors);
        arrivals.compare(formers.iter().map(|former| &former.used));
        let mut losses = BTreeMap::new();
        for Former { used, app, ends_now } in &formers {
            let Some(heir) = arrivals.heir_of(used, *ends_now) else { continue };
            if !arrivals.keeps(heir, used) && self.exists(&used.store) {
                let loss = || Loss::new(&arrivals.jobs[heir.job], &heir.task, used, Cause::NotMounted, app);
                losses.entry((&heir.task, &used.store)).or_insert_with(loss);
            }
        }
        let mut losses: Vec<Loss> = losses.into_values().collect();
        for job in &arrivals.jobs {
            for Location { used, node, app, .. } in self.out_of_reach(job) {
                losses.push(Loss::new(job, &used.writer, &used, Cause::OnNode(node), &app));
            }
            for (used, other) in self.running_twins(job) {
                losses.push(Loss::new(job, &used.writer, &used, Cause::SecondWriter(other), &self.app.key));
            }
        }
        losses
    }

    /// A store that a due job begins to write to, and a job of `other` writes to at the same place.
    pub(crate) fn shared_with(&self, other: &Predecessor, with_stopped: bool) -> Option<DataStore> {
        let mut theirs = BTreeSet::new();
        for job in other.jobs.iter().filter(|job| with_stopped || !job.stop) {
            for group in job.task_groups.iter().filter(|group| with_stopped || group.count > 0) {
                let uses = job.data_uses_of(group).map(|used| self.moved(used, Some(&other.folder)));
                theirs.extend(uses.map(|used| (used.store, used.destination)));
            }
        }
        for job in self.arrivals().jobs {
            let taken = self.new_uses(&job);
            for DataUse { writer, store, destination } in job.data_uses() {
                let is_taken = with_stopped || taken.contains(&(writer.group, store.clone()));
                if is_taken && theirs.contains(&(store.clone(), destination)) {
                    return Some(store);
                }
            }
        }
        None
    }

    fn formers(&self, arrivals: &Arrivals, predecessors: &[&Predecessor]) -> Vec<Former> {
        let due = self.state.managed_jobs(&self.app.key).filter(|it| it.is_wanted() && it.current().is_none());
        let first_change = due.map(|managed| managed.changed).min();
        let mut formers = Vec::new();
        for managed in self.records() {
            let key = managed.key();
            let ends_now = match managed.departure {
                // A sibling that has read the commit first has an earlier index for it.
                Some(departure) => Some(departure.index) >= first_change || managed.app != self.app.key,
                None if managed.current().is_none() => true,
                None => continue,
            };
            let applied = managed.applied.as_ref().map(|applied| &applied.job);
            let folder = predecessors.iter().find(|it| it.jobs.iter().any(|job| job.key() == key)).map(|it| &it.folder);
            for used in self.state.job(&key).or(applied).into_iter().flat_map(|job| job.data_uses()) {
                // A sibling judges the tasks that it keeps.
                let group = managed.rendering.job.group(&used.writer.group);
                let is_kept = managed.is_wanted() && group.is_some_and(|group| group.task(&used.writer.task).is_some());
                if managed.app != self.app.key && is_kept {
                    continue;
                }
                formers.push(Former { used: self.moved(used, folder), app: managed.app.clone(), ends_now });
            }
        }
        for predecessor in predecessors.iter().filter(|predecessor| predecessor.key != self.app.key) {
            for used in predecessor.jobs.iter().flat_map(Job::data_uses) {
                let used = self.moved(used, Some(&predecessor.folder));
                formers.push(Former { used, app: predecessor.key.clone(), ends_now: false });
            }
        }
        let left: BTreeSet<_> = arrivals
            .jobs
            .iter()
            .flat_map(|job| self.state.left_data(&job.namespace).iter().filter(|left| left.is_for(self.app, job)))
            .map(|left| (self.moved(left.used.clone(), left.origin.as_ref()), &left.app))
            .collect();
        formers.extend(left.into_iter().map(|(used, app)| Former { used, app: app.clone(), ends_now: false }));
        formers
    }

    /// `used` with the path that it has now, if it was in `folder` and that has been moved to the application's.
    fn moved(&self, mut used: DataUse, folder: Option<&Folder>) -> DataUse {
        let (Some(old), Some(new)) = (folder, &self.app.folder) else { return used };
        if let DataStore::Path(path) = &mut used.store
            && old.id == new.id
            && let Ok(inside) = Path::new(path).strip_prefix(&old.path)
        {
            *path = Path::new(&new.path).join(inside).display().to_string().trim_end_matches('/').to_owned();
        }
        used
    }

    fn exists(&self, store: &DataStore) -> bool {
        match store {
            DataStore::HostVolume(namespace, name) => has_volume(self.state, namespace, name),
            DataStore::CsiVolume(namespace, id) => {
                self.state.csi_volume(&VolumeKey { namespace: namespace.clone(), id: id.clone() }).is_some()
            }
            DataStore::Path(_) | DataStore::EngineVolume(_) => true,
        }
    }
}
