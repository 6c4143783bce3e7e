//! The node: its identity, its description, and what its machine offers to tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_devices::Devices;
use orch_driver::Driver;
use orch_model::NodeId;

use crate::clock::Clock;
use crate::config::Config;
use crate::loops::Loops;
use crate::node::copies::Instance;
use crate::node::cores::Cores;
use crate::node::foreign_ports::ForeignPorts;
use crate::node::metadata::Metadata;
use crate::node::{DescriptionSender, devices, fingerprint};
use crate::session::ServerLink;

#[derive(Debug)]
pub(crate) struct ClientNode {
    pub(crate) id: NodeId,
    /// Identifies this process among agents that claim to be the same node.
    pub(crate) instance: Instance,
    pub(crate) description: DescriptionSender,
    pub(crate) metadata: Metadata,
    pub(crate) drivers: BTreeMap<String, Arc<dyn Driver>>,
    pub(crate) cores: Cores,
    pub(crate) devices: Devices,
    pub(crate) foreign_ports: ForeignPorts,
}

impl ClientNode {
    /// Keeps the description current, and tells the drivers whether a server is reachable.
    pub(super) fn spawn_loops(&self, loops: &mut Loops, config: &Config, clock: Clock, servers: &ServerLink) {
        let interval = config.devices.nvidia.fingerprint_period;
        loops.spawn(devices::watch(self.devices.clone(), interval, self.description.clone()));
        loops.spawn(self.foreign_ports.clone().publish(self.description.clone()));
        loops.spawn(fingerprint::follow_address(config.clone(), self.description.clone()));
        loops.spawn(fingerprint::watch_drivers(self.drivers.clone(), clock, self.description.clone()));
        let drivers = self.drivers.clone();
        let mut connected = servers.connected.clone();
        loops.spawn(async move {
            loop {
                let is_cut_off = connected.borrow_and_update().is_none();
                drivers.values().for_each(|driver| driver.set_cut_off(is_cut_off));
                if connected.changed().await.is_err() {
                    return;
                }
            }
        });
    }
}
