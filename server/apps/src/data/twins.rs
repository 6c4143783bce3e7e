//! The same program on the same path, in a job that the application does not have.
//!
//! That is what a rename looks like when no record tells of it: after a source was deleted, or from a command to git.
//! Admission knows the second writers of volumes, but not those of paths.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::apps::{DataStore, DataUse};
use orch_model::{Job, JobKey, Namespace};

use super::DataSurvey;
use crate::health::is_in_service;

pub(super) struct Twin {
    pub(super) used: DataUse,
    /// The name of the node on which it has last run; empty if that is not known.
    pub(super) node: String,
    /// The node that it is bound to.
    home: Option<String>,
    is_running: bool,
}

pub(super) type Twins = BTreeMap<(Namespace, DataStore), Vec<Twin>>;

impl DataSurvey<'_> {
    /// None for a task that has the mount already.
    pub(super) fn twins_of(&self, job: &Job, used: &DataUse) -> Vec<&Twin> {
        let is_path = matches!(used.store, DataStore::Path(_) | DataStore::EngineVolume(_));
        let is_written = self.state.managed_job(&self.app.key, &job.key()).is_some_and(|it| it.current().is_some());
        if !is_path || is_written || job.is_batch() {
            return Vec::new();
        }
        let all = self.twins.get_or_init(|| self.all_twins());
        let of_store = all.get(&(job.namespace.clone(), used.store.clone())).into_iter().flatten();
        of_store.filter(|twin| twin.used.is_twin_of(used)).collect()
    }

    /// The mounts that a [localized](Self::localized) job begins to write to, each with a job that does so already.
    pub(super) fn running_twins(&self, job: &Job) -> Vec<(DataUse, JobKey)> {
        let taken = self.new_uses(job);
        let mut found = Vec::new();
        for group in &job.task_groups {
            let home = job.home_of(group);
            for used in job.data_uses_of(group) {
                if !taken.contains(&(group.name.clone(), used.store.clone())) {
                    continue;
                }
                let is_apart = |twin: &Twin| twin.home.as_deref().zip(home).is_some_and(|(theirs, own)| theirs != own);
                if let Some(twin) = self.twins_of(job, &used).iter().find(|twin| twin.is_running && !is_apart(twin)) {
                    found.push((used, twin.used.writer.job.clone()));
                }
            }
        }
        found
    }

    fn all_twins(&self) -> Twins {
        let own: BTreeSet<JobKey> = self.records().iter().map(|managed| managed.key()).collect();
        let namespaces: BTreeSet<&Namespace> = own.iter().map(|key| &key.namespace).collect();
        let mut twins = Twins::new();
        for job in namespaces.into_iter().flat_map(|namespace| self.state.jobs_in(namespace.as_str())) {
            if job.is_batch() || own.contains(&job.key()) {
                continue;
            }
            let runs = self.state.job_row(&job.key()).is_some_and(|row| is_in_service(row));
            for group in &job.task_groups {
                for used in job.data_uses_of(group) {
                    let twin = Twin {
                        node: self.state.last_node(job, group),
                        home: job.home_of(group).map(str::to_owned),
                        is_running: runs && group.count > 0,
                        used,
                    };
                    twins.entry((job.namespace.clone(), twin.used.store.clone())).or_default().push(twin);
                }
            }
        }
        twins
    }
}
