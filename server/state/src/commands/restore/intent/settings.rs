//! The settings of the cluster, its partitions, notifiers, and the registrations of CSI volumes.

use std::sync::Arc;

use orch_model::csi::CsiVolume;
use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::notify::Notifier;
use orch_model::quota::Quota;

use crate::commands::{SetAutopilot, SetSchedulerConfig};
use crate::state::State;
use crate::tx::Tx;

/// The settings of scheduler and autopilot. All else in it is a fact, such as that the cluster is secured.
pub(super) fn meta(tx: &mut Tx<'_>, backup: &State) {
    let saved = backup.meta();
    if tx.state.meta().scheduler != saved.scheduler {
        SetSchedulerConfig { config: saved.scheduler.clone(), check_index: None }.apply(tx);
    }
    if tx.state.meta().autopilot == saved.autopilot {
        return;
    }
    if let Some(stored) = saved.autopilot {
        SetAutopilot { config: stored.config, check_index: None }.apply(tx);
    } else {
        Arc::make_mut(&mut tx.state.meta).autopilot = None;
        tx.touch_scheduler_config();
    }
}

pub(super) fn namespaces(tx: &mut Tx<'_>, backup: &State) {
    for saved in backup.namespaces() {
        if tx.state.namespace(&saved.name) != Some(saved) {
            tx.put_namespace(NamespaceSpec::clone(saved));
        }
    }
    // A backup of old rules has no records of them.
    tx.create_named_namespaces_and_pools();
}

pub(super) fn node_pools(tx: &mut Tx<'_>, backup: &State) {
    for (name, saved) in &backup.node_pools {
        if tx.state.node_pool(name) != Some(saved) {
            tx.put_node_pool(NodePool::clone(saved));
        }
    }
}

pub(super) fn quotas(tx: &mut Tx<'_>, backup: &State) {
    for (name, saved) in &backup.quotas {
        if tx.state.quota(name) != Some(saved) {
            tx.put_quota(Quota::clone(saved));
        }
    }
}

/// A notifier that is in both states stays as it is: its former URL may have leaked, and its messages were sent.
pub(super) fn notifiers(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    for own in present.notifiers().filter(|own| backup.notifier(&own.key).is_none()) {
        tx.remove_notifier(&own.key);
    }
    for saved in backup.notifiers().filter(|saved| present.notifier(&saved.key).is_none()) {
        tx.put_notifier(Notifier::clone(saved));
    }
}

/// Registers again the CSI volumes that were deregistered since the backup. Present ones stay, because their disks exist.
pub(super) fn csi_volumes(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    for saved in backup.csi_volumes() {
        if present.csi_volume(&saved.key).is_none() && present.may_register_again(saved) {
            tx.put_csi_volume(CsiVolume::clone(saved));
        }
    }
}
