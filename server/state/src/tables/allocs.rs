//! The table of allocations.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::ops::RangeBounds;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::allocation::ClientStatus;
use orch_model::node::DeviceModel;
use orch_model::units::Usage;
use orch_model::{AllocId, Allocation, JobKey, JobVersionKey, NodeId, StateIndex};

use super::{SnapshotLoader, csi_volumes, mesh, services};
use crate::digest::{Digest, DigestTag};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::RULES_WITH_FLEETS;
use crate::rules::RULES_WITH_RESTARTS;
use crate::scope::{Scope, Table};
use crate::state::{ByCreation, State};
use crate::tx::{Tx, adjust};

impl State {
    /// The older allocation that its node runs in place of `ended`. The next successor takes over its resources, or else
    /// each would wait for the other.
    pub fn stand_in_for(&self, ended: &Allocation) -> Option<&Arc<Allocation>> {
        if self.rules() < RULES_WITH_FLEETS || !ended.is_client_terminal() || ended.previous.is_none() {
            return None;
        }
        self.allocs_of_node(&ended.node_id).find(|other| {
            other.may_stand_in()
                && (other.index, other.group_name()) == (ended.index, ended.group_name())
                && other.job_key() == ended.job_key()
                && other.create_index < ended.create_index
        })
    }

    /// Whether another allocation holds the resources of the same instance on the node of `ended`.
    pub(crate) fn has_holding_successor(&self, ended: &Allocation) -> bool {
        self.allocs_of_node(&ended.node_id).any(|other| {
            other.holds_resources()
                && (other.index, other.group_name()) == (ended.index, ended.group_name())
                && other.job_key() == ended.job_key()
        })
    }

    pub fn alloc(&self, id: &AllocId) -> Option<&Arc<Allocation>> {
        self.allocs.get(id)
    }

    /// All allocations by ID.
    pub fn allocs(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs.values()
    }

    /// Allocations with IDs from `first` to `last`, both included.
    pub fn allocs_between(&self, first: AllocId, last: AllocId) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.allocs.range(first..=last).map(|(_, alloc)| alloc)
    }

    /// Allocations ordered by creation index and ID; `range` limits both together.
    pub fn allocs_by_creation(
        &self,
        range: impl RangeBounds<(StateIndex, AllocId)>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Allocation>> {
        self.allocs_by_creation.range(range).filter_map(|(_, id)| self.allocs.get(id))
    }

    pub fn alloc_count(&self) -> usize {
        self.allocs.len()
    }

    /// Number of jobs, evaluations and allocations.
    pub fn record_count(&self) -> usize {
        self.jobs.len() + self.evals.len() + self.allocs.len()
    }

    /// Allocations of a job by ID, including those of purged jobs with the same key.
    pub fn allocs_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs_by_job.get(key).into_iter().flat_map(OrdMap::values)
    }

    /// Allocations of a node by ID.
    pub fn allocs_of_node(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs_by_node.get(node).into_iter().flat_map(|allocs| &allocs.ids).filter_map(|id| self.allocs.get(id))
    }

    /// Index of the last change to an allocation of a node. For a missing node without allocations it is the higher
    /// index of both tables, so that it never goes back.
    pub(crate) fn node_allocs_index(&self, node: &NodeId) -> StateIndex {
        match self.allocs_by_node.get(node) {
            Some(allocs) => allocs.index,
            None if self.nodes.contains_key(node) => StateIndex::default(),
            None => self.table_index(Table::Allocs).max(self.table_index(Table::Nodes)),
        }
    }
}

