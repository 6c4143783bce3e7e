//! Moving host volumes to another node. Until [`MoveStep::Switch`], every failure leaves them in force where they are.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason};
use orch_model::evaluation::Trigger;
use orch_model::volume::{Mobility, MoveFailure, MovePhase, VolumeMove, VolumeState};
use orch_model::{Allocation, HostVolume, HostVolumeId, NodeId, StateIndex};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::state::State;
use crate::tx::Tx;

/// Begin, advance or clean up after a move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveVolumes {
    /// The volumes are on one node. The index of this entry is the ID of the move.
    Begin { volumes: Vec<HostVolumeId>, target: NodeId, is_of_drain: bool },
    /// Record why a drain finds no node for the volumes.
    Refuse { volumes: Vec<HostVolumeId>, message: String },
    /// Rejected unless the move is in progress.
    Advance { id: StateIndex, step: MoveStep },
    /// A node has given up its copy, as the state at index `seen` required.
    Cleared { volume: HostVolumeId, node: NodeId, seen: StateIndex },
    /// The volume is on this node instead of its own, because it has moved after a restored backup was made.
    Found { volume: HostVolumeId, node: NodeId },
    /// List a volume again that its node has and the state lacks, as after a restore. Needs rules 10.
    Adopt { volume: Box<HostVolume> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStep {
    /// Stop the users, and place no new ones. May be repeated. Rejected while a user [`must_finish`].
    Stop {
        seed: u64,
    },
    /// The target has complete copies, at these paths: put them in force.
    Switch {
        paths: BTreeMap<HostVolumeId, String>,
    },
    Fail {
        message: String,
    },
}

impl MoveVolumes {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        match self {
            Self::Begin { volumes, target, is_of_drain } => return begin(tx, volumes, *target, *is_of_drain),
            Self::Advance { id, step } => return advance(tx, *id, step),
            Self::Adopt { volume } => return adopt(tx, volume),
            Self::Refuse { volumes, message } => {
                let failure = MoveFailure { target: None, message: message.clone(), time: tx.now };
                for id in volumes {
                    edit(tx, id, |volume| volume.mobility.failure = Some(failure.clone()));
                }
            }
            // A move to that node may have begun and failed since.
            Self::Cleared { volume, node, seen }
                if tx.state.host_volume(volume).is_some_and(|stored| stored.modify_index <= *seen) =>
            {
                edit(tx, volume, |volume| volume.mobility.leftovers.retain(|other| other != node));
            }
            Self::Cleared { .. } => {}
            Self::Found { volume, node } => {
                let found = tx
                    .state
                    .host_volume(volume)
                    .and_then(|stored| Some((stored.clone(), tx.state.stray_copy(stored)?)));
                if let Some((volume, (_, path))) = found.filter(|(_, (holder, _))| holder == node) {
                    tx.rehome_volume(HostVolume { host_path: path, ..(*volume).clone() }, *node);
                }
            }
        }
        Reply::Done
    }
}

/// The volume exists, so the quota of its namespace cannot refuse it.
fn adopt(tx: &mut Tx<'_>, volume: &HostVolume) -> Reply {
    if let Some(why) = tx.state.adoption_obstacle(volume) {
        return Reply::conflict(why);
    }
    let outdated =
        tx.state.host_volumes_of_node(&volume.node_id).find(|other| other.name == volume.name).map(|other| other.id);
    outdated.iter().for_each(|id| tx.remove_volume(id));
    let mobility = Mobility { migrate: volume.mobility.migrate, ..Mobility::default() };
    tx.rehome_volume(HostVolume { deleting: false, mobility, ..volume.clone() }, volume.node_id);
    Reply::Done
}

/// Whether the record of a volume that its node no longer has yields its name. Another tenant could not delete the
/// record. Within one namespace the record stays, or its jobs would silently start on other data.
fn gives_way(stored: &HostVolume, reported: &HostVolume) -> bool {
    stored.namespace != reported.namespace
        && stored.state == VolumeState::Unavailable
        && stored.mobility.moving.is_none()
}

