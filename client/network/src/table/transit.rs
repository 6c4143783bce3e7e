//! Keeps a machine from becoming a router for its neighbours when a bridge switches forwarding on.
//!
//! The rules name only the interfaces that exist at that moment. So programs that start later, such as Docker or a VPN, can
//! forward the packets of their own interfaces. Like the kernel's setting, the table stays until the machine restarts.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::NLM_F_EXCL;
use netlink_packet_netfilter::nftables::{InetHookNumber, MetaKey, Operator};

use super::{Family, Table, compare, drop_uninvited, equals, interface, meta, transaction};
use crate::netlink::Netlink;

/// Drops packets of the family of `address` that would pass through this machine, except those from and to `bridge`.
pub(crate) fn forbid(bridge: &str, address: IpAddr) -> io::Result<()> {
    let table = Table::without_bridge(if address.is_ipv4() { "orch-no-transit4" } else { "orch-no-transit6" });
    let (creation, flags) = table.table(true);
    let mut messages =
        vec![(creation, flags | NLM_F_EXCL), table.chain("forward", "filter", InetHookNumber::Forward, 0)];
    for link in &nix::net::if_::if_nameindex()? {
        let name = link.name().to_string_lossy();
        if name == bridge || name == "lo" {
            continue;
        }
        let from_link = [meta(MetaKey::Iifname), equals(interface(&name))];
        let to_other = [meta(MetaKey::Oifname), compare(Operator::NotEqual, interface(bridge))];
        let parts = from_link.into_iter().chain(to_other).chain(drop_uninvited());
        messages.push(table.rule("forward", Family::of(address).rule(parts)));
    }
    match transaction(&mut Netlink::netfilter()?, messages) {
        // Another program has switched forwarding off in between.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}
