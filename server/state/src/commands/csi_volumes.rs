//! Writing and removing CSI volumes.

use orch_model::csi::{CsiVolume, VolumeKey};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::csi_fit::has_one_writer;
use crate::state::State;
use crate::tx::Tx;

/// Write or remove a CSI volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeCsiVolume {
    /// Create or update the record. Its indexes and times are ignored.
    Put(Box<CsiVolume>),
    /// Stop new uses, before the plugin is asked to delete it. Rejected while it is in use.
    BeginDelete(VolumeKey),
    /// Allow uses again, because the plugin has refused.
    AbortDelete(VolumeKey),
    /// Remove the record. With `force`, attachments are dropped without a call, unless an allocation uses them.
    Forget { key: VolumeKey, force: bool },
}

impl ChangeCsiVolume {
    pub fn key(&self) -> &VolumeKey {
        match self {
            Self::Put(volume) => &volume.key,
            Self::BeginDelete(key) | Self::AbortDelete(key) | Self::Forget { key, .. } => key,
        }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let key = self.key();
        match (self, tx.state.csi_volume(key).cloned()) {
            (Self::Put(volume), _) => {
                if let Some(rejection) = rejection(tx.state, volume) {
                    return rejection;
                }
                tx.put_csi_volume(CsiVolume { deleting: false, ..(**volume).clone() });
            }
            (_, None) => return Reply::not_found(format!("volume not found: {}", key.id)),
            (Self::AbortDelete(_), Some(old)) => tx.put_csi_volume(CsiVolume { deleting: false, ..(*old).clone() }),
            (Self::BeginDelete(_), Some(old)) => {
                let known_use = user_of(tx.state, key).or_else(|| attachment_of(tx.state, key));
                if let Some(rejection) =
                    known_use.or_else(|| unknown_use(tx.state, &old)).or_else(|| other_id(tx.state, &old))
                {
                    return rejection;
                }
                tx.put_csi_volume(CsiVolume { deleting: true, ..(*old).clone() });
            }
            (Self::Forget { force, .. }, Some(_)) => {
                if let Some(rejection) =
                    user_of(tx.state, key).or_else(|| attachment_of(tx.state, key).filter(|_| !force))
                {
                    return rejection;
                }
                tx.remove_csi_volume(key);
            }
        }
        Reply::Done
    }
}

// Clients match on the beginning of these texts.
fn user_of(state: &State, key: &VolumeKey) -> Option<Reply> {
    let (alloc, _) = state.csi_users(key).next()?;
    Some(Reply::conflict(format!(
        "volume in use: {}, by allocation {} of job {:?}",
        key.id,
        alloc.id,
        alloc.job.id.as_str()
    )))
}

fn attachment_of(state: &State, key: &VolumeKey) -> Option<Reply> {
    let attachment = state.attachments_of(key).next()?;
    let (id, step, node) = (&key.id, attachment.state.as_str(), attachment.node_id);
    Some(Reply::conflict(format!("volume in use: {id}, {step} on node {node}; `orch volume status` shows why")))
}

/// A plugin that does not attach cannot know that the volume is in use.
fn unknown_use(state: &State, volume: &CsiVolume) -> Option<Reply> {
    let node = state.unconfirmed_nodes().find(|_| !volume.needs_attaching)?;
    Some(Reply::conflict(format!(
        "volume in use: {}, perhaps by node {:?}, which has not reported since the restore; if that machine is off, run `orch node purge {}`",
        volume.key.id, node.described.name, node.id
    )))
}

fn rejection(state: &State, new: &CsiVolume) -> Option<Reply> {
    let VolumeKey { namespace, id } = &new.key;
    if state.namespace(namespace).is_none() {
        return Some(Reply::invalid(format!("volume {id:?} is in nonexistent namespace {:?}", namespace.as_str())));
    }
    if let Some(old) = state.csi_volume(&new.key) {
        if old.deleting {
            return Some(Reply::conflict(format!("volume {id:?} is being deleted: repeat `orch volume delete`")));
        }
        if let Some((user, usage)) = state.csi_users(&new.key).find(|(_, usage)| !new.offers(usage.capability)) {
            let (job, needed) = (user.job.id.as_str(), usage.capability);
            return Some(Reply::conflict(format!(
                "volume in use: {id}, by job {job:?}, which needs the capability {needed}"
            )));
        }
        let is_same = (&old.plugin_id, &old.external_id) == (&new.plugin_id, &new.external_id);
        if !is_same {
            return Some(Reply::conflict(format!("the plugin and external ID of volume {id:?} cannot change")));
        }
    }
    // Attachments fence a volume only under one ID.
    let needs_fence = |volume: &CsiVolume| {
        has_one_writer(volume) || state.csi_users(&volume.key).any(|(_, usage)| usage.writes && usage.is_exclusive())
    };
    let known = whereabouts(state.csi_aliases(new).find(|other| needs_fence(other) || needs_fence(new))?, new);
    Some(Reply::conflict(format!(
        "the external volume {:?} is already registered {known}: under two IDs it could get two writers",
        new.external_id
    )))
}

/// Names `alias` to someone who may only know the namespace of `volume`.
fn whereabouts(alias: &CsiVolume, volume: &CsiVolume) -> String {
    let is_near = alias.key.namespace == volume.key.namespace;
    if is_near { format!("as {:?}", alias.key.id) } else { "in another namespace".into() }
}

/// The deletion would take the data of the other ID too.
fn other_id(state: &State, volume: &CsiVolume) -> Option<Reply> {
    let known = whereabouts(state.csi_aliases(volume).next()?, volume);
    Some(Reply::conflict(format!(
        "volume in use: {}, because its data is also registered {known}; `orch volume deregister` forgets one of them",
        volume.key.id
    )))
}
