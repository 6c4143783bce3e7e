//! Keeps the ports open while a crashed proxy is replaced.
//!
//! Each connection of the agent begins with an exchange of descriptors: the agent sends the listening sockets of the last proxy,
//! if it has any, and the proxy answers with those that it serves. Connections that arrive without a proxy wait in the backlog.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::MAX_ENTRY_POINTS;

const ANCILLARY_BYTES: usize = rustix::cmsg_space!(ScmRights(MAX_ENTRY_POINTS));

/// Time for the other side to send its sockets.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `own` sockets, and returns those of the other side. Both are in the order of the entry points.
pub(crate) async fn exchange(stream: &UnixStream, own: &[OwnedFd]) -> io::Result<Vec<OwnedFd>> {
    stream.async_io(Interest::WRITABLE, || send(stream.as_fd(), own)).await?;
    timeout(TIMEOUT, stream.async_io(Interest::READABLE, || receive(stream.as_fd()))).await?
}

pub(crate) fn send(stream: BorrowedFd<'_>, sockets: &[OwnedFd]) -> io::Result<()> {
    let sockets: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&sockets));
    // Descriptors need a byte to travel with.
    sendmsg(stream, &[IoSlice::new(&[0])], &mut ancillary, SendFlags::NOSIGNAL)?;
    Ok(())
}

pub(crate) fn receive(stream: BorrowedFd<'_>) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); ANCILLARY_BYTES];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    // Tasks must not inherit the ports.
    if recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut ancillary, RecvFlags::CMSG_CLOEXEC)?.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut sockets = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            sockets.extend(rights);
        }
    }
    Ok(sockets)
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
