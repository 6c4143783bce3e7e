//! The addresses of a node at which ports are given out.

use std::net::{IpAddr, Ipv4Addr};

use super::DEFAULT_HOST_NETWORK;
use crate::node::{NodeAddress, NodeDescription};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The attribute with the machine's addresses beside the node's own and those of its host networks, with commas in between.
pub const FURTHER_ADDRESSES_ATTRIBUTE: &str = "unique.network.further-addresses";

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
        let further = chosen.filter(|chosen| self.has_further_address(*chosen));
        reported.filter(is_chosen).chain(localhost).chain(further)
    }

    fn has_further_address(&self, address: IpAddr) -> bool {
        let Some(listed) = self.attributes.get(FURTHER_ADDRESSES_ATTRIBUTE) else { return false };
        listed.split(',').any(|text| text.parse() == Ok(address))
    }

    fn is_default_address(&self, address: IpAddr) -> bool {
        self.port_addresses(DEFAULT_HOST_NETWORK).any(|default| default == address)
    }

    /// Whether two ports with the same number at these addresses collide.
    ///
    /// Ports without a host network are open at `127.0.0.1` too, unless the node reports that address as one of its own.
    pub fn ports_collide(&self, one: IpAddr, other: IpAddr) -> bool {
        if one == other || ((one == LOCALHOST || other == LOCALHOST) && !self.reports_localhost()) {
            return true;
        }
        // A port at the default address may stand for all addresses.
        (self.has_further_address(one) && self.is_default_address(other))
            || (self.has_further_address(other) && self.is_default_address(one))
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
