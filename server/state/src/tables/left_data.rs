//! The table of data whose tasks have left their applications.
//!
//! It outlasts the applications, so that a project which returns under another name does not start empty unasked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::apps::{App, DataStore, DataUse, DataWriter, LeftData, MAX_DATA_USES};
use orch_model::job::TaskGroup;
use orch_model::{Job, Namespace};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::RULES_WITH_APPS;
use crate::state::State;
use crate::tx::Tx;

/// Of a namespace. The oldest go first.
const MAX_ENTRIES: usize = 500;

impl State {
    /// Oldest first.
    pub fn left_data(&self, namespace: &Namespace) -> &[LeftData] {
        self.left_data.get(namespace).map_or(&[], |entries| entries)
    }

    /// The name of the node on which a group has last run, or else to which it is bound; empty if there is none.
    pub fn last_node(&self, job: &Job, group: &TaskGroup) -> String {
        let key = job.key();
        let allocs = self.allocs_of_job(&key).filter(|alloc| alloc.group_name() == group.name);
        let node = allocs.max_by_key(|alloc| alloc.create_index).and_then(|alloc| self.node(&alloc.node_id));
        node.map(|node| node.described.name.as_str()).or(job.home_of(group)).unwrap_or_default().to_owned()
    }
}

impl Tx<'_> {
    /// Records the data of the tasks that `former` has and `next` lacks, and forgets the data that `next` takes or replaces.
    pub(crate) fn note_left_data(&mut self, app: &App, former: Option<&Job>, next: Option<&Job>) {
        let Some(job) = next.or(former) else { return };
        // Each `compose run` would add its mounts, which belong to its service.
        if self.rules < RULES_WITH_APPS || job.is_batch() {
            return;
        }
        let has_task = |job: Option<&Job>, writer: &DataWriter| {
            job.and_then(|job| job.group(&writer.group)?.task(&writer.task)).is_some()
        };
        let mut entries = self.state.left_data(&job.namespace).to_vec();
        if let Some(former) = former {
            // An adopted job may have any number.
            let uses = former.data_uses().take(MAX_DATA_USES);
            let leaving: BTreeSet<DataUse> = uses.filter(|used| !has_task(next, &used.writer)).collect();
            entries.retain(|left| !leaving.contains(&left.used));
            for used in leaving.into_iter().take(MAX_ENTRIES) {
                let node = former.group(&used.writer.group).map(|group| self.state.last_node(former, group));
                let node = node.unwrap_or_default();
                entries.push(LeftData { app: app.key.clone(), origin: app.origin(), used, node });
            }
        }

        let mut writers: BTreeMap<DataStore, Vec<DataWriter>> = BTreeMap::new();
        let mut arriving = BTreeSet::new();
        for DataUse { writer, store, .. } in next.into_iter().flat_map(Job::data_uses).take(MAX_DATA_USES) {
            writers.entry(store).or_default().push(writer.clone());
            if !has_task(former, &writer) {
                arriving.insert(writer);
            }
        }
        entries.retain(|left| {
            // A second copy of a project, from the same folder, does not replace the first.
            let is_own = left.app == app.key || left.used.writer.job == job.key();
            let is_replaced = is_own && arriving.iter().any(|writer| writer.resembles(&left.used.writer));
            // If another program has its data, the task may still arrive elsewhere, such as in a sibling source.
            let is_taken =
                writers.get(&left.used.store).into_iter().flatten().any(|it| it.resembles(&left.used.writer));
            !is_taken && !is_replaced
        });
        entries.drain(..entries.len().saturating_sub(MAX_ENTRIES));
        self.put_left_data(&job.namespace, entries);
    }

    pub(crate) fn put_left_data(&mut self, namespace: &Namespace, entries: Vec<LeftData>) {
        if self.state.left_data(namespace) == entries {
            return;
        }
        self.digest.name(DigestTag::LeftData, namespace.as_str(), &[entries.len() as u64]);
        if entries.is_empty() {
            self.state.left_data.remove(namespace);
        } else {
            self.state.left_data.insert(namespace.clone(), entries.into());
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state
        .left_data
        .iter()
        .try_for_each(|(namespace, entries)| writer.put(RecordTag::LeftData, &(namespace, &**entries)))
}

pub(crate) fn load(loader: &mut SnapshotLoader, (namespace, entries): (Namespace, Vec<LeftData>)) {
    loader.state.left_data.insert(namespace, Arc::from(entries));
}
