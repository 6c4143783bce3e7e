//! Keeps the ports open while a crashed proxy is replaced.
//!
//! Each connection of the agent begins with an exchange of descriptors: the agent sends the listening sockets of the last proxy,
//! if it has any, and the proxy answers with those that it serves. Connections that arrive without a proxy wait in the backlog.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::Duration;

use orch_proxy::link::descriptors;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::time::timeout;

/// Time for the other side to send its sockets.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `own` sockets, and returns those of the other side. Both are in the order of the entry points.
pub(crate) async fn exchange(stream: &UnixStream, own: &[OwnedFd]) -> io::Result<Vec<OwnedFd>> {
    stream.async_io(Interest::WRITABLE, || send(stream.as_fd(), own)).await?;
    timeout(TIMEOUT, stream.async_io(Interest::READABLE, || receive(stream.as_fd()))).await?
}

pub(crate) fn send(stream: BorrowedFd<'_>, sockets: &[OwnedFd]) -> io::Result<()> {
    descriptors::send(stream, &[0], sockets).map(drop)
}

pub(crate) fn receive(stream: BorrowedFd<'_>) -> io::Result<Vec<OwnedFd>> {
    Ok(descriptors::receive(stream, &mut [0])?.1)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Connects an agent and a proxy that have these sockets. Returns what each has received.
    async fn meet(agent: &[OwnedFd], proxy: &[OwnedFd]) -> (Vec<OwnedFd>, Vec<OwnedFd>) {
        let (one, other) = UnixStream::pair().unwrap();
        tokio::try_join!(exchange(&one, agent), exchange(&other, proxy)).unwrap()
    }

    #[tokio::test]
    async fn the_next_proxy_accepts_a_connection_that_arrived_without_one() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (kept, _) = meet(&[], &[listener.into()]).await;
        let client = TcpStream::connect(address).unwrap();
        let (_, mut inherited) = meet(&kept, &[]).await;
        assert_eq!(TcpListener::from(inherited.remove(0)).accept().unwrap().1, client.local_addr().unwrap());
    }
}
