//! The tables of dynamic host volumes and the claims on them.
//!
//! A dynamic host volume is a record here; its node creates the directory on request.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::evaluation::Trigger;
use orch_model::ids::VolumeClaimId;
use orch_model::job::{JobType, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::seed::Seed;
use orch_model::volume::{VolumeAsk, VolumeClaim, VolumeState};
use orch_model::{Allocation, HostVolume, HostVolumeId, Job, JobKey, Node, NodeId, StateIndex};

use super::SnapshotLoader;
use super::allocs::regained_resources;
use super::nodes::is_connected;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::{Scope, Table};
use crate::state::{ClaimKey, State};
use crate::tx::Tx;
use crate::{RULES_WITH_VOLUME_MOVES, RULES_WITH_VOLUME_USERS};

pub(crate) fn claim_key(claim: &VolumeClaim) -> ClaimKey {
    (claim.job.clone(), claim.group.clone(), claim.index, claim.volume_name.clone())
}

impl State {
    pub fn host_volume(&self, id: &HostVolumeId) -> Option<&Arc<HostVolume>> {
        self.host_volumes.get(id)
    }

    /// All dynamic host volumes by ID.
    pub fn host_volumes(&self) -> impl Iterator<Item = &Arc<HostVolume>> {
        self.host_volumes.values()
    }

    /// Dynamic host volumes of a node by ID.
    pub fn host_volumes_of_node(&self, node: &NodeId) -> impl Iterator<Item = &Arc<HostVolume>> {
        self.host_volumes_by_node.get(node).into_iter().flatten().filter_map(|id| self.host_volumes.get(id))
    }

    /// Allocations that use a dynamic host volume and have not ended on its node.
    pub fn users_of_volume<'a>(&'a self, volume: &'a HostVolume) -> impl Iterator<Item = &'a Arc<Allocation>> {
        self.allocs_of_node(&volume.node_id).filter(move |alloc| {
            let uses = |ask: VolumeAsk| ask.source == volume.name && ask.namespace == volume.namespace;
            !alloc.is_client_terminal() && alloc.host_volumes().any(uses)
        })
    }

    /// The users of any of these volumes, each once.
    pub fn users_of_volumes(&self, volumes: &[Arc<HostVolume>]) -> Vec<Arc<Allocation>> {
        let users = volumes.iter().flat_map(|volume| self.users_of_volume(volume));
        users.map(|user| (user.id, Arc::clone(user))).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The dynamic volumes of an allocation on its node.
    pub fn volumes_of_alloc<'a>(&'a self, alloc: &'a Allocation) -> impl Iterator<Item = &'a Arc<HostVolume>> {
        alloc.host_volumes().filter_map(|ask| {
            self.host_volumes_of_node(&alloc.node_id)
                .find(|volume| volume.name == ask.source && volume.namespace == ask.namespace)
        })
    }

    /// The volumes that are in the move with this ID. Visits all volumes.
    pub fn volumes_of_move(&self, id: StateIndex) -> impl Iterator<Item = &Arc<HostVolume>> {
        self.host_volumes().filter(move |volume| volume.mobility.moving.is_some_and(|moving| moving.id == id))
    }

    /// Another node that has a volume in force, with its path, while the volume's own node says that it does not.
    pub fn stray_copy(&self, volume: &HostVolume) -> Option<(NodeId, String)> {
        let is_back = self.node(&volume.node_id).is_none_or(|node| node.status == NodeStatus::Ready);
        let is_missing =
            volume.state == VolumeState::Unavailable && !volume.deleting && volume.mobility.moving.is_none();
        if !(self.meta.restored.is_some() && is_back && is_missing) {
            return None;
        }
        // Until a node has registered again, its list of volumes comes from the backup.
        let has_reported =
            |node: &&Arc<Node>| node.status == NodeStatus::Ready || self.rules() < crate::RULES_WITH_SUCCESSION;
        let others = self
            .nodes()
            .filter(has_reported)
            .filter(|node| node.id != volume.node_id && !volume.mobility.leftovers.contains(&node.id));
        others.filter(|node| self.host_volumes_of_node(&node.id).all(|other| other.name != volume.name)).find_map(
            |node| {
                let listed =
                    node.described.host_volumes.get(&volume.name).filter(|listed| listed.id == Some(volume.id))?;
                Some((node.id, listed.path.clone()))
            },
        )
    }

    /// All claims by job, group, instance index and volume name.
    pub fn volume_claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.volume_claims.values()
    }

    /// The host volumes that an instance of a group uses, with the IDs of those that it has claimed.
    pub fn volume_asks(&self, key: &JobKey, group: &TaskGroup, index: u32) -> Vec<VolumeAsk> {
        let mut asks: Vec<_> = group.host_volumes(&key.namespace, index).collect();
        for ask in asks.iter_mut().filter(|ask| ask.sticky) {
            ask.claimed = self.claim_of(key, &group.name, index, &ask.source).map(|claim| claim.volume_id);
        }
        asks
    }

    /// The claim of an instance on the volume with this name: its own, or else one that it had under a former name of its group.
    pub fn claim_of(&self, key: &JobKey, group: &str, index: u32, name: &str) -> Option<&Arc<VolumeClaim>> {
        let own = self.volume_claims.get(&(key.clone(), group.to_owned(), index, name.to_owned()));
        if own.is_some() || self.rules() < RULES_WITH_VOLUME_USERS {
            return own;
        }
        let job = self.job(key)?;
        let from_job = self.volume_claims.range((key.clone(), String::new(), 0, String::new())..);
        let of_job = from_job.map(|(_, claim)| claim).take_while(|claim| claim.job == *key);
        let orphans = of_job
            .filter(|claim| claim.index == index && claim.volume_name == name && job.group(&claim.group).is_none());
        orphans.max_by_key(|claim| claim.modify_index)
    }

    /// The ID of the volume that a new allocation finds under a name, and its node if the volume is configured.
    fn claimable_volume(&self, alloc: &Allocation, name: &str) -> Option<(HostVolumeId, Option<NodeId>)> {
        let row = self.usage.row(&alloc.node_id)?;
        let is_configured = row.node.as_ref().is_some_and(|node| node.described.configured_volume(name).is_some());
        if !is_configured || self.rules() < RULES_WITH_VOLUME_USERS {
            return row.dynamic_volume(name).map(|volume| (volume.id, None));
        }
        // The instances on all nodes share one index, and never leave their nodes.
        if alloc.job.runs_on_every_node() {
            return None;
        }
        Some((HostVolumeId::of_configured(alloc.node_id, name), Some(alloc.node_id)))
    }
}

impl Tx<'_> {
    /// Writes a volume. If it is ready, its node is reported as having room for blocked evaluations.
    pub(crate) fn put_volume(&mut self, mut volume: HostVolume) {
        self.state.abandoned_volumes.remove(&volume.id);
        volume.modify_index = self.index;
        volume.modify_time = self.now;
        match self.state.host_volumes.get(&volume.id) {
            Some(old) => {
                volume.create_index = old.create_index;
                volume.create_time = old.create_time;
            }
            None => {
                volume.create_index = self.index;
                volume.create_time = self.now;
            }
        }
        let node_bits = volume.node_id.as_uuid().as_u64_pair().1;
        let fields = [volume.state as u64, u64::from(volume.deleting), volume.create_index.0, node_bits];
        self.digest.id(DigestTag::Volume, volume.id.as_uuid(), &fields);
        let volume = Arc::new(volume);
        if volume.state == VolumeState::Ready
            && let Some(node) = self.state.nodes.get(&volume.node_id).filter(|node| node.is_ready())
        {
            self.changes.freed.insert(node.id, node.computed_class);
        }
        self.state.usage.put_volume(&volume);
        self.state.host_volumes_by_node.entry(volume.node_id).or_default().insert(volume.id);
        let former = self.state.host_volumes.insert(volume.id, Arc::clone(&volume));
        self.count_volume_in_quota(former.as_deref(), Some(&volume));
        self.touch_volume(&volume);
        let is_open = |volume: &HostVolume| volume.state == VolumeState::Ready && !volume.mobility.is_closed();
        let was_open = former.is_some_and(|former| is_open(&former) && former.node_id == volume.node_id);
        if is_open(&volume) && !was_open && self.rules >= RULES_WITH_VOLUME_MOVES {
            self.evaluate_system_users(&volume);
        }
    }

    /// A system job has no blocked evaluation for a node that lacks its volume.
    fn evaluate_system_users(&mut self, volume: &HostVolume) {
        let asks = |job: &Job| {
            let mut all = job.task_groups.iter().flat_map(|group| group.host_volumes(&job.namespace, 0));
            job.kind() == Some(JobType::System) && all.any(|ask| ask.source == volume.name)
        };
        let jobs = self.state.system_jobs.iter().filter(|key| key.namespace == volume.namespace);
        let jobs = jobs.filter(|key| self.state.job(key).is_some_and(|job| asks(job)));
        let jobs: Vec<_> = jobs.map(|key| (key.clone(), Trigger::NodeUpdate)).collect();
        self.add_evals(jobs, Some(volume.node_id), Seed::of(volume.id.as_uuid(), self.index.0).next_u64());
    }

    /// Writes a volume with another node.
    pub(crate) fn rehome_volume(&mut self, volume: HostVolume, node: NodeId) {
        self.unlist_volume(&volume);
        let mut moved = HostVolume { node_id: node, ..volume };
        moved.state = state_by_node(self.state.nodes.get(&node).map(|node| &**node), &moved);
        self.put_volume(moved);
    }

    /// Cancels the deletion of a volume.
    pub(crate) fn cancel_volume_deletion(&mut self, volume: &HostVolume) {
        let mut revived = HostVolume { deleting: false, ..volume.clone() };
        revived.state = state_by_node(self.state.nodes.get(&volume.node_id).map(|node| &**node), &revived);
        self.put_volume(revived);
    }

    /// Removes a volume and all claims on it.
    pub(crate) fn remove_volume(&mut self, id: &HostVolumeId) {
        let Some(volume) = self.state.host_volumes.remove(id) else { return };
        self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
        self.unlist_volume(&volume);
        self.count_volume_in_quota(Some(&volume), None);
        self.remove_claims(|claim| claim.volume_id == *id);
        self.touch_volume(&volume);
    }

    /// Removes a volume from what is known by its node.
    fn unlist_volume(&mut self, volume: &HostVolume) {
        self.state.usage.remove_volume(volume);
        if let Some(ids) = self.state.host_volumes_by_node.get_mut(&volume.node_id) {
            ids.remove(&volume.id);
            if ids.is_empty() {
                self.state.host_volumes_by_node.remove(&volume.node_id);
            }
        }
    }

    fn touch_volume(&mut self, volume: &HostVolume) {
        self.touch(Table::HostVolumes, Some(&volume.namespace));
        self.changes.scopes.insert(Scope::HostVolume(volume.id));
    }

    /// Updates the state of a node's volumes after the node has changed.
    ///
    /// The usage view has no volumes yet for a node that `is_new`.
    pub(super) fn update_volume_states(&mut self, id: &NodeId, is_new: bool) {
        let volumes: Vec<_> = self.state.host_volumes_of_node(id).cloned().collect();
        let node = self.state.nodes.get(id).cloned();
        for volume in volumes {
            let state = state_by_node(node.as_deref(), &volume);
            let host_path = self.path_by_node(node.as_deref(), &volume);
            if state != volume.state || host_path != volume.host_path {
                self.put_volume(HostVolume { state, host_path, ..(*volume).clone() });
            } else if is_new {
                self.state.usage.put_volume(&volume);
            }
        }
    }

    /// The directory of a volume. A node finds those that it has made in a new `host_volumes_dir`.
    fn path_by_node(&self, node: Option<&Node>, volume: &HostVolume) -> String {
        if self.rules >= crate::RULES_WITH_VOLUME_USERS
            && volume.can_move()
            && !volume.host_path.is_empty()
            && let Some(listed) = node.and_then(|node| node.described.host_volumes.get(&volume.name))
            && listed.id == Some(volume.id)
        {
            return listed.path.clone();
        }
        volume.host_path.clone()
    }

    /// Claims the sticky volumes of a new allocation, so that its replacements get the same ones.
    pub(crate) fn claim_volumes(&mut self, alloc: &Allocation, asks: &[VolumeAsk]) {
        for ask in asks.iter().filter(|ask| ask.sticky) {
            let Some((volume_id, configured_on)) = self.state.claimable_volume(alloc, &ask.source) else { continue };
            let key = (alloc.job_key(), alloc.group_name().to_owned(), alloc.index, ask.source.clone());
            let mut claim = match self.state.claim_of(&key.0, &key.1, alloc.index, &ask.source) {
                Some(claim) => (**claim).clone(),
                None => VolumeClaim {
                    id: claim_id(alloc, volume_id),
                    job: key.0.clone(),
                    group: key.1.clone(),
                    index: alloc.index,
                    alloc_id: alloc.id,
                    volume_id,
                    volume_name: ask.source.clone(),
                    configured_on,
                    create_index: self.index,
                    modify_index: self.index,
                },
            };
            if claim.group != key.1 {
                self.state.volume_claims.remove(&claim_key(&claim));
                claim.group.clone_from(&key.1);
            }
            claim.alloc_id = alloc.id;
            claim.modify_index = self.index;
            let bits = |id: uuid::Uuid| id.as_u64_pair().1;
            let fields = [bits(claim.alloc_id.as_uuid()), bits(claim.volume_id.as_uuid()), claim.create_index.0];
            self.digest.id(DigestTag::Claim, claim.id.as_uuid(), &fields);
            self.touch(Table::VolumeClaims, Some(&key.0.namespace));
            self.state.volume_claims.insert(key, Arc::new(claim));
        }
    }

    /// Binds the running instances of an upgraded cluster, or of an older backup, to their configured volumes.
    pub(crate) fn claim_configured_volumes(&mut self) {
        let is_sticky = |alloc: &&Arc<Allocation>| !alloc.is_terminal() && alloc.host_volumes().any(|ask| ask.sticky);
        for alloc in self.state.allocs().filter(is_sticky).cloned().collect::<Vec<_>>() {
            let is_unclaimed = |ask: &VolumeAsk| {
                let is_configured =
                    self.state.claimable_volume(&alloc, &ask.source).is_some_and(|(_, node)| node.is_some());
                is_configured
                    && self.state.claim_of(&alloc.job_key(), alloc.group_name(), alloc.index, &ask.source).is_none()
            };
            let asks: Vec<_> = alloc.host_volumes().filter(is_unclaimed).collect();
            if !alloc.canary {
                self.claim_volumes(&alloc, &asks);
            }
        }
    }

    pub(crate) fn remove_claims(&mut self, which: impl Fn(&VolumeClaim) -> bool) {
        let gone: Vec<_> = self.state.volume_claims.values().filter(|claim| which(claim)).cloned().collect();
        for claim in gone {
            self.state.volume_claims.remove(&claim_key(&claim));
            self.digest.id(DigestTag::Gone, claim.id.as_uuid(), &[]);
            self.touch(Table::VolumeClaims, Some(&claim.job.namespace));
        }
    }
}