impl State {
    /// Why a volume that its node reports cannot be listed again.
    pub fn adoption_obstacle(&self, volume: &HostVolume) -> Option<String> {
        let HostVolume { id, name, namespace, node_id, .. } = volume;
        let is_reported = self.node(node_id).is_some_and(|node| {
            let listed = node.described.host_volumes.get(name);
            listed.is_some_and(|listed| listed.id == Some(*id)) && !self.is_volume_abandoned(id)
        });
        if !is_reported || self.host_volume(id).is_some() {
            Some(format!("volume {id} is listed already, or was deleted"))
        } else if self.namespace(namespace).is_none() {
            Some(format!("its namespace does not exist: create it with `orch namespace apply {namespace}`"))
        } else {
            let namesake =
                self.host_volumes_of_node(node_id).find(|other| other.name == *name && !gives_way(other, volume))?;
            Some(format!("the servers have another volume {name} for that node: delete {}", namesake.id))
        }
    }
}

fn edit(tx: &mut Tx<'_>, id: &HostVolumeId, change: impl FnOnce(&mut HostVolume)) {
    let Some(mut volume) = tx.state.host_volume(id).map(|volume| (**volume).clone()) else { return };
    change(&mut volume);
    tx.put_volume(volume);
}

fn begin(tx: &mut Tx<'_>, ids: &[HostVolumeId], target: NodeId, is_of_drain: bool) -> Reply {
    for id in ids {
        let Some(volume) = tx.state.host_volume(id) else { return Reply::not_found(format!("volume {id} not found")) };
        let is_listed =
            tx.state.node(&target).is_some_and(|node| node.described.host_volumes.contains_key(&volume.name));
        let listed = || is_listed.then(|| format!("node {} has a volume named {}", target.short(), volume.name));
        if let Some(why) = volume_obstacle(volume).or_else(|| target_obstacle(tx.state, volume, target)).or_else(listed)
        {
            return Reply::conflict(why);
        }
    }
    let moving = VolumeMove { id: tx.index, target, phase: MovePhase::Copying, since: tx.now, is_of_drain };
    for id in ids {
        edit(tx, id, |HostVolume { mobility, .. }| {
            mobility.leftovers.remove(&target);
            (mobility.moving, mobility.failure) = (Some(moving), None);
        });
    }
    Reply::Done
}

/// Why a volume cannot begin to move, to any node.
pub fn volume_obstacle(volume: &HostVolume) -> Option<String> {
    let name = &volume.name;
    if !volume.can_move() {
        Some(format!(
            "volume {name} cannot move, because neither \"mkdir\" nor \"loop\" has created it: export and import it"
        ))
    } else if volume.mobility.moving.is_some() {
        Some(format!("volume {name} is moving already"))
    } else {
        (volume.state != VolumeState::Ready).then(|| {
            format!("volume {name} is {} on node {}, so it cannot be copied", volume.state, volume.node_id.short())
        })
    }
}

fn target_obstacle(state: &State, volume: &HostVolume, target: NodeId) -> Option<String> {
    let Some(node) = state.node(&target) else { return Some(format!("node {target} does not exist")) };
    let name = &volume.name;
    let node_name = &node.described.name;
    let is_coming = |other: &Arc<HostVolume>| other.mobility.moving.is_some_and(|moving| moving.target == target);
    let mut namesakes = state.host_volumes().filter(|other| other.name == *name && other.id != volume.id);
    if target == volume.node_id {
        Some(format!("volume {name} is on node {node_name:?} already"))
    } else {
        let is_taken = namesakes.any(|other| other.node_id == target || is_coming(other));
        is_taken.then(|| format!("node {node_name:?} has another volume named {name}"))
    }
}

fn advance(tx: &mut Tx<'_>, id: StateIndex, step: &MoveStep) -> Reply {
    let volumes: Vec<_> = tx.state.volumes_of_move(id).cloned().collect();
    let Some(moving) = volumes.first().and_then(|volume| volume.mobility.moving) else {
        return Reply::conflict("the move has ended");
    };
    let users = tx.state.users_of_volumes(&volumes);
    match step {
        MoveStep::Stop { seed } => {
            if tx.rules >= crate::RULES_WITH_VOLUME_USERS && users.iter().any(|user| must_finish(user)) {
                return Reply::conflict("batch work that must not run twice is using the volume");
            }
            for volume in volumes.iter().filter(|_| moving.phase != MovePhase::Switching) {
                let switching = VolumeMove { phase: MovePhase::Switching, since: tx.now, ..moving };
                edit(tx, &volume.id, |volume| volume.mobility.moving = Some(switching));
            }
            let failed = failed_users(tx, &volumes);
            stop(tx, &[users, failed].concat(), *seed);
        }
        MoveStep::Switch { paths } => {
            if let Some(why) = volumes.iter().find_map(|volume| target_obstacle(tx.state, volume, moving.target)) {
                fail(tx, &volumes, moving.target, &why);
                return Reply::Done;
            }
            let placed: Option<Vec<_>> = volumes.iter().map(|volume| Some((volume, paths.get(&volume.id)?))).collect();
            let Some(placed) = placed.filter(|_| moving.phase == MovePhase::Switching && users.is_empty()) else {
                return Reply::conflict("the volume is still in use");
            };
            for (volume, path) in placed {
                let mut mobility = Mobility { moving: None, ..volume.mobility.clone() };
                mobility.leftovers.insert(volume.node_id);
                tx.rehome_volume(HostVolume { host_path: path.clone(), mobility, ..(**volume).clone() }, moving.target);
            }
        }
        MoveStep::Fail { message } => fail(tx, &volumes, moving.target, message),
    }
    Reply::Done
}

