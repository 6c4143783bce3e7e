//! Allocations that were placed while their node was on loopback, which it has left since.

use orch_api::why::{Reason, ReasonCode};
use orch_model::{Allocation, Node};

use super::group::Group;
use crate::command::command;
use crate::reasons::{Reasons, Weight};
use crate::wording::{count, verb};

impl Group<'_> {
    pub(super) fn add_loopback_notice(&self, reasons: &mut Reasons) {
        let running = self.allocs.iter().filter(|alloc| alloc.is_up() && !alloc.is_terminal());
        let left =
            running.filter(|alloc| self.state.node(&alloc.node_id).is_some_and(|node| is_left_behind(alloc, node)));
        let number = left.count();
        if number > 0 {
            let text = format!(
                "{} still {} ports on loopback, where other nodes cannot reach them",
                count(number, "allocation"),
                verb(number, "has", "have")
            );
            let command = command("job restart -reschedule", &self.job.namespace, &[self.job.id.as_str()]);
            reasons.push(Weight::Stuck, Reason { code: ReasonCode::Network, text, command, ..Reason::default() });
        }
    }
}

/// Whether the allocation has a port on a loopback address that its node no longer gives to allocations.
fn is_left_behind(alloc: &Allocation, node: &Node) -> bool {
    let offered = || node.described.resources.networks.iter().flat_map(|network| &network.addresses);
    let mut on_loopback = alloc.ports.iter().map(|port| port.address).filter(std::net::IpAddr::is_loopback);
    on_loopback.any(|address| offered().next().is_some() && offered().all(|offer| offer.address != address.to_string()))
}