/// The ID of a new claim: derived, because all servers must compute the same.
fn claim_id(alloc: &Allocation, volume: HostVolumeId) -> VolumeClaimId {
    let (high, low) = volume.as_uuid().as_u64_pair();
    VolumeClaimId::from_uuid(Seed::of(alloc.id.as_uuid(), high ^ low).uuid())
}

/// The state of a volume according to its node; `None` for a removed node.
fn state_by_node(node: Option<&Node>, volume: &HostVolume) -> VolumeState {
    let connected = node.filter(|node| is_connected(node));
    let listed = connected.and_then(|node| node.described.host_volumes.get(&volume.name));
    if listed.is_some_and(|listed| listed.id == Some(volume.id)) && !volume.deleting {
        VolumeState::Ready
    } else if volume.state == VolumeState::Pending {
        VolumeState::Pending
    } else {
        VolumeState::Unavailable
    }
}

/// Volume names are unique on a node, claims refer to existing volumes, and single writers have no other
/// writers.
///
/// Allocations that are older than the last change to the volume or its node are left out: they were placed under other
/// settings.
pub(crate) fn check_volumes(state: &State, breaches: &mut Vec<String>) {
    let by_node: usize = state.host_volumes_by_node.values().map(imbl::OrdSet::len).sum();
    if by_node != state.host_volumes.len() {
        breaches.push(format!(
            "the index of host volumes by node has {by_node} entries, the table {}",
            state.host_volumes.len()
        ));
    }
    let mut names = BTreeMap::new();
    for volume in state.host_volumes() {
        if let Some(other) = names.insert((volume.node_id, volume.name.as_str()), volume.id) {
            breaches.push(format!("volumes {other} and {} of node {} have the same name", volume.id, volume.node_id));
        }
        let Some(node) = state.node(&volume.node_id) else { continue };
        let is_static = node.described.host_volumes.get(&volume.name).is_some_and(|known| known.id.is_none());
        let last_change = volume.modify_index.max(node.modify_index);
        let writes = |alloc: &Allocation| {
            let asks = alloc.host_volumes().filter(|ask| ask.source == volume.name && !ask.read_only);
            asks.map(|ask| ask.is_single_writer()).collect::<Vec<_>>()
        };
        let writers: Vec<_> = state
            .users_of_volume(volume)
            .filter(|alloc| {
                alloc.holds_resources() && alloc.create_index > last_change && !regained_resources(state, alloc)
            })
            .map(|alloc| writes(alloc))
            .filter(|writes| !writes.is_empty() && !is_static)
            .collect();
        if writers.len() > 1 && writers.iter().flatten().any(|is_single| *is_single) {
            breaches.push(format!("volume {} has {} writers, one of them a single writer", volume.id, writers.len()));
        }
    }
    for claim in state.volume_claims() {
        if claim.configured_on.is_none() && state.host_volume(&claim.volume_id).is_none() {
            breaches.push(format!("the volume of claim {} is missing", claim.id));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.host_volumes().try_for_each(|volume| writer.put(RecordTag::HostVolume, &**volume))?;
    state.volume_claims().try_for_each(|claim| writer.put(RecordTag::VolumeClaim, &**claim))
}

pub(crate) fn load(loader: &mut SnapshotLoader, volume: HostVolume) {
    loader.state.host_volumes_by_node.entry(volume.node_id).or_default().insert(volume.id);
    loader.state.host_volumes.insert(volume.id, Arc::new(volume));
}

pub(crate) fn load_claim(loader: &mut SnapshotLoader, claim: VolumeClaim) {
    loader.state.volume_claims.insert(claim_key(&claim), Arc::new(claim));
}
