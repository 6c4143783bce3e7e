//! The networks of IPv4 to which this machine has routes.

use std::fs;

use ipnet::Ipv4Net;

/// Leaves out the default routes. Empty if the kernel does not say.
pub fn networks() -> Vec<Ipv4Net> {
    networks_in(&fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default())
}

/// One of `networks` that has addresses in common with `range`.
pub fn overlap(networks: &[Ipv4Net], range: Ipv4Net) -> Option<Ipv4Net> {
    networks.iter().copied().find(|network| range.contains(network) || network.contains(&range))
}

fn networks_in(table: &str) -> Vec<Ipv4Net> {
    let networks = table.lines().filter_map(|line| {
        let column =
            |position| Some(u32::from_str_radix(line.split_whitespace().nth(position)?, 16).ok()?.to_ne_bytes().into());
        Ipv4Net::with_netmask(column(1)?, column(7)?).ok()
    });
    // Shorter prefixes are default routes, also those of VPNs.
    networks.filter(|network| network.prefix_len() >= 8).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_into_the_range_is_found_but_not_the_default_route() {
        let routed = networks_in(
            "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
             eth0 00000000 0100000A 0003 0 0 0 00000000\n\
             eth1 0000720A 00000000 0001 0 0 0 00FFFFFF\n",
        );
        assert_eq!(overlap(&routed, "10.112.0.0/12".parse().unwrap()), "10.114.0.0/24".parse().ok());
        assert_eq!(overlap(&routed, "10.128.0.0/12".parse().unwrap()), None);
    }
}
