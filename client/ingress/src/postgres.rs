//! PostgreSQL's clients ask for encryption in plain text, before they name the host in the TLS handshake.

use std::io;

use orch_proxy::connect::InstanceStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The name of the protocol in ALPN. Clients that begin with TLS at once require it.
pub(crate) const PROTOCOL: &[u8] = b"postgresql";

/// The message `SSLRequest`: its length and code.
pub(crate) const TLS_REQUEST: u64 = 8 << 32 | 80_877_103;
/// The message `GSSENCRequest`, which clients with a Kerberos ticket send first.
pub(crate) const KERBEROS_REQUEST: u64 = 8 << 32 | 80_877_104;

/// Agrees to TLS if the client is one of PostgreSQL, and returns whether it is. Of other clients, nothing is read.
pub(crate) async fn accept(client: &mut TcpStream) -> io::Result<bool> {
    if takes(client, KERBEROS_REQUEST).await? {
        client.write_u8(b'N').await?;
    }
    let asks = takes(client, TLS_REQUEST).await?;
    if asks {
        client.write_u8(b'S').await?;
    }
    Ok(asks)
}

/// Reads `request` if it is the next message. Clients send its eight bytes at once.
async fn takes(client: &mut TcpStream, request: u64) -> io::Result<bool> {
    let mut next = [0; 8];
    client.peek(&mut next).await?;
    let is_next = next == request.to_be_bytes();
    if is_next {
        client.read_exact(&mut next).await?;
    }
    Ok(is_next)
}

/// Repeats the client's request to the instance that ends TLS.
pub(crate) async fn request_tls(instance: &mut InstanceStream) -> io::Result<()> {
    instance.write_u64(TLS_REQUEST).await?;
    if instance.read_u8().await? == b'S' { Ok(()) } else { Err(io::Error::other("the instance has no TLS")) }
}
