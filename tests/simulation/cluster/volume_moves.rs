//! The leader and two nodes move host volumes. Only the last round of a copy is modelled: it decides the content.

use orch_model::volume::{MovePhase, VolumeMove, VolumeState};
use orch_model::{HostVolume, HostVolumeId};
use orch_scheduler::DrainStep;
use orch_scheduler::volume_moves::{PlannedMove, companions, drained_volumes, plan_drain, plan_move};
use orch_server::leader::volume_moves::{Setback, interference};

use super::*;

/// For how long attempts may fail before the move does.
const RETRY_PERIOD: Nanos = Nanos::from_secs(30);

/// Pause before a drain seeks a node for a volume again.
const SEARCH_PAUSE: Nanos = Nanos::from_secs(10);

fn ids(volumes: &[Arc<HostVolume>]) -> Vec<HostVolumeId> {
    volumes.iter().map(|volume| volume.id).collect()
}

impl Cluster {
    /// Returns the target.
    pub(super) fn begin_move(&mut self, volume: &Arc<HostVolume>) -> Option<NodeId> {
        let volumes = companions(&self.state, volume);
        let PlannedMove { target, state } =
            plan_move(&self.state, &volumes, None, Seed::new(self.seed.next_u64())).ok()?;
        invariants::moved_volumes::check(&self.state, &state);
        let begin = MoveVolumes::Begin { volumes: ids(&volumes), target, is_of_drain: false };
        self.propose(Command::MoveVolumes(begin), Proposer::User);
        Some(target)
    }

    pub(super) fn next_move_of_drain(&mut self) -> Option<MoveVolumes> {
        let now = self.now().wall;
        let sought = &mut self.leader.sought_volumes;
        sought.retain(|_, time| now.since(*time) < SEARCH_PAUSE);
        let draining = self.state.nodes().filter(|node| node.drain.is_some());
        for volumes in draining.flat_map(|node| drained_volumes(&self.state, node.id)) {
            if sought.contains_key(&volumes[0].id) {
                continue;
            }
            sought.insert(volumes[0].id, now);
            match plan_drain(&self.state, &volumes, Seed::new(self.seed.next_u64())) {
                Ok(PlannedMove { target, state }) => {
                    invariants::moved_volumes::check(&self.state, &state);
                    return Some(MoveVolumes::Begin { volumes: ids(&volumes), target, is_of_drain: true });
                }
                Err(message)
                    if volumes[0].mobility.failure.as_ref().is_none_or(|failure| failure.message != message) =>
                {
                    return Some(MoveVolumes::Refuse { volumes: ids(&volumes), message });
                }
                Err(_) => {}
            }
        }
        None
    }

    pub(super) fn advance_moves(&mut self) {
        let now = self.now().wall;
        let moves = self.state.host_volumes().filter_map(|volume| volume.mobility.moving);
        for (id, moving) in moves.map(|moving| (moving.id, moving)).collect::<BTreeMap<_, _>>() {
            let failing_since = self.leader.failing_moves.remove(&id).unwrap_or(now);
            let step = match self.attempt_move(moving) {
                Ok(None) => continue,
                Ok(Some(step)) => step,
                Err(Setback::Passing(_)) if now.since(failing_since) < RETRY_PERIOD => {
                    self.leader.failing_moves.insert(id, failing_since);
                    continue;
                }
                Err(Setback::Passing(message) | Setback::Lasting(message)) => MoveStep::Fail { message },
            };
            self.propose_for(LeaderTask::Moves, Command::MoveVolumes(MoveVolumes::Advance { id, step }));
        }
    }

    /// The step that is due; `None` while the move copies or waits.
    fn attempt_move(&mut self, moving: VolumeMove) -> Result<Option<MoveStep>, Setback> {
        let volumes: Vec<_> = self.state.volumes_of_move(moving.id).cloned().collect();
        interference(&self.state, &volumes, moving).map_or(Ok(()), Err)?;
        let users = self.state.users_of_volumes(&volumes);
        let stop = MoveStep::Stop { seed: self.seed.next_u64() };
        if moving.phase == MovePhase::Copying {
            let may_stop = !moving.is_of_drain || DrainStep::releases(&self.state, &users, self.now().wall);
            return Ok((may_stop && self.chance(20)).then_some(stop));
        }
        if !users.is_empty() {
            return Ok(users.iter().any(|user| !user.desired.is_stop()).then_some(stop));
        }
        volumes.iter().try_for_each(|volume| self.copy_last_round(volume, moving))?;
        let paths = volumes.iter().map(|volume| (volume.id, volume.host_path.clone())).collect();
        Ok((!self.is_lost(30)).then_some(MoveStep::Switch { paths }))
    }

    fn copy_last_round(&mut self, volume: &HostVolume, moving: VolumeMove) -> Result<(), Setback> {
        let both = self.idle_keeper(volume.node_id, volume.id).zip(self.connected(moving.target));
        let (source, target) = both.ok_or_else(|| Setback::Passing("a node is not ready for the copy".into()))?;
        let original = self.clients[source].volumes.get(&volume.id);
        let content = original.ok_or_else(|| Setback::Lasting("the source lacks the volume".into()))?.content;
        let copies = &mut self.clients[target].volumes;
        if copies.values().any(|other| other.volume.name == volume.name && other.move_id != moving.id) {
            return Err(Setback::Lasting("the name is taken".into()));
        }
        let volume = HostVolume { node_id: moving.target, ..volume.clone() };
        // As on a real node, a repeated last round changes nothing.
        copies.entry(volume.id).or_insert(VolumeCopy { volume, move_id: moving.id, content });
        self.describe_node(target);
        Ok(())
    }

    /// Asks a node to give up its copy from before `seen`. Returns whether it has answered.
    pub(super) fn drop_copy(&mut self, node: NodeId, id: HostVolumeId, seen: StateIndex) -> bool {
        let Some(client) = self.idle_keeper(node, id) else { return false };
        self.clients[client].volumes.retain(|other, copy| *other != id || copy.move_id > seen);
        self.volume_has_left(client, id);
        true
    }

    /// Has nodes give up the copies that moves have left, and finds volumes that a restore has misplaced.
    pub(super) fn tidy_volume_copies(&mut self) {
        let seen = self.state.last_index();
        let mut changes = Vec::new();
        for volume in self.state.host_volumes().cloned().collect::<Vec<_>>() {
            let stray = self.state.stray_copy(&volume);
            changes.extend(stray.map(|(node, _)| MoveVolumes::Found { volume: volume.id, node }));
            for &node in volume.mobility.leftovers.iter().filter(|_| volume.state == VolumeState::Ready) {
                if self.state.node(&node).is_none() || self.drop_copy(node, volume.id, seen) {
                    changes.push(MoveVolumes::Cleared { volume: volume.id, node, seen });
                }
            }
        }
        for change in changes {
            self.propose_for(LeaderTask::VolumeCopies, Command::MoveVolumes(change));
        }
    }
}
