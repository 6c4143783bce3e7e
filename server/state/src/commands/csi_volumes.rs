//! Writing and removing CSI volumes, and the owners of their data.

use std::sync::Arc;

use orch_model::csi::{CsiVolume, ExternalKey, Ownership, Topology, VolumeKey};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::csi_fit::has_one_writer;
use crate::rules::RULES_WITH_CSI_OWNERS;
use crate::state::State;
use crate::tx::Tx;

/// Write or remove a CSI volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeCsiVolume {
    /// Create or update the record. Its indexes and times are ignored. A new volume must not name the data of another
    /// namespace.
    Put(Box<CsiVolume>),
    /// Stop new uses, before the plugin is asked to delete it. Rejected while it is in use.
    BeginDelete(VolumeKey),
    /// Allow uses again, because the plugin has refused.
    AbortDelete(VolumeKey),
    /// Remove the record. With `force`, attachments are dropped without a call, unless an allocation uses them.
    Forget { key: VolumeKey, force: bool },
    /// Like `Put`, for data of any namespace. Data that its owner has deregistered passes to the volume's namespace.
    Share(Box<CsiVolume>),
    /// Like `Forget`, after the plugin has deleted the data.
    Deleted(VolumeKey),
    /// Record that a snapshot belongs to a namespace, unless it has an owner. The key has its external ID.
    ClaimSnapshot { key: VolumeKey, plugin_id: String, topologies: Vec<Topology> },
    /// Forget the owner of a snapshot that the plugin has deleted. The key has its external ID.
    ForgetSnapshot { key: VolumeKey, plugin_id: String },
}

impl ChangeCsiVolume {
    pub fn key(&self) -> &VolumeKey {
        match self {
            Self::Put(volume) | Self::Share(volume) => &volume.key,
            Self::BeginDelete(key)
            | Self::AbortDelete(key)
            | Self::Forget { key, .. }
            | Self::Deleted(key)
            | Self::ClaimSnapshot { key, .. }
            | Self::ForgetSnapshot { key, .. } => key,
        }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        self.try_apply(tx).err().unwrap_or(Reply::Done)
    }

    /// The error is the rejection.
    fn try_apply(&self, tx: &mut Tx<'_>) -> Result<(), Reply> {
        let key = self.key();
        let stored = tx.state.csi_volume(key).cloned();
        let stored = stored.ok_or_else(|| Reply::not_found(format!("volume not found: {}", key.id)));
        match self {
            Self::Put(volume) => {
                if stored.is_err() && tx.rules >= RULES_WITH_CSI_OWNERS {
                    require_own(tx.state, &volume.external_key(), key)?;
                }
                put(tx, volume)?;
            }
            Self::Share(volume) => {
                put(tx, volume)?;
                let owner = tx.state.csi_owner(&volume.external_key());
                let is_owner =
                    |alias: &CsiVolume| owner.as_ref().is_some_and(|owner| owner.namespace == alias.key.namespace);
                let registered = CsiVolume { is_known_by_external_id: true, ..(**volume).clone() };
                if !tx.state.csi_aliases(&registered).any(is_owner) {
                    tx.put_csi_owner(Arc::new(volume.ownership()));
                }
            }
            Self::AbortDelete(_) => tx.put_csi_volume(CsiVolume { deleting: false, ..(*stored?).clone() }),
            Self::BeginDelete(_) => {
                let old = stored?;
                let known_use = user_of(tx.state, key).or_else(|| attachment_of(tx.state, key));
                let any_use = known_use.or_else(|| unknown_use(tx.state, &old)).or_else(|| other_id(tx.state, &old));
                any_use.map_or(Ok(()), Err)?;
                tx.put_csi_volume(CsiVolume { deleting: true, ..(*old).clone() });
            }
            Self::Forget { force, .. } => {
                let old = stored?;
                let attached = || attachment_of(tx.state, key).filter(|_| !force);
                user_of(tx.state, key).or_else(attached).map_or(Ok(()), Err)?;
                record_owner(tx, &old);
                tx.remove_csi_volume(key);
            }
            Self::Deleted(_) => {
                let old = stored?;
                user_of(tx.state, key).or_else(|| attachment_of(tx.state, key)).map_or(Ok(()), Err)?;
                tx.record_csi_deletion(&old);
                tx.remove_csi_volume(key);
            }
            Self::ClaimSnapshot { plugin_id, topologies, .. } => {
                let snapshot = ExternalKey::snapshot(plugin_id, &key.id);
                require_own(tx.state, &snapshot, key)?;
                let namespace = key.namespace.clone();
                tx.put_csi_owner(Arc::new(Ownership { key: snapshot, namespace, topologies: topologies.clone() }));
            }
            Self::ForgetSnapshot { plugin_id, .. } => tx.remove_csi_owner(&ExternalKey::snapshot(plugin_id, &key.id)),
        }
        Ok(())
    }
}

fn put(tx: &mut Tx<'_>, volume: &CsiVolume) -> Result<(), Reply> {
    let old = tx.state.csi_volume(&volume.key);
    let is_known_by_external_id = old.map_or(tx.rules >= RULES_WITH_CSI_OWNERS, |old| old.is_known_by_external_id);
    let volume = CsiVolume { deleting: false, is_known_by_external_id, ..volume.clone() };
    rejection(tx.state, &volume).map_or(Ok(()), Err)?;
    record_owner(tx, &volume);
    tx.put_csi_volume(volume);
    Ok(())
}

/// Gives the data of a volume a record of its owner, which outlasts the volume.
fn record_owner(tx: &mut Tx<'_>, volume: &CsiVolume) {
    if tx.rules >= RULES_WITH_CSI_OWNERS {
        let owner = tx.state.csi_owner(&volume.external_key());
        tx.put_csi_owner(owner.unwrap_or_else(|| Arc::new(volume.ownership())));
    }
}

/// Rejects data that belongs to another namespace than `key` does.
fn require_own(state: &State, data: &ExternalKey, key: &VolumeKey) -> Result<(), Reply> {
    if state.csi_owner(data).is_none_or(|owner| owner.namespace == key.namespace) {
        return Ok(());
    }
    Err(Reply::conflict(format!(
        "the {data} belongs to another namespace: use another name, because plugins return the same data for the same name"
    )))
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
    let id = &key.id;
    let step = attachment.state.as_str();
    let node = attachment.node_id;
    Some(Reply::conflict(format!("volume in use: {id}, {step} on node {node}; `orch volume status` shows why")))
}

/// A plugin that does not fence cannot know that the volume is in use.
fn unknown_use(state: &State, volume: &CsiVolume) -> Option<Reply> {
    let node = state.unconfirmed_nodes().next().filter(|_| !state.is_guarded_by_storage(volume))?;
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
            let job = user.job.id.as_str();
            let needed = usage.capability;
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

/// Describes `alias` for a caller that may only know the namespace of `volume`.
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
