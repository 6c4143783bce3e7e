//! Kernel settings that a bridge needs.

use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

const IPV6: &str = "/proc/sys/net/ipv6/conf";

/// The file that says whether packets of this address's family are forwarded between interfaces.
pub(crate) fn forwarding(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "/proc/sys/net/ipv4/ip_forward" } else { "/proc/sys/net/ipv6/conf/all/forwarding" }
}

pub(crate) fn is_on(setting: impl AsRef<Path>) -> bool {
    fs::read_to_string(setting).is_ok_and(|text| text.trim() == "1")
}

pub(crate) fn enable_forwarding(address: IpAddr) -> io::Result<()> {
    if address.is_ipv6() {
        // A machine that forwards ignores router advertisements unless this is 2, and would lose its default route.
        let interfaces = fs::read_dir(IPV6)?.flatten().filter(|entry| entry.file_name() != "default");
        let settings = interfaces.map(|entry| entry.path().join("accept_ra"));
        settings.filter(|setting| is_on(setting)).try_for_each(|setting| fs::write(setting, "2"))?;
    }
    fs::write(forwarding(address), "1")
}

/// Makes IPv6 usable on an interface at once, without routes that allocations could advertise.
pub(crate) fn enable_ipv6(interface: &str) -> io::Result<()> {
    let switch_off = |setting| fs::write(format!("{IPV6}/{interface}/{setting}"), "0");
    ["accept_ra", "accept_dad", "disable_ipv6"].into_iter().try_for_each(switch_off)
}