impl Tx<'_> {
    /// Writes an allocation whose desired state has changed, and marks it to be sent to its node.
    pub(crate) fn put_alloc_and_notify(&mut self, mut alloc: Allocation) {
        alloc.alloc_modify_index = self.index;
        self.changes.allocs_to_send.push((alloc.node_id, alloc.id));
        self.put_alloc(alloc);
    }

    /// Writes an allocation without sending it to its node.
    pub(crate) fn put_alloc(&mut self, mut alloc: Allocation) {
        let old = self.state.allocs.get(&alloc.id).cloned();
        alloc.modify_index = self.index;
        alloc.modify_time = self.now;
        match &old {
            Some(old) => {
                alloc.create_index = old.create_index;
                alloc.create_time = old.create_time;
            }
            None => {
                alloc.create_index = self.index;
                alloc.create_time = self.now;
            }
        }
        self.state.usage.replace_alloc(old.as_deref(), Some(&alloc));
        self.state.queue.replace_alloc(old.as_deref(), Some(&alloc));
        self.note_freed(old.as_deref(), Some(&alloc));
        self.count_alloc(old.as_deref(), Some(&alloc));
        self.count_in_deployments(old.as_deref(), Some(&alloc));
        self.count_alloc_in_quota(old.as_deref(), Some(&alloc));
        self.index_mesh_alloc(old.as_deref(), Some(&alloc));
        self.index_services(old.as_deref(), Some(&mut alloc));
        self.index_volume_user(old.as_deref(), Some(&alloc));
        fold_alloc(&mut self.digest, &alloc);
        let alloc = Arc::new(alloc);
        let key = alloc.job_key();
        self.note_mounted_data(&key, &alloc);
        self.state.allocs.insert(alloc.id, Arc::clone(&alloc));
        self.state.allocs_by_job.entry(key.clone()).or_default().insert(alloc.id, Arc::clone(&alloc));
        let of_node = self.state.allocs_by_node.entry(alloc.node_id).or_default();
        if old.is_none() {
            of_node.ids.insert(alloc.id);
            self.state.allocs_by_creation.insert((alloc.create_index, alloc.id));
        }
        of_node.index = self.index;
        self.touch_alloc(&key, alloc.node_id, alloc.id);
        self.follow_in_instance(&key, old.as_deref(), &alloc);
        if self.knows_deployments() && alloc.is_client_terminal() && !old.is_some_and(|old| old.is_client_terminal()) {
            self.return_resources(&alloc);
        }
    }

    /// Returns resources to the predecessors of `ended` that handed them over but are still stopping.
    fn return_resources(&mut self, ended: &Allocation) {
        let handed_over_to = |old: &Allocation| {
            let preemptor = old.preempted_by().and_then(|id| self.state.alloc(&id));
            let is_with_preemptor = self.rules >= crate::RULES_WITH_SUCCESSION
                && preemptor.is_some_and(|preemptor| !preemptor.is_client_terminal());
            let is_successor = old.next == Some(ended.id) && !is_with_preemptor || old.preempted_by() == Some(ended.id);
            old.handed_over && is_successor && !old.is_client_terminal()
        };
        let predecessors = ended.predecessors().filter_map(|id| self.state.allocs.get(&id));
        for predecessor in predecessors.filter(|old| handed_over_to(old)).cloned().collect::<Vec<_>>() {
            self.put_alloc(Allocation { handed_over: false, ..(*predecessor).clone() });
        }
        let stand_in = self.state.stand_in_for(ended).filter(|old| old.handed_over && ended.next.is_none()).cloned();
        if let Some(stand_in) = stand_in {
            self.put_alloc(Allocation { handed_over: false, ..(*stand_in).clone() });
        }
    }

    /// Removes an allocation, and notifies its node, which may then delete its data.
    pub(crate) fn remove_alloc(&mut self, id: &AllocId) {
        let Some(alloc) = self.state.allocs.remove(id) else { return };
        self.state.usage.replace_alloc(Some(&alloc), None);
        self.state.queue.replace_alloc(Some(&alloc), None);
        self.note_freed(Some(&alloc), None);
        self.count_alloc(Some(&alloc), None);
        self.count_in_deployments(Some(&alloc), None);
        self.count_alloc_in_quota(Some(&alloc), None);
        self.index_mesh_alloc(Some(&alloc), None);
        self.index_services(Some(&alloc), None);
        self.index_volume_user(Some(&alloc), None);
        self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
        self.state.allocs_by_creation.remove(&(alloc.create_index, *id));
        let key = alloc.job_key();
        if let Some(of_job) = self.state.allocs_by_job.get_mut(&key) {
            of_job.remove(id);
            if of_job.is_empty() {
                self.state.allocs_by_job.remove(&key);
            }
        }
        if let Some(of_node) = self.state.allocs_by_node.get_mut(&alloc.node_id) {
            of_node.ids.remove(id);
            of_node.index = self.index;
        }
        self.forget_in_instance(&key, &alloc);
        self.remove_empty_node_allocs(&alloc.node_id);
        self.changes.allocs_to_send.push((alloc.node_id, *id));
        self.touch_alloc(&key, alloc.node_id, *id);
        self.changes.changed_needs.insert(key);
    }

    fn touch_alloc(&mut self, key: &JobKey, node: NodeId, id: AllocId) {
        self.touch(Table::Allocs, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Alloc(id));
        self.changes.scopes.insert(Scope::Job(Table::Allocs, key.clone()));
        self.changes.scopes.insert(Scope::Node(Table::Allocs, node));
    }

    /// Reports free capacity if an allocation no longer holds resources, unless its successor has taken them over. The same
    /// goes for the room that it has kept for its replacement.
    fn note_freed(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let Some(old) = old else { return };
        let is_released = old.holds_resources() && !new.is_some_and(|new| new.holds_resources() || new.handed_over);
        let keeps_less = old.keeps_room_until() > new.and_then(Allocation::keeps_room_until);
        if keeps_less && let Some(quota) = self.state.quota_of(&old.job.namespace) {
            self.changes.freed_quotas.insert(quota.name.clone());
        }
        if (is_released || keeps_less)
            && let Some(node) = self.state.nodes.get(&old.node_id)
        {
            self.changes.freed.insert(node.id, node.computed_class);
        }
    }

    /// Updates the counts in the job's row for an allocation that was added, changed or removed.
    fn count_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let Some(alloc) = new.or(old) else { return };
        let group = alloc.group_name().to_owned();
        let created = alloc.job.create_index;
        let was_live = old.is_some_and(|alloc| !alloc.is_terminal());
        let is_live = new.is_some_and(|alloc| !alloc.is_terminal());
        let was = old.map(|alloc| alloc.client_status);
        let is = new.map(|alloc| alloc.client_status);
        self.update_row(&alloc.job_key(), |row, index| {
            row.allocs_index = index;
            row.is_requeued &= old.is_some();
            row.live_allocs = adjust(row.live_allocs, was_live, is_live);
            // Allocations of a purged job with the same ID do not count in the new job's summary.
            if was == is || row.job.create_index != created {
                return false;
            }
            let counts = Arc::make_mut(&mut row.summary).entry(group).or_default();
            // Counts of terminal statuses are running totals: garbage collection does not lower them.
            if let Some(status) = was.filter(|status| !status.is_terminal()) {
                let count = counts.of(status);
                *count = count.saturating_sub(1);
            }
            if let Some(status) = is {
                let count = counts.of(status);
                *count = count.saturating_add(1);
            }
            row.summary_index = index;
            true
        });
    }
}

