//! Tasks that would start without the data that they have had, under their present or a former name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orch_model::apps::{App, AppKey, DataStore, DataUse, DataWriter, Folder, marks};
use orch_model::csi::VolumeKey;
use orch_model::{Job, StateIndex};
use orch_state::State;

use super::arrivals::{Arrival, Arrivals};
use super::{DataSurvey, has_volume};

/// That a question names.
const MAX_NAMED: usize = 5;

#[derive(Debug, Clone)]
pub(crate) struct Loss {
    /// The task that starts.
    pub(crate) heir: DataWriter,
    /// The mount that it lacks.
    former: DataUse,
    /// The application that has had that mount.
    pub(crate) app: AppKey,
    is_project: bool,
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
    pub(crate) fn sentence(&self) -> String {
        let Self { heir, former: DataUse { store, destination, .. }, .. } = self;
        let place = if destination.is_empty() { String::new() } else { format!(" at {destination:?}") };
        let mount = match store {
            DataStore::HostVolume(_, name) | DataStore::CsiVolume(_, name) if self.is_project => {
                format!("a volume with `name: {name}`")
            }
            DataStore::HostVolume(_, name) | DataStore::CsiVolume(_, name) => {
                format!("a volume with `source = {name:?}`")
            }
            DataStore::Path(_) | DataStore::EngineVolume(_) => "that".to_owned(),
        };
        let kind = if self.is_project { "Service" } else { "Task" };
        format!(
            "{kind} {:?} of job {:?} starts without its data, which is in {store}. To keep the data, mount {mount}{place}",
            heir.task,
            heir.job.job_id.as_str()
        )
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
                losses.entry((&heir.task, &used.store)).or_insert_with(|| loss(&arrivals, heir, used, app));
            }
        }
        losses.into_values().collect()
    }

    /// A store that a due job begins to write to, and a job of `other` writes to at the same place.
    pub(crate) fn shared_with(&self, other: &Predecessor, with_stopped: bool) -> Option<DataStore> {
        let mut theirs = BTreeSet::new();
        for job in other.jobs.iter().filter(|job| with_stopped || !job.stop) {
            for group in job.task_groups.iter().filter(|group| with_stopped || group.count > 0) {
                let uses = job.data_uses_of(group).into_iter().map(|used| self.moved(used, Some(&other.folder)));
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
                None if managed.app == self.app.key && managed.current().is_none() => true,
                None => continue,
            };
            let applied = managed.applied.as_ref().map(|applied| &applied.job);
            let folder = predecessors.iter().find(|it| it.jobs.iter().any(|job| job.key() == key)).map(|it| &it.folder);
            for used in self.state.job(&key).or(applied).map(|job| job.data_uses()).unwrap_or_default() {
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
            .flat_map(|job| self.state.data_left_for(self.app, job))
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

fn loss(arrivals: &Arrivals, heir: &Arrival, former: &DataUse, app: &AppKey) -> Loss {
    let is_project = arrivals.jobs[heir.job].meta.contains_key(marks::PROJECT);
    Loss { heir: heir.task.clone(), former: former.clone(), app: app.clone(), is_project }
}