/// Whether a move must wait for a user, because it is batch work whose group allows no second attempt.
pub fn must_finish(user: &Allocation) -> bool {
    let policy = user.task_group().and_then(|group| user.job.reschedule_policy_of(group));
    user.job.is_batch() && !user.is_terminal() && !policy.is_some_and(|policy| policy.is_enabled())
}

/// The failed services that their node would run again without a link, and then on the outdated copies.
fn failed_users(tx: &Tx<'_>, volumes: &[Arc<HostVolume>]) -> Vec<Arc<Allocation>> {
    let Some(first) = volumes.first().filter(|_| tx.rules >= crate::RULES_WITH_SUCCESSION) else { return Vec::new() };
    let may_run_again = |alloc: &Allocation| {
        let policy = alloc.task_group().and_then(|group| alloc.job.reschedule_policy_of(group));
        alloc.client_status == ClientStatus::Failed
            && !alloc.job.is_batch()
            && policy.is_some_and(|policy| policy.is_enabled())
    };
    let is_user = |alloc: &Allocation| {
        tx.state.volumes_of_alloc(alloc).any(|own| volumes.iter().any(|volume| volume.id == own.id))
    };
    tx.state.allocs_of_node(&first.node_id).filter(|alloc| may_run_again(alloc) && is_user(alloc)).cloned().collect()
}

/// Their replacements wait until the volumes open again, here or on the target.
fn stop(tx: &mut Tx<'_>, users: &[Arc<Allocation>], seed: u64) {
    let mut jobs = BTreeMap::new();
    for user in users.iter().filter(|user| !user.desired.is_stop() || user.may_stand_in()) {
        // The instance of a stand-in belongs to its successor, so nothing replaces it.
        let reason = if user.may_stand_in() { StopReason::NodeTainted } else { StopReason::Migrating };
        tx.put_alloc_and_notify(Allocation {
            desired: DesiredStatus::Stop,
            stop_reason: Some(reason),
            ..(**user).clone()
        });
        tx.invalidate_plans(&user.job_key());
        jobs.insert(user.job_key(), Trigger::AllocStop);
    }
    tx.add_evals(jobs, None, seed);
}

fn fail(tx: &mut Tx<'_>, volumes: &[Arc<HostVolume>], target: NodeId, message: &str) {
    let message = format!("{message} (target: node {})", target.short());
    let failure = MoveFailure { target: Some(target), message, time: tx.now };
    for volume in volumes {
        edit(tx, &volume.id, |HostVolume { mobility, .. }| {
            mobility.leftovers.insert(target);
            (mobility.moving, mobility.failure) = (None, Some(failure.clone()));
        });
    }
}

/// Ends all moves at a restore that keeps the present volumes. Their copies stay on record, so that they are removed.
pub(super) fn cancel_moves(tx: &mut Tx<'_>) {
    let moving = tx.state.host_volumes().filter_map(|volume| Some((Arc::clone(volume), volume.mobility.moving?)));
    for (volume, moving) in moving.collect::<Vec<_>>() {
        fail(tx, &[volume], moving.target, "a backup was restored");
    }
}

/// With the volumes of a backup, only the nodes' reports show which copy is in force. So no copy is removed.
pub(super) fn forget_moves(tx: &mut Tx<'_>) {
    let at_rest = |volume: &HostVolume| Mobility { migrate: volume.mobility.migrate, ..Mobility::default() };
    let is_open = |volume: &&Arc<HostVolume>| volume.mobility != at_rest(volume);
    for id in tx.state.host_volumes().filter(is_open).map(|volume| volume.id).collect::<Vec<_>>() {
        edit(tx, &id, |volume| volume.mobility = at_rest(volume));
    }
}
