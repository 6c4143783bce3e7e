//! The connection to one sink.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, lookup_host};
use tokio::sync::mpsc;

use super::{Protocol, Sink};
use crate::losses::{SinkLog, count_dropped};

/// Size of a datagram that is not fragmented on common networks. A longer line is sent alone.
pub(super) const MAX_DATAGRAM: usize = 1400;

/// Time to connect and to send the lines of one interval.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A name is resolved again after this time, because datagrams to an abandoned address may cause no error.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);

/// An outage has ended after this time without an error. The first datagram of a new socket always seems to arrive.
const STABLE_AFTER: Duration = Duration::from_secs(10);

enum Socket {
    Udp(UdpSocket),
    Unix(UnixDatagram),
    Tcp(TcpStream),
}

/// Sends each batch of lines once. After an error it connects again for the next batch.
pub(super) async fn send_all(sink: Sink, mut batches: mpsc::Receiver<String>) {
    let name = sink.protocol.name();
    let mut outages = SinkLog::new(name);
    let mut connection = None;
    let mut failed_at = Instant::now();
    while let Some(lines) = batches.recv().await {
        let sent = tokio::time::timeout(TIMEOUT, send(&sink, connection.take(), &lines)).await;
        match sent.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(kept) => connection = Some(kept),
            Err(error) => {
                failed_at = Instant::now();
                outages.failed(&format_args!("{}: {error}", sink.address));
                count_dropped(name, lines.lines().count());
            }
        }
        if connection.is_some() && failed_at.elapsed() > STABLE_AFTER {
            outages.succeeded();
        }
    }
}

async fn send(sink: &Sink, connection: Option<(Socket, Instant)>, lines: &str) -> io::Result<(Socket, Instant)> {
    let (mut socket, opened) = match connection {
        Some((socket, opened)) if !matches!(socket, Socket::Udp(_)) || opened.elapsed() < RESOLVE_INTERVAL => {
            (socket, opened)
        }
        Some(_) | None => (connect(sink).await?, Instant::now()),
    };
    match &mut socket {
        Socket::Tcp(stream) => stream.write_all(lines.as_bytes()).await?,
        Socket::Udp(socket) => {
            for datagram in datagrams(lines) {
                socket.send(datagram.as_bytes()).await?;
            }
        }
        Socket::Unix(socket) => {
            for datagram in datagrams(lines) {
                socket.send(datagram.as_bytes()).await?;
            }
        }
    }
    Ok((socket, opened))
}

async fn connect(Sink { protocol, address }: &Sink) -> io::Result<Socket> {
    if *protocol == Protocol::Statsite {
        return Ok(Socket::Tcp(TcpStream::connect(address).await?));
    }
    if let Some(path) = address.strip_prefix("unix://") {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        return Ok(Socket::Unix(socket));
    }
    // IPv4 first: `localhost` has both kinds of address, and sinks listen on 127.0.0.1.
    let peer = lookup_host(address).await?.min_by_key(SocketAddr::is_ipv6);
    let peer = peer.ok_or_else(|| io::Error::other("the name has no address"))?;
    let local: SocketAddr =
        if peer.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(peer).await?;
    Ok(Socket::Udp(socket))
}

/// Splits lines into datagrams of whole lines.
pub(super) fn datagrams(mut lines: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let mut ends = lines.match_indices('\n').map(|(at, _)| at + 1);
        let first = ends.next()?;
        let (datagram, rest) = lines.split_at(ends.take_while(|end| *end <= MAX_DATAGRAM).last().unwrap_or(first));
        lines = rest;
        Some(datagram)
    })
}