/// Whether an allocation has run. Under older rules a running allocation could not become pending again.
pub(crate) fn has_run(alloc: &Allocation, rules: u16) -> bool {
    if rules >= RULES_WITH_RESTARTS {
        alloc.has_run()
    } else {
        matches!(alloc.client_status, ClientStatus::Running | ClientStatus::Unknown)
    }
}

fn fold_alloc(digest: &mut Digest, alloc: &Allocation) {
    let flags =
        [alloc.canary, alloc.handed_over, alloc.transition.reschedule, alloc.is_healthy(), alloc.is_unhealthy()];
    let flags = flags.iter().fold(0, |sum, flag| sum * 2 + u64::from(*flag));
    let fields = [
        alloc.job.version,
        alloc.desired as u64,
        alloc.client_status as u64,
        flags,
        alloc.create_index.0,
        alloc.alloc_modify_index.0,
        alloc.node_id.as_uuid().as_u64_pair().1,
    ];
    digest.id(DigestTag::Alloc, alloc.id.as_uuid(), &fields);
}

/// Resources that the allocations of a node hold together.
#[derive(Default)]
struct NodeTotals {
    usage: Usage,
    /// Creation index of the newest allocation.
    newest: StateIndex,
    ports: BTreeMap<(IpAddr, u16), AllocId>,
    cores: BTreeMap<u16, AllocId>,
    devices: BTreeMap<(DeviceModel, String), AllocId>,
}

/// No placement exceeded the capacity of its node, and no port, core or device is held twice.
///
/// Nodes that changed after their newest placement are left out, because they may have shrunk. So are allocations that
/// got their resources back from a successor: other allocations may have taken a part of the resources in the meantime.
pub(crate) fn check_nodes(state: &State, breaches: &mut Vec<String>) {
    let mut nodes: BTreeMap<NodeId, NodeTotals> = BTreeMap::new();
    for alloc in state.allocs().filter(|alloc| alloc.holds_resources() && !regained_resources(state, alloc)) {
        let held = nodes.entry(alloc.node_id).or_default();
        held.usage = held.usage.saturating_add(alloc.usage);
        held.newest = held.newest.max(alloc.create_index);
        for port in alloc.ports.iter().filter(|port| !port.ignore_collision) {
            if let Some(other) = held.ports.insert((port.address, port.value), alloc.id) {
                breaches
                    .push(format!("port {} of node {} is held by {other} and {}", port.value, alloc.node_id, alloc.id));
            }
        }
        for core in &alloc.cores {
            if let Some(other) = held.cores.insert(*core, alloc.id) {
                breaches.push(format!("core {core} of node {} is held by {other} and {}", alloc.node_id, alloc.id));
            }
        }
        for device in &*alloc.devices {
            if let Some(other) = held.devices.insert((device.model.clone(), device.id.clone()), alloc.id) {
                let model = &device.model;
                let id = &device.id;
                breaches.push(format!("{model} {id} of node {} is held by {other} and {}", alloc.node_id, alloc.id));
            }
        }
    }
    for (id, held) in nodes {
        if let Some(node) = state.node(&id)
            && held.newest > node.modify_index
            && !held.usage.fits_in(node.capacity())
        {
            breaches.push(format!("node {id} is over-committed: {:?} of {:?}", held.usage, node.capacity()));
        }
    }
}

