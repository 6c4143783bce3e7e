//! The table of quotas, and what their namespaces use.

use std::sync::Arc;

use imbl::OrdMap;
use orch_model::job::TaskGroup;
use orch_model::quota::{Quota, QuotaUsage};
use orch_model::variable::Variable;
use orch_model::{Allocation, HostVolume, JobKey, Namespace};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn quota(&self, name: &str) -> Option<&Arc<Quota>> {
        self.quotas.get(name)
    }

    /// All quotas by name.
    pub fn quotas(&self) -> impl Iterator<Item = &Arc<Quota>> {
        self.quotas.values()
    }

    /// The quota of a namespace, if it has one.
    pub fn quota_of(&self, namespace: &Namespace) -> Option<&Arc<Quota>> {
        if self.quotas.is_empty() {
            return None;
        }
        self.namespace(namespace).and_then(|namespace| self.quotas.get(&namespace.quota))
    }

    /// The total usage of a quota's namespaces.
    pub fn quota_usage(&self, name: &str) -> QuotaUsage {
        self.quota_usage.get(name).map(|usage| QuotaUsage::clone(usage)).unwrap_or_default()
    }

    /// The limits of a namespace's quota that `asked` would exceed, one message each.
    pub(crate) fn quota_excess(&self, namespace: &Namespace, asked: impl FnOnce() -> QuotaUsage) -> Vec<String> {
        match self.quota_of(namespace) {
            Some(quota) => quota.exceeded_by(&self.quota_usage(&quota.name), &asked()),
            None => Vec::new(),
        }
    }

    /// Whether the quota of a namespace allows an allocation of `group`, once `leaving` is stopped.
    pub(crate) fn quota_allows(&self, namespace: &Namespace, group: &TaskGroup, leaving: Option<&Allocation>) -> bool {
        let Some(quota) = self.quota_of(namespace) else { return true };
        let mut used = QuotaUsage::clone(&self.quota_usage(&quota.name));
        if let Some(freed) = leaving.and_then(usage_of_alloc) {
            used.subtract(&freed);
        }
        quota.exceeded_by(&used, &QuotaUsage::of(group)).is_empty()
    }

    /// The usage of a namespace, computed from its records.
    fn usage_of_namespace(&self, name: &Namespace) -> QuotaUsage {
        let mut sum = QuotaUsage::default();
        let jobs =
            self.allocs_by_job.range(JobKey::new(name, &"".into())..).take_while(|(key, _)| key.namespace == *name);
        let allocs = jobs.flat_map(|(_, allocs)| allocs.values());
        allocs.filter_map(|alloc| usage_of_alloc(alloc)).for_each(|usage| sum.add(&usage));
        self.variables_below(name, "").for_each(|variable| sum.add(&usage_of_variable(variable)));
        let volumes = self.host_volumes().filter(|volume| volume.namespace == *name);
        volumes.for_each(|volume| sum.add(&usage_of_volume(volume)));
        sum
    }
}

/// Usage of an allocation; none once it is told to stop, so that its successor fits.
fn usage_of_alloc(alloc: &Allocation) -> Option<QuotaUsage> {
    let group = alloc.job.task_groups.get(usize::from(alloc.group)).filter(|_| !alloc.is_terminal())?;
    Some(QuotaUsage::of(group))
}

pub(crate) fn usage_of_variable(variable: &Variable) -> QuotaUsage {
    QuotaUsage { variable_bytes: variable.items.bytes.len() as u64, ..QuotaUsage::default() }
}

pub(crate) fn usage_of_volume(volume: &HostVolume) -> QuotaUsage {
    let bytes = volume.capacity.max(volume.capacity_min);
    QuotaUsage { host_volume_bytes: bytes, ..QuotaUsage::default() }
}

