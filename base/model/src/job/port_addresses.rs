//! The addresses of a node at which ports are given out.

use std::net::{IpAddr, Ipv4Addr};

use super::DEFAULT_HOST_NETWORK;
use crate::node::{NodeAddress, NodeDescription};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

impl NodeDescription {
    /// The addresses that a port with this `host_network` may get.
    ///
    /// A port for `0.0.0.0` is given out at the default address, and the client opens it at the others. No address leads
    /// into a named host network, because its operator decides who uses it.
    pub fn port_addresses<'a>(&'a self, host_network: &'a str) -> impl Iterator<Item = IpAddr> + use<'a> {
        let chosen = host_network.parse::<IpAddr>().ok();
        let alias = if chosen.is_some() { DEFAULT_HOST_NETWORK } else { host_network };
        let is_chosen =
            move |address: &IpAddr| chosen.is_none_or(|chosen| chosen == *address || chosen.is_unspecified());
        let reported = self.addresses().filter(move |address| address.alias == alias).filter_map(parsed);
        let localhost = chosen.filter(|chosen| *chosen == LOCALHOST && !self.reports_localhost());
        reported.filter(is_chosen).chain(localhost)
    }

    /// Whether two ports with the same number at these addresses collide.
    ///
    /// Ports without a host network are open at `127.0.0.1` too, unless the node reports that address as one of its own.
    pub fn ports_collide(&self, one: IpAddr, other: IpAddr) -> bool {
        one == other || (one == LOCALHOST || other == LOCALHOST) && !self.reports_localhost()
    }

    fn reports_localhost(&self) -> bool {
        self.addresses().filter_map(parsed).any(|address| address == LOCALHOST)
    }

    fn addresses(&self) -> impl Iterator<Item = &NodeAddress> {
        self.resources.networks.iter().flat_map(|network| &network.addresses)
    }
}

fn parsed(address: &NodeAddress) -> Option<IpAddr> {
    address.address.parse().ok()
}
