//! Joins a namespace to the mesh. No packet for the mesh's range leaves the namespace: the relay takes it there.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::{fs, io};

use crate::links::add_loopback_route;
use crate::namespace;
use crate::netlink::Netlink;
use crate::table::Table;
pub use crate::table::mesh::MeshNetwork;

/// Adds the rules and the route. The namespace must have its address already.
pub fn join(namespace: &Path, network: MeshNetwork) -> io::Result<()> {
    namespace::enter(namespace, move || {
        Table::without_bridge("orch-mesh").rebuild_for_mesh(&network)?;
        add_loopback_route(&mut Netlink::route()?, network.address)?;
        // Lets tasks without privileges use `ping`, as Docker does. Where the kernel refuses the range, they need `NET_RAW`.
        drop(fs::write("/proc/sys/net/ipv4/ping_group_range", "0 2147483647"));
        // Calls never leave the loopback interface, so a port can be used again at once.
        fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "1")
    })
}

/// Whether the kernel has all that the rules need, above all `tproxy`.
pub fn is_possible() -> io::Result<()> {
    let relay = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);
    let network = MeshNetwork {
        address: Ipv4Addr::LOCALHOST.into(),
        relay,
        relay_mark: 1,
        bridge_address: Ipv4Addr::LOCALHOST,
        open_ports: BTreeSet::new(),
        is_internal: true,
    };
    Table::without_bridge("orch-probe").try_mesh(&mut Netlink::netfilter()?, &network)
}
