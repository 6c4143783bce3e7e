//! Gives up allocations whose services have an address that the machine has lost for another, so that they are replaced.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_model::Allocation;
use orch_model::job::TaskGroup;
use orch_model::node::NodeDescription;
use tracing::warn;

use super::registry::Registry;
use super::runner::KillReason;
use crate::context::Context;

/// An address must be missing at two checks in a row. They take less than the default delay of a restart.
const INTERVAL: Duration = Duration::from_secs(3);

/// Never returns.
pub(super) async fn watch(context: Arc<Context>, registry: Registry) {
    let mut suspects = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let before = std::mem::take(&mut suspects);
        // Without a server, nothing would replace them.
        if context.servers.connected.borrow().is_none() {
            continue;
        }
        let node = Arc::clone(&context.node.description.borrow());
        for view in registry.running() {
            let Some(address) = lost_address(&view.alloc, &node).filter(|address| !is_on_machine(*address)) else {
                continue;
            };
            suspects.insert(view.alloc.id);
            if before.contains(&view.alloc.id)
                && let Some(runner) = &view.runner
            {
                warn!(alloc_id = %view.alloc.id, %address, "node has another address: giving up an allocation");
                runner
                    .note_problem(format!("The node no longer has the address {address}, at which the services were"));
                runner.stop(KillReason::Disconnected);
            }
        }
    }
}

/// An address of the allocation's services that the node does not offer, while it offers another to other machines.
fn lost_address(alloc: &Allocation, node: &NodeDescription) -> Option<IpAddr> {
    let offered = node.resources.networks.iter().flat_map(|network| &network.addresses);
    let offered: Vec<IpAddr> = offered.filter_map(|address| address.address.parse().ok()).collect();
    if !alloc.task_group().is_some_and(TaskGroup::has_services) || offered.iter().all(IpAddr::is_loopback) {
        return None;
    }
    let mut own = alloc.ports.iter().map(|port| port.address);
    own.find(|address| !address.is_loopback() && !address.is_unspecified() && !offered.contains(address))
}

fn is_on_machine(address: IpAddr) -> bool {
    crate::interfaces().iter().flat_map(|interface| &interface.addresses).any(|(own, _)| *own == address)
}
