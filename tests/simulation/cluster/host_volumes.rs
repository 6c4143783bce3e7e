//! Host volumes are created and deleted in steps, between which anything can happen.

use orch_model::volume::{AccessMode, VolumeState};
use orch_model::{HostVolume, HostVolumeId};

use super::*;
use crate::scenario::HostVolumeAction;

fn describe(volume: &HostVolume) -> String {
    format!("{}/{} ({}) on {}", volume.namespace, volume.name, volume.id.short(), node_name(volume.node_id))
}

impl Cluster {
    pub(super) fn act_on_host_volume(&mut self, action: HostVolumeAction) -> Option<String> {
        let id = self.pick(|state| state.host_volumes().map(|volume| volume.id).collect());
        let stored = id.and_then(|id| self.state.host_volume(&id).cloned());
        Some(match action {
            HostVolumeAction::Create => {
                let name = self.random_item(&jobs::VOLUMES)?;
                let mut volume = testing::host_volume(self.seed.uuid().as_u128(), name);
                volume.namespace = self.random_tenant();
                volume.node_id = self.random_node()?;
                volume.capabilities[0].access = AccessMode::SingleNodeSingleWriter;
                volume.mobility.migrate = self.chance(70);
                // Some nodes have to stay without the name, as targets of moves.
                let namesakes = self.state.host_volumes().filter(|other| other.name == name).count();
                if namesakes >= self.clients.len() / 2 {
                    return None;
                }
                self.store_volume(&volume, VolumeState::Pending);
                format!("volume create {}", describe(&volume))
            }
            HostVolumeAction::RestoreFromTrash => {
                let trashed = self.clients.iter().flat_map(|client| client.trash.values());
                let volume = self.random_item(&trashed.map(|copy| copy.volume.clone()).collect::<Vec<_>>());
                let volume = volume.filter(|volume| self.state.host_volume(&volume.id).is_none())?;
                self.connected(volume.node_id)?;
                self.store_volume(&volume, VolumeState::Pending);
                format!("volume trash restore {}", describe(&volume))
            }
            HostVolumeAction::Delete => {
                let force = self.chance(50);
                self.delete_step(id?, DeleteStep::Begin { force });
                format!("volume delete {}{}", if force { "-force " } else { "" }, describe(&*stored?))
            }
            HostVolumeAction::Move => {
                let target = self.begin_move(stored.as_ref()?)?;
                format!("volume move {} to {}", describe(&*stored?), node_name(target))
            }
            HostVolumeAction::CancelMove => {
                let id = stored.as_ref()?.mobility.moving?.id;
                let step = MoveStep::Fail { message: "cancelled".into() };
                self.propose(Command::MoveVolumes(MoveVolumes::Advance { id, step }), Proposer::User);
                format!("volume move -cancel {}", describe(&*stored?))
            }
        })
    }

    pub(super) fn store_volume(&mut self, volume: &HostVolume, state: VolumeState) {
        let volume = HostVolume { state, ..volume.clone() };
        self.propose(Command::PutHostVolume(PutHostVolume { volume }.into()), Proposer::User);
    }

    fn delete_step(&mut self, id: HostVolumeId, step: DeleteStep) {
        self.propose(Command::DeleteHostVolume(DeleteHostVolume { id, step }), Proposer::User);
    }

    /// Follows the command that has stored a volume as pending.
    pub(super) fn create_on_node(&mut self, volume: &HostVolume) {
        let is_pending = volume.state == VolumeState::Pending;
        let Some(client) = self.connected(volume.node_id).filter(|_| is_pending) else { return };
        let node = &mut self.clients[client];
        if node.volumes.values().any(|other| other.volume.name == volume.name && other.volume.id != volume.id) {
            return self.delete_step(volume.id, DeleteStep::Finish);
        }
        let empty = VolumeCopy { volume: volume.clone(), move_id: StateIndex(0), content: 0 };
        node.volumes.entry(volume.id).or_insert(node.trash.remove(&volume.id).unwrap_or(empty));
        self.describe_node(client);
        self.store_volume(volume, VolumeState::Ready);
    }

    /// Follows the command that has closed a volume for its deletion, at the index `begun`.
    pub(super) fn delete_on_node(&mut self, id: HostVolumeId, force: bool, begun: StateIndex) {
        let Some(volume) = self.state.host_volume(&id).cloned() else { return };
        let is_deleted = self.trash_volume(volume.node_id, id) && !self.is_lost(10);
        if !is_deleted && !force {
            return self.delete_step(id, DeleteStep::Abort);
        }
        let is_confirmed = is_deleted && volume.mobility.leftovers.iter().all(|node| self.drop_copy(*node, id, begun));
        self.delete_step(id, if is_confirmed { DeleteStep::Finish } else { DeleteStep::Abandon });
    }

    /// The client of a node, if it answers and no task there uses its copy of the volume.
    pub(super) fn idle_keeper(&self, node: NodeId, id: HostVolumeId) -> Option<usize> {
        let is_idle = |node: &Client| node.volumes.get(&id).is_none_or(|copy| !node.uses_volume(&copy.volume.name));
        self.connected(node).filter(|client| is_idle(&self.clients[*client]))
    }

    /// Returns whether the node has confirmed the deletion.
    fn trash_volume(&mut self, node: NodeId, id: HostVolumeId) -> bool {
        let Some(client) = self.idle_keeper(node, id) else { return false };
        let keeper = &mut self.clients[client];
        keeper.trash.extend(keeper.volumes.remove_entry(&id));
        self.coverage.add("deleted host volume", 1);
        self.volume_has_left(client, id);
        true
    }

    pub(super) fn volume_has_left(&mut self, client: usize, id: HostVolumeId) {
        self.note(format!("node-{} gives up volume {}", self.clients[client].number, id.short()));
        self.describe_node(client);
        invariants::volume_leaves(self, id);
    }

    /// Lists the volumes again that nodes offer and the state lacks, unless they were deleted.
    pub(super) fn settle_forgotten_volumes(&mut self) {
        let ready = self.state.nodes().filter(|node| node.status == NodeStatus::Ready);
        let offered = ready.flat_map(|node| node.described.dynamic_volumes().map(|id| (id, node.id)));
        let forgotten: Vec<_> = offered.filter(|(id, _)| self.state.host_volume(id).is_none()).collect();
        for (id, node) in &forgotten {
            if self.state.is_volume_abandoned(id) {
                self.trash_volume(*node, *id);
                continue;
            }
            let holders = forgotten.iter().filter(|(other, _)| other == id);
            let copies: Option<Vec<_>> =
                holders.map(|(_, node)| self.clients[self.connected(*node)?].volumes.get(id)).collect();
            let newest = copies.into_iter().flatten().max_by_key(|copy| copy.move_id).map(|copy| copy.volume.clone());
            if let Some(volume) = newest.filter(|volume| self.state.adoption_obstacle(volume).is_none()) {
                let adopt = MoveVolumes::Adopt { volume: volume.into() };
                return self.propose_for(LeaderTask::ForgottenVolumes, Command::MoveVolumes(adopt));
            }
        }
    }
}
