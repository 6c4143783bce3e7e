//! Binds the HTTP ports, and names the process that uses a port already.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use orch_host::sockets::listening_process;
use tokio::net::{TcpListener, TcpSocket};

/// Connections that may wait to be accepted. Tokio's default of 128 is too few for bursts.
const BACKLOG: u32 = 1024;
/// Listens on `addr`. The error says what to do.
pub(super) fn bind(addr: SocketAddr) -> anyhow::Result<TcpListener> {
    listen(addr).map_err(|error| {
        let advice = "choose another with `ports { http = .. }` or `addresses { http = .. }`, or with -bind";
        match error.kind() {
            ErrorKind::AddrInUse => {
                let process = listening_process(addr).map(|process| format!(" by {process}")).unwrap_or_default();
                anyhow::anyhow!(
                    "cannot listen on {addr} for HTTP, it is in use{process}: stop that process, or {advice}"
                )
            }
            ErrorKind::AddrNotAvailable => {
                anyhow::anyhow!("cannot listen on {addr} for HTTP, this machine has no such address: {advice}")
            }
            _ => anyhow::anyhow!("cannot listen on {addr} for HTTP: {error}; {advice}"),
        }
    })
}

/// The address at which this machine reaches a listener.
pub(super) fn local_address(bound: SocketAddr) -> SocketAddr {
    let mut addr = bound;
    if bound.ip().is_unspecified() {
        addr.set_ip(if bound.is_ipv4() {
            std::net::Ipv4Addr::LOCALHOST.into()
        } else {
            std::net::Ipv6Addr::LOCALHOST.into()
        });
    }
    addr
}

pub(super) fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Otherwise connections in TIME_WAIT would block a restart of the agent.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_error_for_a_port_in_use_names_the_process() {
        let first = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let addr = first.local_addr().unwrap();
        let error = bind(addr).unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot listen on {addr} for HTTP, it is in use by ")), "{error}");
        assert!(error.contains(&format!("(pid {})", std::process::id())), "{error}");
    }
}
