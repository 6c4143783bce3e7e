//! Joins a namespace to the mesh. No packet for the mesh's range leaves the namespace: the relay takes it there.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::{fs, io};

use ipnet::Ipv4Net;

use crate::links::{add_local_route, index_of};
use crate::namespace;
use crate::netlink::Netlink;
use crate::table::Table;
pub use crate::table::mesh::MeshNetwork;

/// Adds the rules and the route. The namespace must have its address already.
pub fn join(namespace: &Path, network: MeshNetwork) -> io::Result<()> {
    namespace::enter(namespace, move || {
        Table::without_bridge("orch-mesh").rebuild_for_mesh(&network)?;
        add_local_route(&mut Netlink::route()?, index_of("lo")?, network.address)?;
        // Calls never leave the loopback interface, so a port can be used again at once.
        fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "1")
    })
}

/// Whether the kernel has all that the rules need, above all `tproxy`.
pub fn is_possible() -> io::Result<()> {
    let relay = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);
    let network = MeshNetwork { address: Ipv4Addr::LOCALHOST.into(), relay, open_ports: BTreeSet::new() };
    Table::without_bridge("orch-probe").try_mesh(&mut Netlink::netfilter()?, &network)
}

/// A network of this machine that overlaps `range`, so that groups in the mesh cannot reach all of it.
pub fn overlapping_route(range: Ipv4Net) -> Option<Ipv4Net> {
    overlap_in(&fs::read_to_string("/proc/thread-self/net/route").ok()?, range)
}

fn overlap_in(routes: &str, range: Ipv4Net) -> Option<Ipv4Net> {
    let networks = routes.lines().filter_map(|line| {
        let column =
            |position| Some(u32::from_str_radix(line.split_whitespace().nth(position)?, 16).ok()?.to_ne_bytes().into());
        Ipv4Net::with_netmask(column(1)?, column(7)?).ok()
    });
    // Shorter prefixes are default routes, also those of VPNs.
    networks
        .filter(|network| network.prefix_len() >= 8)
        .find(|network| range.contains(network) || network.contains(&range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_into_the_range_is_found_but_not_the_default_route() {
        let routes = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                      eth0 00000000 0100000A 0003 0 0 0 00000000\n\
                      eth1 0000720A 00000000 0001 0 0 0 00FFFFFF\n";
        assert_eq!(overlap_in(routes, "10.112.0.0/12".parse().unwrap()), "10.114.0.0/24".parse().ok());
        assert_eq!(overlap_in(routes, "10.128.0.0/12".parse().unwrap()), None);
    }
}
