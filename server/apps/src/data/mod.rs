//! Judges a revision by what it does to data: who writes to each volume and path before, and who afterwards.
//!
//! - `volumes`: the names that its volumes have in the cluster.
//! - `handover`: data that passes to another group. The former writer ends first.
//! - `homes`: data that only one node has. Its next writer runs there.
//! - `twins`: second writers of a host path: tasks of other applications with the same name or image.
//! - `arrivals`, `losses`: tasks that would start without their data, or beside a twin. A person has to confirm that.

mod arrivals;
mod handover;
mod homes;
mod losses;
mod twins;
mod volumes;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::apps::{App, AppKey, DataStore, DataWriter, ManagedJob, Rendering};
use orch_model::{Allocation, HostVolume, Job, JobKey};
use orch_state::{RULES_WITH_APPS, State};

pub use self::handover::next_writer;
pub(crate) use self::handover::{Giver, awaits_handover};
use self::homes::Sites;
pub(crate) use self::losses::{Predecessor, sentences};
use self::twins::Twins;
pub use self::volumes::volume_obstacle;
pub(crate) use self::volumes::{has_volume, is_registered};
use crate::ownership::may_replace;

/// The data of an application in one state. Its lists are made at their first use, and serve all jobs.
pub(crate) struct DataSurvey<'a> {
    state: &'a State,
    app: &'a App,
    givers: OnceCell<Vec<Giver>>,
    sites: OnceCell<Sites>,
    twins: OnceCell<Twins>,
    volumes: OnceCell<BTreeMap<&'a str, Vec<&'a HostVolume>>>,
}

/// A group, by its name, and what it writes to.
type GroupUse = (String, DataStore);

impl<'a> DataSurvey<'a> {
    pub(crate) const fn new(state: &'a State, app: &'a App) -> Self {
        Self {
            state,
            app,
            givers: OnceCell::new(),
            sites: OnceCell::new(),
            twins: OnceCell::new(),
            volumes: OnceCell::new(),
        }
    }

    /// The rendering of a job as it is to be written in this cluster.
    pub(crate) fn localized(&self, managed: &ManagedJob) -> Rendering {
        let mut rendering = self.with_volume_names(managed);
        for (group, node) in self.homes(managed, &rendering.job) {
            homes::bind(&mut rendering.job, &group, &node);
        }
        rendering
    }

    /// Older servers could read neither a handover nor a confirmation.
    fn is_judged(&self) -> bool {
        self.state.rules() >= RULES_WITH_APPS
    }

    /// The application and its siblings, between which a commit can move a job.
    fn relatives(&self) -> impl Iterator<Item = &'a App> {
        let app = self.app;
        let siblings = self.state.apps_in(&app.key.namespace).filter(move |other| other.is_sibling_of(app));
        std::iter::once(app).chain(siblings.map(Arc::as_ref))
    }

    /// The records that decide about the stored jobs of the relatives.
    fn records(&self) -> Vec<&'a Arc<ManagedJob>> {
        let state = self.state;
        let mut records = Vec::new();
        for app in self.relatives() {
            for managed in state.managed_jobs(&app.key) {
                // The record of the source that its file has moved to counts.
                let has_moved = !managed.is_wanted() && state.app_that_wants(&managed.key()).is_some();
                if !has_moved && may_replace(state, app, managed) {
                    records.push(managed);
                }
            }
        }
        records
    }

    /// What the groups of a job are to write to once its application has acted.
    fn wanted_uses(&self, managed: &ManagedJob) -> BTreeSet<GroupUse> {
        if managed.is_wanted() { active_uses(&self.with_volume_names(managed).job) } else { BTreeSet::new() }
    }

    /// What `job` writes to, and its stored version does not.
    fn new_uses(&self, job: &Job) -> BTreeSet<GroupUse> {
        let stored = self.state.job(&job.key()).map(|stored| active_uses(stored)).unwrap_or_default();
        &active_uses(job) - &stored
    }

    /// Whether `job` may take data, or a task with data, from `sibling`.
    pub(crate) fn may_take_from(&self, sibling: &AppKey, job: &Job) -> bool {
        if !self.is_judged() {
            return false;
        }
        if !self.new_uses(job).is_empty() {
            return true;
        }
        let stored = self.state.job(&job.key());
        let is_new = |task: &DataWriter| stored.and_then(|job| job.group(&task.group)?.task(&task.task)).is_none();
        let arriving: Vec<DataWriter> = job.data_writers().filter(is_new).collect();
        let theirs = self.state.managed_jobs(sibling).filter_map(|managed| self.state.job(&managed.key()));
        theirs.flat_map(|job| job.data_uses()).any(|used| arriving.iter().any(|task| task.resembles(&used.writer)))
    }

    /// Those of the job, and of its launches.
    fn allocs(&self, job: &JobKey) -> Vec<&'a Arc<Allocation>> {
        let mut allocs: Vec<_> = self.state.allocs_of_job(job).collect();
        for child in self.state.children_of(job) {
            allocs.extend(self.state.allocs_of_job(&child.job.key()));
        }
        allocs
    }
}

/// What the groups of a job write to that have instances.
fn active_uses(job: &Job) -> BTreeSet<GroupUse> {
    if job.stop {
        return BTreeSet::new();
    }
    let groups = job.task_groups.iter().filter(|group| group.count > 0 || group.is_autoscaled());
    groups.flat_map(|group| job.data_uses_of(group)).map(|used| (used.writer.group, used.store)).collect()
}

fn uses_of_alloc(alloc: &Allocation) -> Vec<GroupUse> {
    alloc.data_uses().map(|used| (used.writer.group, used.store)).collect()
}
