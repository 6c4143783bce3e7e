//! The tasks that a revision is about to write, and which of them takes the place of a former one.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::apps::{DataStore, DataUse, DataWriter};
use orch_model::{Job, JobKey};

use super::DataSurvey;
use crate::ownership::may_replace;

/// A task by its job, group and name.
type TaskName = (JobKey, String, String);

fn name_of(task: &DataWriter) -> TaskName {
    (task.job.clone(), task.group.clone(), task.task.clone())
}

pub(super) struct Arrival {
    pub(super) task: DataWriter,
    /// The position of its job in [`Arrivals::jobs`].
    pub(super) job: usize,
    /// Whether the stored job lacks it.
    is_new: bool,
    stores: BTreeSet<DataStore>,
    /// What it writes to, by where it is mounted.
    places: BTreeMap<String, BTreeSet<DataStore>>,
    read_only_places: BTreeSet<String>,
    /// Whether one of its stores has had no writer.
    starts_empty: bool,
    /// Whether one of its stores has had no writer that resembles it.
    has_foreign_store: bool,
}

#[derive(Default)]
pub(super) struct Arrivals {
    pub(super) jobs: Vec<Job>,
    tasks: BTreeMap<TaskName, Arrival>,
    /// The tasks that write to a store, and have not before.
    new_writers: BTreeMap<DataStore, Vec<TaskName>>,
}

impl DataSurvey<'_> {
    pub(super) fn arrivals(&self) -> Arrivals {
        let mut arrivals = Arrivals::default();
        for managed in self.state.managed_jobs(&self.app.key) {
            let is_due = managed.is_wanted() && managed.current().is_none() && !managed.rendering.job.stop;
            if is_due && may_replace(self.state, self.app, managed) {
                let stored = self.state.job(&managed.key());
                arrivals.add(self.localized(managed).job, stored.map(AsRef::as_ref));
            }
        }
        arrivals
    }
}

impl Arrivals {
    fn add(&mut self, job: Job, stored: Option<&Job>) {
        let former: BTreeSet<_> = stored.into_iter().flat_map(Job::data_writers).map(|task| name_of(&task)).collect();
        for group in &job.task_groups {
            for task in &group.tasks {
                let writer = DataWriter::new(&job, group, task);
                let name = name_of(&writer);
                let arrival = Arrival {
                    task: writer,
                    job: self.jobs.len(),
                    is_new: !former.contains(&name),
                    stores: BTreeSet::new(),
                    places: BTreeMap::new(),
                    read_only_places: task.read_only_places(group),
                    starts_empty: false,
                    has_foreign_store: false,
                };
                self.tasks.insert(name, arrival);
            }
        }
        for DataUse { writer, store, destination } in job.data_uses() {
            if let Some(arrival) = self.tasks.get_mut(&name_of(&writer)) {
                arrival.stores.insert(store.clone());
                arrival.places.entry(destination).or_default().insert(store);
            }
        }
        self.jobs.push(job);
    }

    /// Finds out what is new, beside the mounts from before the revision.
    pub(super) fn compare<'f>(&mut self, formers: impl Iterator<Item = &'f DataUse>) {
        let mut writers: BTreeMap<&DataStore, Vec<&DataWriter>> = BTreeMap::new();
        for used in formers {
            writers.entry(&used.store).or_default().push(&used.writer);
        }
        for (name, arrival) in &mut self.tasks {
            for store in &arrival.stores {
                let former = writers.get(store).map_or(&[][..], Vec::as_slice);
                arrival.starts_empty |= former.is_empty();
                arrival.has_foreign_store |= !former.iter().any(|writer| writer.resembles(&arrival.task));
                if !former.iter().any(|writer| writer.is_same_task(&arrival.task)) {
                    self.new_writers.entry(store.clone()).or_default().push(name.clone());
                }
            }
        }
    }

    /// The task that starts in the place of the one of `old`. `ends_now` is false for a mount that has ended earlier, or
    /// that another application keeps.
    pub(super) fn heir_of(&self, old: &DataUse, ends_now: bool) -> Option<&Arrival> {
        if let Some(same) = self.tasks.get(&name_of(&old.writer)).filter(|same| ends_now || same.is_new) {
            return Some(same);
        }
        let mut best = None;
        for arrival in self.tasks.values().filter(|arrival| arrival.is_new) {
            let mounts_store = arrival.stores.contains(&old.store);
            let has_place = arrival.places.contains_key(&old.destination);
            let has_image = arrival.task.has_image_of(&old.writer);
            let has_name = arrival.task.task == old.writer.task;
            let is_candidate = if ends_now {
                mounts_store || arrival.starts_empty || has_image
            } else {
                // Not by the image alone: after `down`, an `up` may start only the worker that shares it.
                let has_data = mounts_store || arrival.has_foreign_store;
                (has_data && (has_image || has_name)) || (arrival.stores.is_empty() && has_image && has_name)
            };
            let likeness = (has_image && has_name, has_image, mounts_store && has_place, has_place, has_name);
            if is_candidate && best.is_none_or(|(most, _)| likeness > most) {
                best = Some((likeness, arrival));
            }
        }
        best.map(|(_, arrival)| arrival)
    }

    /// Whether `heir` still has the data of `old`, or has given it up in a way that leaves nothing behind.
    pub(super) fn keeps(&self, heir: &Arrival, old: &DataUse) -> bool {
        if let Some(stores) = heir.places.get(&old.destination) {
            return stores.contains(&old.store);
        }
        // Such as files that are now uploaded, or a mount that has got `ro`.
        if heir.read_only_places.contains(&old.destination) {
            return true;
        }
        let own = name_of(&heir.task);
        self.new_writers.get(&old.store).is_some_and(|writers| writers.iter().any(|name| *name != own))
    }
}
