//! The devices in the node's description.

use std::sync::Arc;
use std::time::Duration;

use orch_devices::Devices;
use orch_model::node::{DeviceGroup, NodeDescription};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use crate::node::DescriptionSender;

/// How long the agent's start waits for the devices. The driver of a GPU can take seconds.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// The devices that are found within [`START_TIMEOUT`]; [`watch`] adds others later.
pub(crate) async fn first(devices: &Devices) -> Vec<DeviceGroup> {
    let found = tokio::time::timeout(START_TIMEOUT, find(devices)).await;
    found.ok().flatten().unwrap_or_default()
}

/// Looks for devices periodically and publishes changes.
pub(crate) async fn watch(devices: Devices, interval: Duration, description: DescriptionSender) {
    loop {
        if let Some(groups) = find(&devices).await
            && description.send_if_modified(|current| update(current, groups))
        {
            info!(devices = summary(&description.borrow()), "devices changed");
        }
        tokio::time::sleep(interval).await;
    }
}

/// `None` if a plugin panicked.
async fn find(devices: &Devices) -> Option<Vec<DeviceGroup>> {
    let devices = devices.clone();
    let found = spawn_blocking(move || devices.fingerprint()).await;
    found.inspect_err(|error| warn!(%error, "cannot look for devices")).ok()
}

fn update(current: &mut Arc<NodeDescription>, groups: Vec<DeviceGroup>) -> bool {
    let changed = current.resources.devices != groups;
    if changed {
        Arc::make_mut(current).resources.devices = groups;
    }
    changed
}

/// Number of healthy devices of each model, for the log.
fn summary(node: &NodeDescription) -> String {
    let healthy = |group: &DeviceGroup| group.instances.iter().filter(|device| device.healthy).count();
    let groups = node.resources.devices.iter().map(|group| format!("{} {}", healthy(group), group.model));
    groups.collect::<Vec<_>>().join(", ")
}