impl Tx<'_> {
    pub(crate) fn put_quota(&mut self, mut quota: Quota) {
        let old = self.state.quotas.get(&quota.name);
        quota.create_index = old.map_or(self.index, |old| old.create_index);
        quota.modify_index = self.index;
        self.digest.name(DigestTag::Quota, &quota.name, &[quota.create_index.0]);
        self.changes.freed_quotas.insert(quota.name.clone());
        self.state.quotas.insert(quota.name.clone(), Arc::new(quota));
        self.touch(Table::Quotas, None);
    }

    pub(crate) fn remove_quota(&mut self, name: &str) {
        if self.state.quotas.remove(name).is_some() {
            self.digest.name(DigestTag::Gone, name, &[]);
            self.touch(Table::Quotas, None);
        }
    }

    /// Counts what a namespace uses against another quota. Either name may be empty.
    pub(super) fn move_to_quota(&mut self, namespace: &Namespace, from: &str, to: &str) {
        if from == to {
            return;
        }
        let usage = self.state.usage_of_namespace(namespace);
        self.change_usage(from, |sum| sum.subtract(&usage));
        self.change_usage(to, |sum| sum.add(&usage));
        // Jobs that wait for the former quota depend on it no more.
        if !from.is_empty() {
            self.changes.freed_quotas.insert(from.to_owned());
        }
    }

    fn change_usage(&mut self, quota: &str, change: impl FnOnce(&mut QuotaUsage)) {
        if !quota.is_empty() {
            change(Arc::make_mut(self.state.quota_usage.entry(quota.to_owned()).or_default()));
            self.touch(Table::Quotas, None);
        }
    }

    /// Counts a record of `namespace` that used `old` and now uses `new`.
    fn count_in_quota<T>(
        &mut self,
        namespace: &Namespace,
        (old, new): (Option<&T>, Option<&T>),
        usage: impl Fn(&T) -> Option<QuotaUsage>,
    ) {
        let Some(quota) = self.state.quota_of(namespace).map(|quota| quota.name.clone()) else { return };
        let old = old.and_then(&usage);
        let new = new.and_then(&usage);
        if old == new {
            return;
        }
        self.change_usage(&quota, |sum| {
            old.iter().for_each(|usage| sum.subtract(usage));
            new.iter().for_each(|usage| sum.add(usage));
        });
        if old.is_some() {
            self.changes.freed_quotas.insert(quota);
        }
    }

    pub(super) fn count_alloc_in_quota(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        if let Some(alloc) = new.or(old) {
            self.count_in_quota(&alloc.job.namespace, (old, new), usage_of_alloc);
        }
    }

    pub(super) fn count_variable_in_quota(&mut self, old: Option<&Variable>, new: Option<&Variable>) {
        if let Some(variable) = new.or(old) {
            self.count_in_quota(&variable.namespace, (old, new), |variable| Some(usage_of_variable(variable)));
        }
    }

    pub(super) fn count_volume_in_quota(&mut self, old: Option<&HostVolume>, new: Option<&HostVolume>) {
        if let Some(volume) = new.or(old) {
            self.count_in_quota(&volume.namespace, (old, new), |volume| Some(usage_of_volume(volume)));
        }
    }
}

/// Computes the usage of all quotas, which is not part of snapshots.
pub(super) fn total_usage(state: &State) -> OrdMap<String, Arc<QuotaUsage>> {
    let mut usage: OrdMap<String, Arc<QuotaUsage>> = OrdMap::new();
    for namespace in state.namespaces().filter(|namespace| !namespace.quota.is_empty()) {
        let sum = usage.entry(namespace.quota.clone()).or_default();
        Arc::make_mut(sum).add(&state.usage_of_namespace(&namespace.name));
    }
    usage
}

/// Checks that the quotas of all namespaces exist, and that their usage was counted correctly.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for namespace in state.namespaces().filter(|namespace| !namespace.quota.is_empty()) {
        if state.quota(&namespace.quota).is_none() {
            breaches.push(format!("quota {:?} of namespace {:?} does not exist", namespace.quota, namespace.name));
        }
    }
    let expected = total_usage(state);
    for quota in state.quotas() {
        let counted = state.quota_usage(&quota.name);
        let expected = expected.get(&quota.name);
        if counted != expected.map(|usage| QuotaUsage::clone(usage)).unwrap_or_default() {
            breaches.push(format!("quota {:?} counts {counted:?}, but {expected:?} is in use", quota.name));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.quotas().try_for_each(|quota| writer.put(RecordTag::Quota, &**quota))
}

pub(crate) fn load(loader: &mut SnapshotLoader, quota: Quota) {
    loader.state.quotas.insert(quota.name.clone(), Arc::new(quota));
}
