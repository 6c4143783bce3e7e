//! Data that only one node has, although other nodes would accept its mount: a path, or a volume with a namesake.
//!
//! The scheduler knows a group's data only by the name of its job. So a group that takes such data over is bound to the
//! node that has it. So is a service of a Compose project in git once it has run, as `compose up` binds it at once.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::apps::{AppKey, DataStore, DataUse, HOME_ATTRIBUTE, ManagedJob};
use orch_model::job::{Constraint, TaskGroup};
use orch_model::marks;
use orch_model::{Job, JobKey};

use super::DataSurvey;

/// A node on which a group has written to a store.
pub(super) struct Site {
    app: AppKey,
    job: JobKey,
    group: String,
    node: String,
    /// Whether that group is to write there no longer.
    is_released: bool,
}

pub(super) type Sites = BTreeMap<DataStore, Vec<Site>>;

/// The node that has the data of a mount.
pub(super) struct Location {
    pub(super) used: DataUse,
    pub(super) node: String,
    /// The application that has written it.
    pub(super) app: AppKey,
    claim: Claim,
}

/// How a group comes by data. If its data is on several nodes, the first decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Own,
    Inherited,
    /// Another group has written it, and has not passed it on.
    Shared,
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

    /// The data that the groups of a [localized](Self::localized) job would lack, because they are bound to other nodes.
    pub(super) fn out_of_reach(&self, job: &Job) -> Vec<Location> {
        let mut found = Vec::new();
        for group in &job.task_groups {
            if let Some(home) = job.home_of(group) {
                let locations = self.locations(job, group).into_iter();
                found.extend(locations.filter(|location| location.claim != Claim::Shared && location.node != home));
            }
        }
        found
    }

    fn is_project_in_git(&self, job: &Job) -> bool {
        !self.app.is_submitted() && job.meta.contains_key(marks::PROJECT)
    }

    fn home(&self, managed: &ManagedJob, job: &Job, group: &TaskGroup) -> Option<String> {
        if !job.data_uses_of(group).any(|used| self.is_ambiguous(&used.store)) {
            return None;
        }
        let is_project = self.is_project_in_git(job);
        let mut former = managed.applied.as_ref().and_then(|applied| applied.homes.get(&group.name)).cloned();
        // As when a source takes a project over from `compose up`.
        if is_project && let Some(stored) = self.state.job(&job.key()) {
            former = former.or_else(|| Some(stored.home_of(stored.group(&group.name)?)?.to_owned()));
        }
        // Several instances may be meant to spread, each with the files of its node.
        if group.count > 1 {
            return former;
        }
        let locations = self.locations(job, group);
        if !is_project && former.is_none() && locations.iter().all(|location| location.claim == Claim::Own) {
            return None;
        }
        match locations.into_iter().min_by_key(|location| location.claim) {
            Some(location) if location.claim == Claim::Shared => former.or(Some(location.node)),
            Some(location) => Some(location.node),
            None => former,
        }
    }

    fn locations(&self, job: &Job, group: &TaskGroup) -> Vec<Location> {
        let uses = job.data_uses_of(group).filter(|used| self.is_ambiguous(&used.store));
        uses.filter_map(|used| self.locate(job, used)).collect()
    }

    /// `None` if no node is known to have that data, or several have.
    fn locate(&self, job: &Job, used: DataUse) -> Option<Location> {
        let is_shared_by_services = self.is_project_in_git(job) && !matches!(used.store, DataStore::HostVolume(..));
        let mut found: Vec<(Claim, &str, &AppKey)> = Vec::new();
        for site in self.sites.get_or_init(|| self.all_sites()).get(&used.store).into_iter().flatten() {
            if site.job == used.writer.job && site.group == used.writer.group {
                found.push((Claim::Own, &site.node, &site.app));
            } else if site.is_released {
                found.push((Claim::Inherited, &site.node, &site.app));
            } else if is_shared_by_services {
                found.push((Claim::Shared, &site.node, &site.app));
            }
        }
        for left in self.state.left_data(&job.namespace) {
            if left.used.store != used.store || left.node.is_empty() {
                continue;
            }
            if left.is_for(self.app, job) {
                found.push((Claim::Inherited, &left.node, &left.app));
            } else if left.used.is_twin_of(&used) {
                found.push((Claim::Shared, &left.node, &left.app));
            }
        }
        if found.is_empty() {
            for twin in self.twins_of(job, &used).into_iter().filter(|twin| !twin.node.is_empty()) {
                found.push((Claim::Shared, &twin.node, &self.app.key));
            }
        }
        let (claim, node, app) = *found.iter().min()?;
        let is_spread = found.iter().any(|other| other.0 == claim && other.1 != node);
        (!is_spread).then(|| Location { used, node: node.to_owned(), app: app.clone(), claim })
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

    fn all_sites(&self) -> Sites {
        let mut sites = Sites::new();
        for managed in self.records() {
            let wanted = self.wanted_uses(managed);
            for (job, group, node) in self.last_runs(&managed.key()) {
                for store in job.data_uses_of(group).map(|used| used.store).collect::<BTreeSet<_>>() {
                    let is_wanted = wanted.contains(&(group.name.clone(), store.clone()));
                    sites.entry(store).or_default().push(Site {
                        app: managed.app.clone(),
                        job: managed.key(),
                        group: group.name.clone(),
                        node: node.to_owned(),
                        is_released: !is_wanted && !is_paused(managed, &group.name),
                    });
                }
            }
        }
        sites
    }

    /// The groups of a job as they have last run, each with its node. By the newest allocation of each instance, or else,
    /// as after garbage collection, by what binds the group.
    fn last_runs(&self, key: &JobKey) -> Vec<(&Job, &TaskGroup, &str)> {
        let mut allocs = self.allocs(key);
        allocs.retain(|alloc| alloc.has_begun() || !alloc.is_client_terminal());
        allocs.sort_by_key(|alloc| alloc.create_index);
        let newest: BTreeMap<_, _> =
            allocs.into_iter().map(|alloc| ((alloc.group_name(), alloc.index), alloc)).collect();
        let mut runs = Vec::new();
        for alloc in newest.into_values() {
            if let Some((group, node)) = alloc.task_group().zip(self.state.node(&alloc.node_id)) {
                runs.push((&*alloc.job, group, node.described.name.as_str()));
            }
        }
        let placed: BTreeSet<&String> = runs.iter().map(|(_, group, _)| &group.name).collect();
        let Some(stored) = self.state.job(key) else { return runs };
        for group in stored.task_groups.iter().filter(|group| !placed.contains(&group.name)) {
            // One that wants instances and has none was never placed.
            let is_stopped = stored.stop || group.count == 0;
            if is_stopped && let Some(node) = stored.home_of(group) {
                runs.push((stored, group, node));
            }
        }
        runs
    }
}

/// Whether the revision has the group without instances. It keeps its data for later.
fn is_paused(managed: &ManagedJob, group: &str) -> bool {
    let job = &managed.rendering.job;
    managed.is_wanted() && job.group(group).is_some_and(|group| job.stop || group.count == 0)
}

/// Whether the files say something about single nodes. Then they decide.
fn names_node(job: &Job, group: &TaskGroup) -> bool {
    job.constraints.iter().chain(&group.constraints).any(|rule| rule.l_target.contains("unique."))
}
