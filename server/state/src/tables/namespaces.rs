//! The table of namespaces. It is empty under rules before 6, when any name was valid.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::Namespace;
use orch_model::job::JobStatus;
use orch_model::namespace::NamespaceSpec;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn namespace(&self, name: &Namespace) -> Option<&Arc<NamespaceSpec>> {
        self.namespaces.get(name)
    }

    /// All namespaces by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<NamespaceSpec>> {
        self.namespaces.values()
    }
}

impl Tx<'_> {
    pub(crate) fn put_namespace(&mut self, mut namespace: NamespaceSpec) {
        let old = self.state.namespaces.get(&namespace.name);
        namespace.create_index = old.map_or(self.index, |old| old.create_index);
        namespace.modify_index = self.index;
        let name = namespace.name.clone();
        let former = old.map(|old| old.quota.clone()).unwrap_or_default();
        let quota = namespace.quota.clone();
        self.digest.name(DigestTag::Namespace, namespace.name.as_str(), &[namespace.create_index.0]);
        self.state.namespaces.insert(namespace.name.clone(), Arc::new(namespace));
        self.touch(Table::Namespaces, None);
        self.move_to_quota(&name, &former, &quota);
    }

    pub(crate) fn remove_namespace(&mut self, name: &Namespace) {
        if self.state.namespaces.remove(name).is_some() {
            self.digest.name(DigestTag::Gone, name.as_str(), &[]);
            self.remove_intentions_of(name);
            self.remove_standalone_services_of(name);
            self.remove_submitted_apps_of(name);
            self.touch(Table::Namespaces, None);
        }
    }

    /// Creates the default namespace and those of existing jobs and volumes, unless they exist.
    pub(super) fn create_named_namespaces(&mut self) {
        let of_jobs = self.state.jobs().map(|row| row.job.namespace.clone());
        let of_volumes = self.state.host_volumes().map(|volume| volume.namespace.clone());
        let named: BTreeSet<_> = of_jobs.chain(of_volumes).chain([Namespace::DEFAULT.into()]).collect();
        for name in named {
            if !self.state.namespaces.contains_key(&name) {
                self.put_namespace(NamespaceSpec::named(&name));
            }
        }
    }
}

/// Checks that the namespace of each live job exists.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let live = state.jobs().filter(|row| row.status != JobStatus::Dead && state.has_partitions());
    for job in live.map(|row| &row.job).filter(|job| !state.namespaces.contains_key(&job.namespace)) {
        breaches.push(format!("job {} is in a namespace that does not exist", job.key()));
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.namespaces().try_for_each(|namespace| writer.put(RecordTag::Namespace, &**namespace))
}

pub(crate) fn load(loader: &mut SnapshotLoader, namespace: NamespaceSpec) {
    loader.state.namespaces.insert(namespace.name.clone(), Arc::new(namespace));
}
