//! Connections to the external hosts of standalone services.
//!
//! The relay connects from the node's own network, and the owner of a name can change its addresses at any time. So each
//! connection resolves the name, checks the addresses, and uses exactly those.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::mesh::{DEFAULT_PORT, Ipv4Net, is_outside_address};
use orch_proxy::AddressPolicy;
use orch_proxy::connect::{ByteStream, Dialer, open_stream};
use tokio::net::TcpStream;

use super::caller::Caller;

#[derive(Debug, Clone)]
pub(super) struct ExternalHost {
    pub(super) caller: Arc<Caller>,
    pub(super) host: String,
    pub(super) port: u16,
    /// Of the mesh.
    pub(super) range: Ipv4Net,
}

impl ExternalHost {
    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        let mut failure = io::Error::other("it has no address");
        for address in self.look_up().await? {
            if !is_permitted(address, self.range, &self.caller.context.addresses) {
                let problem = format!("{} leads to {address}, which is no address for an external service", self.host);
                self.caller.report(format!("A call was refused, because {problem}"));
                failure = io::Error::other(problem);
                continue;
            }
            match open_stream(&address.to_string()).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = self.host.parse() {
            return Ok(vec![SocketAddr::new(ip, self.port)]);
        }
        let permit = self.caller.context.external_lookups.take(&self.caller.viewpoint().identity.namespace).await;
        let address = (self.host.clone(), self.port);
        // The thread keeps the permit, because a lookup cannot be cancelled.
        let found = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            address.to_socket_addrs()
        });
        Ok(found.await??.collect())
    }
}

fn is_permitted(address: SocketAddr, range: Ipv4Net, policy: &AddressPolicy) -> bool {
    let is_in_mesh = matches!(address.ip().to_canonical(), IpAddr::V4(ip) if range.contains(&ip));
    let is_of_agent = address.port() == DEFAULT_PORT || policy.denied_ports.contains(&address.port());
    is_outside_address(address.ip()) && !is_in_mesh && !is_of_agent
}

#[async_trait]
impl Dialer for ExternalHost {
    async fn dial(&self, _: Duration) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(self.connect().await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_external_host_leads_to_no_local_address_and_no_agent_even_on_a_dev_agent() {
        let policy = AddressPolicy { serves_loopback: true, denied_ports: vec![4646] };
        let permits = |address: &str| is_permitted(address.parse().unwrap(), "10.112.0.0/12".parse().unwrap(), &policy);
        assert!(permits("192.0.2.1:5432") && permits("[2001:db8::1]:80"));
        for address in [
            "127.0.0.1:80",
            "[::1]:80",
            "0.0.0.0:80",
            "169.254.0.1:80",
            "[fe80::1]:80",
            "10.112.0.9:80",
            "[::ffff:10.112.0.9]:80",
            "192.0.2.1:4646",
            "192.0.2.1:4650",
        ] {
            assert!(!permits(address), "{address}");
        }
    }
}
