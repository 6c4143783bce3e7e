//! Tasks that would start without the data that they have had, under their present or a former name.

use std::collections::BTreeSet;
use std::path::Path;

use orch_model::apps::{AppKey, DataStore, DataUse, DataWriter, Folder, marks};
use orch_model::csi::VolumeKey;
use orch_model::{Job, JobKey};

use super::{DataSurvey, has_volume};
use crate::ownership::may_replace;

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

/// Another application from the same folder, which a new one may be under a new name.
pub(crate) struct Predecessor {
    pub(crate) key: AppKey,
    pub(crate) folder: Folder,
    pub(crate) jobs: Vec<JobKey>,
}

/// A mount from before the revision.
struct Former {
    used: DataUse,
    app: AppKey,
    /// Whether this revision ends it. Otherwise an earlier one has, and only a task that resembles its own takes its place.
    ends_now: bool,
}

/// The jobs that are about to be written.
struct Arrivals {
    jobs: Vec<Job>,
    uses: Vec<DataUse>,
    tasks: Vec<DataWriter>,
    /// The tasks that their stored jobs lack.
    new_tasks: Vec<DataWriter>,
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
    pub(crate) fn losses(&self, predecessors: &[Predecessor]) -> Vec<Loss> {
        if !self.is_judged() {
            return Vec::new();
        }
        let arrivals = self.arrivals();
        if arrivals.jobs.is_empty() {
            return Vec::new();
        }
        let formers = self.formers(&arrivals, predecessors);
        let known: BTreeSet<&DataStore> = formers.iter().map(|former| &former.used.store).collect();
        let mut losses: Vec<Loss> = Vec::new();
        for former in &formers {
            let Some(heir) = arrivals.heir_of(former, &known) else { continue };
            let is_named = losses.iter().any(|loss| loss.heir == *heir && loss.former.store == former.used.store);
            if is_named || arrivals.keeps(heir, &former.used, &formers) || !self.exists(&former.used.store) {
                continue;
            }
            let is_project = arrivals.job_of(heir).is_some_and(|job| job.meta.contains_key(marks::PROJECT));
            losses.push(Loss { heir: heir.clone(), former: former.used.clone(), app: former.app.clone(), is_project });
        }
        losses
    }

    /// A store that a due job and a running job of `predecessor` would both write to, at the same place.
    pub(crate) fn shared_with(&self, predecessor: &Predecessor) -> Option<DataStore> {
        let arriving = self.arrivals().uses;
        let running = predecessor.jobs.iter().filter_map(|job| self.state.job(job)).filter(|job| !job.stop);
        let mut theirs =
            running.flat_map(|job| job.data_uses()).map(|used| self.moved(used, Some(&predecessor.folder)));
        let shared = theirs.find(|theirs| {
            arriving.iter().any(|own| own.store == theirs.store && own.destination == theirs.destination)
        });
        shared.map(|used| used.store)
    }

    fn arrivals(&self) -> Arrivals {
        let mut arrivals = Arrivals { jobs: Vec::new(), uses: Vec::new(), tasks: Vec::new(), new_tasks: Vec::new() };
        for managed in self.state.managed_jobs(&self.app.key) {
            let is_due = managed.is_wanted() && managed.current().is_none() && !managed.rendering.job.stop;
            if !is_due || !may_replace(self.state, self.app, managed) {
                continue;
            }
            let job = self.with_volume_names(managed).job;
            let stored: Vec<_> = self.state.job(&job.key()).into_iter().flat_map(|job| job.data_writers()).collect();
            for task in job.data_writers() {
                if !stored.iter().any(|old| old.is_same_task(&task)) {
                    arrivals.new_tasks.push(task.clone());
                }
                arrivals.tasks.push(task);
            }
            arrivals.uses.extend(job.data_uses());
            arrivals.jobs.push(job);
        }
        arrivals
    }

    fn formers(&self, arrivals: &Arrivals, predecessors: &[Predecessor]) -> Vec<Former> {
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
            let folder = predecessors.iter().find(|it| it.jobs.contains(&key)).map(|it| &it.folder);
            for used in self.state.job(&key).or(applied).map(|job| job.data_uses()).unwrap_or_default() {
                formers.push(Former { used: self.moved(used, folder), app: managed.app.clone(), ends_now });
            }
        }
        for predecessor in predecessors.iter().filter(|predecessor| predecessor.key != self.app.key) {
            for used in predecessor.jobs.iter().filter_map(|job| self.state.job(job)).flat_map(|job| job.data_uses()) {
                let used = self.moved(used, Some(&predecessor.folder));
                formers.push(Former { used, app: predecessor.key.clone(), ends_now: true });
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

impl Arrivals {
    fn job_of(&self, task: &DataWriter) -> Option<&Job> {
        self.jobs.iter().find(|job| job.id == task.job.job_id && job.namespace == task.job.namespace)
    }

    fn uses_of<'s>(&'s self, task: &'s DataWriter) -> impl Iterator<Item = &'s DataUse> {
        self.uses.iter().filter(move |used| used.writer.is_same_task(task))
    }

    /// The task that starts in the place of the one of `former`. `known` are the stores that have had a writer.
    fn heir_of(&self, former: &Former, known: &BTreeSet<&DataStore>) -> Option<&DataWriter> {
        let old = &former.used;
        let candidates = if former.ends_now { &self.tasks } else { &self.new_tasks };
        if let Some(same) = candidates.iter().find(|task| task.is_same_task(&old.writer)) {
            return Some(same);
        }
        let mut best = None;
        for task in &self.new_tasks {
            let mounts_store = self.uses_of(task).any(|used| used.store == old.store);
            let starts_empty = self.uses_of(task).any(|used| !known.contains(&used.store));
            let has_place = self.uses_of(task).any(|used| used.destination == old.destination);
            let has_image = task.has_image_of(&old.writer);
            let has_name = task.task == old.writer.task;
            let is_candidate = if former.ends_now {
                mounts_store || starts_empty || has_image
            } else {
                (mounts_store || starts_empty) && (has_image || has_name)
            };
            let likeness = (mounts_store && has_place, has_image && has_name, has_place, has_image, has_name);
            if is_candidate && best.is_none_or(|(most, _)| likeness > most) {
                best = Some((likeness, task));
            }
        }
        best.map(|(_, task)| task)
    }

    /// Whether `heir` still has the data of `old`, or has given it up in a way that leaves nothing behind.
    fn keeps(&self, heir: &DataWriter, old: &DataUse, formers: &[Former]) -> bool {
        let mut at_place = self.uses_of(heir).filter(|used| used.destination == old.destination).peekable();
        if at_place.peek().is_some() {
            return at_place.any(|used| used.store == old.store);
        }
        // Such as files that are now uploaded, or a mount that has got `ro`.
        let group = self.job_of(heir).and_then(|job| job.group(&heir.group));
        if group
            .is_some_and(|group| group.task(&heir.task).is_some_and(|task| task.only_reads(group, &old.destination)))
        {
            return true;
        }
        let is_new_writer = |used: &DataUse| {
            !formers
                .iter()
                .any(|former| former.used.store == used.store && former.used.writer.is_same_task(&used.writer))
        };
        self.uses.iter().any(|used| used.store == old.store && !used.writer.is_same_task(heir) && is_new_writer(used))
    }
}
