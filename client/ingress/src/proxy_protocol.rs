//! The PROXY protocol: the address of a client, before its first byte.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use proxy_header::{Error, ParseConfig, ProxiedAddress, ProxyHeader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Time for another proxy to send it.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BYTES: usize = 4096;
/// How both versions begin.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];

/// The address of the client that another proxy has passed on; `None` if it does not say.
///
/// # Errors
/// The connection breaks, or the header is invalid.
pub(crate) async fn receive(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let mut buffer = vec![0; MAX_BYTES];
    let read = async {
        let mut seen = 0;
        loop {
            let length = stream.peek(&mut buffer).await?;
            let received = buffer.get(..length).unwrap_or_default();
            let can_begin = |signature: &&[u8]| {
                let common = signature.len().min(length);
                signature[..common] == received[..common]
            };
            if length == 0 || !SIGNATURES.iter().any(can_begin) {
                return Ok((0, None));
            }
            match ProxyHeader::parse(received, ParseConfig::default()) {
                Ok((header, length)) => return Ok((length, header.proxied_address().map(|address| address.source))),
                Err(Error::BufferTooShort) if length < MAX_BYTES => {}
                Err(error) => return Err(io::Error::other(format!("invalid PROXY protocol header: {error}"))),
            }
            if length == seen {
                // The rest is on its way.
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            seen = length;
        }
    };
    // Other proxies also open connections before they need them.
    let Ok(header) = timeout(TIMEOUT, read).await else { return Ok(None) };
    let (length, client) = header?;
    stream.read_exact(buffer.get_mut(..length).unwrap_or_default()).await?;
    Ok(client)
}

/// The header for an instance.
pub(crate) fn header(version: u8, client: SocketAddr, own: SocketAddr) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // A socket for both families shows addresses of IPv4 mapped to IPv6.
    let mut ends = [client, own].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    if ends.iter().any(SocketAddr::is_ipv6) {
        // Both must be of one family.
        for end in &mut ends {
            if let IpAddr::V4(address) = end.ip() {
                end.set_ip(address.to_ipv6_mapped().into());
            }
        }
    }
    let [client, own] = ends;
    let header = ProxyHeader::with_address(ProxiedAddress::stream(client, own));
    let written = if version == 1 { header.encode_v1(&mut bytes) } else { header.encode_v2(&mut bytes) };
    written.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn addresses_are_those_of_ipv4_where_both_can_be() {
        for (client, own, expected) in [
            ("[::ffff:10.0.0.1]:1", "[::ffff:10.0.0.2]:2", "TCP4 10.0.0.1 10.0.0.2"),
            ("10.0.0.1:1", "[::ffff:10.0.0.2]:2", "TCP4 10.0.0.1 10.0.0.2"),
            ("10.0.0.1:1", "[fd00::2]:2", "TCP6 ::ffff:10.0.0.1 fd00::2"),
            ("[fd00::1]:1", "10.0.0.2:2", "TCP6 fd00::1 ::ffff:10.0.0.2"),
        ] {
            let header = header(1, client.parse().unwrap(), own.parse().unwrap()).unwrap();
            assert_eq!(String::from_utf8(header).unwrap(), format!("PROXY {expected} 1 2\r\n"));
        }
    }

    #[tokio::test]
    async fn the_client_of_another_proxy_is_known() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client: SocketAddr = "203.0.113.7:1234".parse().unwrap();
        let own = listener.local_addr().unwrap();
        let headers = [header(1, client, own).unwrap(), header(2, client, own).unwrap(), Vec::new()];
        for (bytes, expected) in headers.into_iter().zip([Some(client), Some(client), None]) {
            let mut sender = TcpStream::connect(own).await.unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            sender.write_all(&[&bytes[..], b"GET /"].concat()).await.unwrap();
            assert_eq!(receive(&mut stream).await.unwrap(), expected);
            let mut rest = [0; 5];
            stream.read_exact(&mut rest).await.unwrap();
            assert_eq!(&rest, b"GET /");
        }
    }
}
