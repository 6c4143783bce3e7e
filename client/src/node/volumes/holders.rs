//! Keeps two allocations of this node from writing to a volume that allows one writer.
//!
//! The servers do so for the allocations that they know. After a purge or a restore they no longer know one that is
//! still stopping.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::{AllocId, Allocation};
use tokio::sync::watch;

use super::HostVolumes;

/// The allocations that have mounted a volume for a task, and have not ended.
#[derive(Debug, Default)]
pub(super) struct Holders(watch::Sender<BTreeMap<AllocId, Arc<Allocation>>>);

impl HostVolumes {
    /// Takes all host and CSI volumes of an allocation at once. `on_wait` gets a volume with the holder that it waits for.
    pub(crate) async fn hold(&self, alloc: &Arc<Allocation>, on_wait: &(dyn Fn(&str, AllocId) + Sync)) {
        let (mut changes, mut announced) = (self.holders.0.subscribe(), None);
        loop {
            let mut rival = None;
            self.holders.0.send_if_modified(|holders| {
                if !holders.contains_key(&alloc.id) {
                    rival = holders.values().find_map(|other| Some((self.contested(alloc, other)?, other.id)));
                    holders.extend(rival.is_none().then(|| (alloc.id, Arc::clone(alloc))));
                }
                false
            });
            let Some((volume, holder)) = rival else { return };
            if announced.replace(holder) != Some(holder) {
                on_wait(&volume, holder);
            }
            let _sender_is_in_self = changes.changed().await;
        }
    }

    /// For an allocation whose tasks an earlier agent has started.
    pub(crate) fn hold_again(&self, alloc: &Arc<Allocation>) {
        if alloc.task_group().is_some_and(|group| !group.volumes.is_empty()) {
            self.holders.0.send_modify(|holders| drop(holders.insert(alloc.id, Arc::clone(alloc))));
        }
    }

    pub(crate) fn release(&self, alloc: AllocId) {
        self.holders.0.send_if_modified(|holders| holders.remove(&alloc).is_some());
    }

    /// A volume that the two cannot use together. Configured volumes have no access mode.
    fn contested(&self, one: &Allocation, other: &Allocation) -> Option<String> {
        let mut written = one.host_volumes().filter(|ask| !ask.read_only && !self.configured.contains_key(&ask.source));
        let host = written.find(|ask| {
            let mut same = other.host_volumes().filter(|it| it.source == ask.source && !it.read_only);
            same.any(|it| it.is_single_writer() || ask.is_single_writer())
        });
        let csi = || {
            one.csi_volumes()
                .find(|ask| other.csi_volumes().any(|it| it.key == ask.key && it.usage.excludes(ask.usage)))
        };
        host.map(|ask| ask.source).or_else(|| csi().map(|ask| ask.key.id))
    }
}
