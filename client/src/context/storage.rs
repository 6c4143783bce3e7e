//! The volumes of the node.

use std::sync::Arc;

use orch_csi::Csi;

use crate::loops::Loops;
use crate::node::DescriptionSender;
use crate::node::volumes::{HostVolumes, upkeep};

#[derive(Debug)]
pub(crate) struct Storage {
    pub(crate) volumes: Arc<HostVolumes>,
    pub(crate) csi: Arc<Csi>,
}

impl Storage {
    pub(super) fn spawn_loops(&self, loops: &mut Loops, description: &DescriptionSender, clock: &crate::clock::Clock) {
        loops.spawn(upkeep::repeat(Arc::clone(&self.volumes), description.clone(), clock.clone()));
        loops.spawn(keep_csi(Arc::clone(&self.csi), description.clone()));
    }
}

/// Describes the CSI plugins of the node, and unmounts the volumes that are no longer used.
async fn keep_csi(csi: Arc<Csi>, description: DescriptionSender) {
    let publish = |reports: Vec<_>| {
        description.send_if_modified(|node| {
            let has_changed = node.csi_plugins != reports;
            if has_changed {
                Arc::make_mut(node).csi_plugins = reports;
            }
            has_changed
        });
    };
    tokio::join!(csi.plugins.follow(publish), csi.mounts.tidy());
}
