//! The token that an agent on this machine keeps for its owner.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orch_api::client::Address;
use orch_host::local_secret::{self, LocalSecret};

/// The token of the agent at `address`, if that is on this machine and this user may read its file.
///
/// If there is one, `localhost` becomes the agent's address: another user could listen on the name's other addresses.
pub(crate) fn find(address: &mut Address) -> Option<LocalSecret> {
    let Address::Tcp { host, port } = address else { return None };
    let ip: IpAddr = if host == "localhost" { Ipv4Addr::LOCALHOST.into() } else { host.parse().ok()? };
    let found = local_secret::find(SocketAddr::new(ip, *port))?;
    *host = ip.to_string();
    Some(found)
}
