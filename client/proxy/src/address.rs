//! Keeps jobs from directing a proxy at addresses that only its machine reaches.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The addresses at which a proxy may reach instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPolicy {
    /// Whether services can be at loopback addresses, as on a machine that has no others.
    pub serves_loopback: bool,
    /// Ports of agents, which no service may stand for.
    pub denied_ports: Vec<u16>,
}

impl AddressPolicy {
    /// Where an instance is reached. Jobs can state any address: it must not be one that only this machine reaches.
    pub fn address_of(&self, address: &str, port: u16) -> Result<SocketAddr, String> {
        let ip: IpAddr = address.parse().map_err(|_| format!("its address {address:?} is not an IP address"))?;
        let canonical = ip.to_canonical();
        let is_local = match canonical {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let is_refused = is_local
            || canonical.is_unspecified()
            || canonical.is_multicast()
            || canonical.is_loopback() && !self.serves_loopback;
        if is_refused {
            return Err(format!("{address} is not an address for services"));
        }
        match port {
            0 => Err("it has no port".to_owned()),
            port if self.denied_ports.contains(&port) => Err(format!("port {port} is an agent's")),
            port => Ok(SocketAddr::new(ip, port)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_cannot_stand_for_what_only_this_machine_reaches() {
        let config = AddressPolicy { denied_ports: vec![4646], serves_loopback: false };
        for (address, port, allowed) in [
            ("10.0.0.1", 80, true),
            ("2001:db8::1", 80, true),
            ("10.0.0.1", 4646, false),
            ("127.0.0.1", 80, false),
            ("::ffff:127.0.0.1", 80, false),
            ("169.254.169.254", 80, false),
            ("0.0.0.0", 80, false),
            ("internal.example", 80, false),
            ("", 80, false),
        ] {
            assert_eq!(config.address_of(address, port).is_ok(), allowed, "{address}:{port}");
        }
    }
}
