//! Creating, updating and deleting dynamic host volumes, and deleting claims on them.

use orch_model::ids::VolumeClaimId;
use orch_model::volume::{Mobility, VolumeState};
use orch_model::{HostVolume, HostVolumeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tables::quotas::usage_of_volume;
use crate::tx::Tx;

/// Create or update a volume.
///
/// A volume is first written as pending, to reserve its name, and again after its node has created it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PutHostVolume {
    /// Its indexes and times are ignored.
    pub volume: HostVolume,
}

impl PutHostVolume {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let new = &self.volume;
        let Some(node) = tx.state.node(&new.node_id) else {
            return Reply::not_found(format!("the node of volume {:?} does not exist: {}", new.name, new.node_id));
        };
        if tx.state.has_partitions() && tx.state.namespace(&new.namespace).is_none() {
            let name = &new.name;
            let namespace = new.namespace.as_str();
            return Reply::invalid(format!(
                "volume {name:?} is in nonexistent namespace {namespace:?}: create it with `orch namespace apply {namespace}`"
            ));
        }
        let listed = node.described.host_volumes.get(&new.name);
        if listed.is_some_and(|listed| listed.id.is_none()) {
            let node = node.described.name.clone();
            return Reply::conflict(format!("the configuration of node {node:?} already has a volume {:?}", new.name));
        }
        let same_name = tx.state.host_volumes_of_node(&new.node_id).find(|volume| volume.name == new.name);
        if let Some(other) = same_name.filter(|other| other.id != new.id) {
            let owner = if other.namespace == new.namespace {
                format!("with the ID {}", other.id)
            } else {
                let alias = orch_model::apps::volume_alias(&new.name, new.namespace.as_str());
                format!("of another namespace: applications take a volume {alias:?} in its place")
            };
            return Reply::conflict(format!("node {} already has a volume {:?}, {owner}", new.node_id, new.name));
        }
        if let Some(old) = tx.state.host_volume(&new.id) {
            let is_same = (old.node_id, &old.name, &old.namespace, &old.plugin_id)
                == (new.node_id, &new.name, &new.namespace, &new.plugin_id);
            if !is_same {
                return Reply::conflict(format!(
                    "volume {} is {:?} of node {}: its name, namespace, plugin and node cannot be changed",
                    old.id, old.name, old.node_id
                ));
            }
            if old.deleting {
                return Reply::conflict(format!("volume {} is being deleted", old.id));
            }
            if old.mobility.moving.is_some() {
                return is_moving(old);
            }
            if new.state == VolumeState::Pending && old.state != VolumeState::Pending {
                // The request was delivered twice.
                return Reply::Done;
            }
        } else if new.state != VolumeState::Pending {
            return Reply::conflict(format!("volume {} was deleted while it was being created", new.id));
        }
        let former = tx.state.host_volume(&new.id).map(|old| usage_of_volume(old)).unwrap_or_default();
        let asked = || {
            let mut usage = usage_of_volume(new);
            usage.subtract(&former);
            usage
        };
        // A volume that its node has created exists, whatever the quota says.
        let excess = tx.state.quota_excess(&new.namespace, asked);
        if let Some(excess) = excess.first().filter(|_| new.state == VolumeState::Pending) {
            return Reply::forbidden(format!(
                "the quota of namespace {:?} has run out: {excess}",
                new.namespace.as_str()
            ));
        }
        let kept = tx.state.host_volume(&new.id).map(|old| old.mobility.clone()).unwrap_or_default();
        let mobility = Mobility { migrate: new.mobility.migrate, ..kept };
        tx.put_volume(HostVolume { deleting: false, mobility, ..new.clone() });
        Reply::Done
    }
}

fn is_moving(volume: &HostVolume) -> Reply {
    Reply::conflict(format!("volume {} is moving: wait for that, or run `orch volume move -cancel`", volume.name))
}

/// Delete a volume in steps: stop new uses, let the node delete the directory, then remove the record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeleteHostVolume {
    pub id: HostVolumeId,
    pub step: DeleteStep,
}

/// A step of deleting a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeleteStep {
    /// Stop new uses. Rejected while an allocation uses the volume.
    Begin {
        /// Also delete a volume that is claimed.
        force: bool,
    },
    /// Remove the record, and the claims on the volume.
    Finish,
    /// Keep the volume, because its node could not delete it.
    Abort,
    /// Like `Finish`, if a node has not confirmed the deletion. The nodes that list the volume are marked, so that it is
    /// deleted there later instead of being listed again. Needs rules 10.
    Abandon,
}

impl DeleteHostVolume {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(volume) = tx.state.host_volume(&self.id).cloned() else {
            return Reply::not_found(format!("volume {} not found", self.id));
        };
        match self.step {
            DeleteStep::Begin { .. } if volume.mobility.moving.is_some() => return is_moving(&volume),
            DeleteStep::Begin { force } => {
                if let Some(user) = tx.state.users_of_volume(&volume).next() {
                    return Reply::conflict(format!("volume {} is in use by allocation {}", self.id, user.id));
                }
                let claim = tx.state.volume_claims().find(|claim| claim.volume_id == self.id);
                if let Some(claim) = claim.filter(|_| !force) {
                    return Reply::conflict(format!(
                        "volume {} is claimed by group {:?} of job {}: delete the claim first, or use force",
                        self.id, claim.group, claim.job
                    ));
                }
                let state = VolumeState::Unavailable;
                tx.put_volume(HostVolume { deleting: true, state, ..(*volume).clone() });
            }
            DeleteStep::Finish | DeleteStep::Abandon if !volume.deleting && volume.state != VolumeState::Pending => {
                return Reply::conflict(format!("volume {} is not being deleted", self.id));
            }
            DeleteStep::Finish => tx.remove_volume(&self.id),
            DeleteStep::Abandon => {
                tx.remove_volume(&self.id);
                tx.abandon_volume(self.id);
            }
            DeleteStep::Abort => tx.cancel_volume_deletion(&volume),
        }
        Reply::Done
    }
}

/// Delete a claim, so that the instance can use another volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeleteVolumeClaim {
    pub id: VolumeClaimId,
}

impl DeleteVolumeClaim {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if !tx.state.volume_claims().any(|claim| claim.id == self.id) {
            return Reply::not_found(format!("volume claim {} not found", self.id));
        }
        tx.remove_claims(|claim| claim.id == self.id);
        Reply::Done
    }
}
