//! Data that only one node has, although other nodes would accept its mount: a path, or a volume with a namesake.
//!
//! The scheduler knows a group's data only by the name of its job. So a group that takes such data over is bound to the
//! node that has it. So is a service of a Compose project in git once it has run, as `compose up` binds it at once.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::Job;
use orch_model::apps::{DataStore, HOME_ATTRIBUTE, ManagedJob, marks};
use orch_model::job::{Constraint, TaskGroup};

use super::{DataSurvey, uses_of_alloc};

/// A node on which a group has written to a store.
pub(super) struct Site {
    store: DataStore,
    node: String,
    /// Whether that group is to write there no longer.
    is_released: bool,
}

pub(super) fn bind(job: &mut Job, group: &str, node: &str) {
    let rule = Constraint { l_target: HOME_ATTRIBUTE.to_owned(), operand: "=".to_owned(), r_target: node.to_owned() };
    if let Some(group) = job.task_groups.iter_mut().find(|own| own.name == group) {
        group.constraints.push(rule);
    }
}

impl DataSurvey<'_> {
    /// The groups of `job` that have to be bound, each with its node.
    pub(super) fn homes(&self, managed: &ManagedJob, job: &Job) -> BTreeMap<String, String> {
        let mut homes = BTreeMap::new();
        if !self.is_judged() || job.runs_on_every_node() || job.multiregion.is_some() {
            return homes;
        }
        for group in job.task_groups.iter().filter(|group| !names_node(job, group)) {
            if let Some(node) = self.home(managed, job, group) {
                homes.insert(group.name.clone(), node);
            }
        }
        homes
    }

    /// Whether a written job has a group that was placed freely, and has data on its node by now.
    pub(crate) fn has_found_home(&self, managed: &ManagedJob) -> bool {
        let Some(applied) = managed.current().filter(|_| self.is_project_in_git(&managed.rendering.job)) else {
            return false;
        };
        self.homes(managed, &applied.job).keys().any(|group| !applied.homes.contains_key(group))
    }

    fn is_project_in_git(&self, job: &Job) -> bool {
        !self.app.is_submitted() && job.meta.contains_key(marks::PROJECT)
    }

    fn home(&self, managed: &ManagedJob, job: &Job, group: &TaskGroup) -> Option<String> {
        let uses = job.data_uses_of(group).into_iter().map(|used| used.store);
        let stores: BTreeSet<DataStore> = uses.filter(|store| self.is_ambiguous(store)).collect();
        if stores.is_empty() {
            return None;
        }
        if let Some(node) = managed.applied.as_ref().and_then(|applied| applied.homes.get(&group.name)) {
            return Some(node.clone());
        }
        let is_project = self.is_project_in_git(job);
        // As when a source takes a project over from `compose up`.
        let stored = self.state.job(&job.key()).and_then(|stored| stored.group(&group.name));
        let pin = stored.and_then(|stored| stored.constraints.iter().find(|rule| is_pin(rule)));
        if is_project && let Some(pin) = pin {
            return Some(pin.r_target.clone());
        }
        // Several instances may be meant to spread, each with the files of its node.
        if group.count > 1 {
            return None;
        }
        let mut nodes = BTreeSet::new();
        for site in self.sites.get_or_init(|| self.all_sites()).iter().filter(|site| stores.contains(&site.store)) {
            if site.is_released || (is_project && !matches!(site.store, DataStore::HostVolume(..))) {
                nodes.insert(&site.node);
            }
        }
        for left in self.state.data_left_for(self.app, job) {
            if stores.contains(&left.used.store) && !left.node.is_empty() {
                nodes.insert(&left.node);
            }
        }
        if nodes.len() == 1 { nodes.pop_first().cloned() } else { None }
    }

    /// Whether several nodes may have a store of this name, each with other data.
    fn is_ambiguous(&self, store: &DataStore) -> bool {
        match store {
            DataStore::Path(_) | DataStore::EngineVolume(_) => true,
            DataStore::CsiVolume(..) => false,
            DataStore::HostVolume(namespace, name) => {
                let usage = self.state.usage();
                let rows = usage.rows_with_volume(name).iter().filter_map(|row| usage.at(*row));
                let usable = rows.filter(|row| row.dynamic_volume(name).is_none_or(|it| it.namespace == *namespace));
                usable.count() > 1
            }
        }
    }

    /// By the newest allocation of each instance.
    fn all_sites(&self) -> Vec<Site> {
        let mut sites = Vec::new();
        for managed in self.records() {
            let mut allocs = self.allocs(&managed.key());
            allocs.sort_by_key(|alloc| alloc.create_index);
            let newest: BTreeMap<_, _> =
                allocs.into_iter().map(|alloc| ((alloc.group_name(), alloc.index), alloc)).collect();
            let wanted = self.wanted_uses(managed);
            for alloc in newest.into_values() {
                let Some(node) = self.state.node(&alloc.node_id) else { continue };
                for used in uses_of_alloc(alloc) {
                    let is_released = !wanted.contains(&used) && !self.is_paused_use(managed, &used.0);
                    sites.push(Site { store: used.1, node: node.described.name.clone(), is_released });
                }
            }
        }
        sites
    }

    /// Whether the revision has the group without instances. It keeps its data for later.
    fn is_paused_use(&self, managed: &ManagedJob, group: &str) -> bool {
        let job = &managed.rendering.job;
        managed.is_wanted() && job.group(group).is_some_and(|group| job.stop || group.count == 0)
    }
}

fn is_pin(rule: &Constraint) -> bool {
    rule.l_target == HOME_ATTRIBUTE && rule.operand == "="
}

/// Whether the files say something about single nodes. Then they decide.
fn names_node(job: &Job, group: &TaskGroup) -> bool {
    job.constraints.iter().chain(&group.constraints).any(|rule| rule.l_target.contains("unique."))
}
