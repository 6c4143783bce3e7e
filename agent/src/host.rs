//! Facts about this machine, from which the configuration takes its defaults.

use std::net::{IpAddr, UdpSocket};

use orch_config::Host;

use crate::VERSION;

pub(super) fn facts() -> Host {
    Host {
        hostname: orch_client::hostname(),
        address: address(),
        interfaces: orch_client::interfaces(),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        version: VERSION.to_owned(),
        env: std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
        // Short, because the path of a socket has at most 107 bytes, and each task has one below this directory.
        scratch_dir: std::env::temp_dir().join(format!("orch-dev-{:08x}", uuid::Uuid::new_v4().as_fields().0)),
    }
}

/// The source address of packets to other networks; `None` if there is no route. Sends nothing.
fn address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    // Connecting a UDP socket only looks up the route. The address is reserved for documentation (RFC 5737).
    socket.connect("192.0.2.1:9").ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(ip)
}
