//! The table of data whose tasks have left their applications.
//!
//! It outlasts the applications, so that a project which returns under another name does not start empty unasked.

use std::sync::Arc;

use orch_model::apps::{App, DataUse, LeftData};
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

    /// The data that `app` may have had under any name: its own, that of its folder, and that of the job `heir`.
    pub fn data_left_for<'a>(&'a self, app: &'a App, heir: &'a Job) -> impl Iterator<Item = &'a LeftData> {
        self.left_data(&heir.namespace).iter().filter(move |left| is_for(left, app, heir))
    }

    /// The name of the node on which a group has last run.
    fn last_node(&self, used: &DataUse) -> String {
        let allocs = self.allocs_of_job(&used.writer.job).filter(|alloc| alloc.group_name() == used.writer.group);
        let node = allocs.max_by_key(|alloc| alloc.create_index).and_then(|alloc| self.node(&alloc.node_id));
        node.map(|node| node.described.name.clone()).unwrap_or_default()
    }
}

fn is_for(left: &LeftData, app: &App, heir: &Job) -> bool {
    let is_of_folder = left.origin.as_ref().zip(app.origin()).is_some_and(|(theirs, own)| theirs.id == own.id);
    left.app == app.key || left.used.writer.job == heir.key() || is_of_folder
}

impl Tx<'_> {
    /// Records the data of the tasks that `former` has and `next` lacks, and forgets the data that `next` takes or replaces.
    pub(crate) fn note_left_data(&mut self, app: &App, former: Option<&Job>, next: Option<&Job>) {
        let Some(job) = next.or(former) else { return };
        // Each `compose run` would add its mounts, which belong to its service.
        if self.rules < RULES_WITH_APPS || job.is_batch() {
            return;
        }
        let before: Vec<_> = former.into_iter().flat_map(Job::data_writers).collect();
        let after: Vec<_> = next.into_iter().flat_map(Job::data_writers).collect();
        let uses = next.map(Job::data_uses).unwrap_or_default();
        let arriving: Vec<_> =
            uses.iter().filter(|used| !before.iter().any(|task| task.is_same_task(&used.writer))).collect();

        let mut entries = self.state.left_data(&job.namespace).to_vec();
        for used in former.map(Job::data_uses).unwrap_or_default() {
            if after.iter().any(|task| task.is_same_task(&used.writer)) {
                continue;
            }
            entries.retain(|left| left.used != used);
            let node = self.state.last_node(&used);
            entries.push(LeftData { app: app.key.clone(), origin: app.origin(), used, node });
        }
        entries.retain(|left| {
            if uses.iter().any(|used| used.store == left.used.store) {
                return false;
            }
            // A second copy of a project, from the same folder, does not replace the first.
            let is_own = left.app == app.key || left.used.writer.job == job.key();
            !(is_own && arriving.iter().any(|used| used.writer.resembles(&left.used.writer)))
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