/// Whether an allocation that is stopping counts again, because one of its successors has ended before it.
pub(crate) fn regained_resources(state: &State, alloc: &Allocation) -> bool {
    let mut successors = alloc.next.into_iter().chain(alloc.preempted_by()).map(|id| state.alloc(&id));
    let had_them = |successor: &Arc<Allocation>| successor.is_client_terminal() || successor.node_id == alloc.node_id;
    alloc.desired.is_stop() && successors.any(|successor| successor.is_none_or(had_them))
}

/// Checks that indexes and tables agree.
pub(crate) fn check_indexes(state: &State, breaches: &mut Vec<String>) {
    let by_job: usize = state.allocs_by_job.values().map(imbl::OrdMap::len).sum();
    let by_node: usize = state.allocs_by_node.values().map(|allocs| allocs.ids.len()).sum();
    let evals: usize = state.evals_by_job.values().map(imbl::OrdSet::len).sum();
    let deployments: usize = state.deployments_by_job.values().map(imbl::OrdSet::len).sum();
    for (what, found, wanted) in [
        ("allocations by job", by_job, state.allocs.len()),
        ("allocations by node", by_node, state.allocs.len()),
        ("evaluations by job", evals, state.evals.len()),
        ("live evaluations", state.live_evals.len(), state.evals().filter(|eval| !eval.status.is_terminal()).count()),
        ("deployments by job", deployments, state.deployments.len()),
    ] {
        if found != wanted {
            breaches.push(format!("the index of {what} has {found} entries, the table {wanted}"));
        }
    }
    check_creation(&state.allocs_by_creation, state.allocs().map(|alloc| (alloc.create_index, alloc.id)), breaches);
    check_creation(&state.evals_by_creation, state.evals().map(|eval| (eval.create_index, eval.id)), breaches);
    let deployments = state.deployments().map(|deployment| (deployment.create_index, deployment.id));
    check_creation(&state.deployments_by_creation, deployments, breaches);
    for (key, allocs) in &state.allocs_by_job {
        for (id, alloc) in allocs {
            if state.allocs.get(id) != Some(alloc) || alloc.job_key() != *key {
                breaches.push(format!("allocation {id} is outdated in the index of job {key}"));
            }
        }
    }
}

/// An incrementally updated index by creation equals one computed from the table.
fn check_creation<Id: Ord + Clone + Debug>(
    kept: &ByCreation<Id>,
    records: impl Iterator<Item = (StateIndex, Id)>,
    breaches: &mut Vec<String>,
) {
    let rebuilt: ByCreation<Id> = records.collect();
    if *kept != rebuilt {
        breaches.push(format!("an index by creation is {kept:?}, but should be {rebuilt:?}"));
    }
}

/// Saves allocations without their jobs: the jobs are saved as versions.
pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.allocs().try_for_each(|alloc| writer.put(RecordTag::Alloc, &alloc.to_record()))
}

/// Saves the index of the last change to the allocations of each node.
pub(crate) fn save_indexes(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    let mut indexes = state.allocs_by_node.iter().map(|(node, allocs)| (node, allocs.index));
    indexes.try_for_each(|record| writer.put(RecordTag::NodeAllocsIndex, &record))
}

pub(crate) fn load(loader: &mut SnapshotLoader, record: Allocation<JobVersionKey>) -> Result<(), String> {
    let job = loader
        .versions
        .get(&record.job)
        .cloned()
        .ok_or_else(|| format!("the job version of allocation {} is missing", record.id))?;
    let alloc = Arc::new(record.with_job(job));
    let state = &mut loader.state;
    state.allocs_by_job.entry(alloc.job_key()).or_default().insert(alloc.id, Arc::clone(&alloc));
    state.allocs_by_node.entry(alloc.node_id).or_default().ids.insert(alloc.id);
    state.allocs_by_creation.insert((alloc.create_index, alloc.id));
    services::add(state, &alloc);
    mesh::add_alloc(state, &alloc);
    state.csi_users.extend(csi_volumes::claims_of(&alloc));
    state.allocs.insert(alloc.id, alloc);
    Ok(())
}

pub(crate) fn load_index(loader: &mut SnapshotLoader, (node, index): (NodeId, StateIndex)) {
    loader.state.allocs_by_node.entry(node).or_default().index = index;
}
