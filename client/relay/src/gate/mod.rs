//! The gate: a task's `connect()` returns only when the relay has its answer from an instance.
//!
//! A kernel completes a handshake as soon as a socket listens. So the relay's listener has one of the [`filters`], which drops each SYN,
//! and a raw socket beside it reads a copy. The relay opens the call, and then sends the [`segment`] again with a mark that
//! the filter lets pass, or answers it with a reset. A task that has given up meanwhile has sent no byte.
//!
//! The rules of the namespace know nothing of this. Without a listener, they refuse the call.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub(crate) mod filters;
mod segment;

use self::segment::{MAX_HEADER_BYTES, Segment};
use crate::mesh::stream::TaskStream as _;

/// Time for an admitted task to complete its handshake. If the listener's backlog is full, it repeats its SYN twice within it.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(4);

/// The address of a task, and the one that it has called.
type Addresses = (SocketAddr, SocketAddr);

/// The raw socket beside a listener. It has the system calls of one for UDP.
#[derive(Debug)]
pub(crate) struct SegmentSocket(UdpSocket);

impl SegmentSocket {
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(UdpSocket::from_std(socket.into())?)))
    }

    /// Drops the copies of the segments that an earlier socket has read.
    pub(crate) fn discard_received(&self) {
        while (&*SockRef::from(&self.0)).read(&mut [0; MAX_HEADER_BYTES]).is_ok() {}
    }

    async fn receive(&self) -> io::Result<Option<Segment>> {
        let mut packet = [0; MAX_HEADER_BYTES];
        let length = self.0.recv(&mut packet).await?;
        Ok(Segment::parse(&packet[..length]))
    }

    fn send(&self, segment: &Segment) {
        // If it is lost, the task repeats its SYN.
        drop(SockRef::from(&self.0).send_to(&segment.to_packet(), &segment.destination.into()));
    }
}

/// What has arrived for a handshake, and is not answered yet.
#[derive(Debug, Default)]
struct Arrivals {
    /// The task's newest SYN, with the socket that answers it.
    syn: Option<(Segment, Arc<SegmentSocket>)>,
    stream: Option<TcpStream>,
    has_reset: bool,
    /// When the first SYN and the newest have arrived.
    syn_times: Option<(Instant, Instant)>,
}

impl Arrivals {
    fn add_syn(&mut self, segment: Segment, socket: &Arc<SegmentSocket>) {
        let now = Instant::now();
        self.syn = Some((segment, Arc::clone(socket)));
        self.syn_times = Some((self.syn_times.map_or(now, |(first, _)| first), now));
    }

    /// Whether the task has stopped repeating its SYN. A `connect()` that is given up sends nothing else.
    fn is_silent(&self) -> bool {
        let Some((first, newest)) = self.syn_times else { return false };
        // The kernel at most doubles its pause, which begins with a second. Its timers may be late by an eighth.
        let longest_pause = (newest - first + Duration::from_secs(1)).mul_f32(1.25);
        newest.elapsed() > longest_pause
    }
}

/// The unfinished handshakes at one listener. They outlast its sockets, which each start of the agent replaces.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    open: Mutex<HashMap<Addresses, watch::Sender<Arrivals>>>,
}

impl Gate {
    /// Waits until a task begins another handshake.
    pub(crate) async fn next_handshake(self: &Arc<Self>, socket: &Arc<SegmentSocket>) -> io::Result<Handshake> {
        loop {
            let Some(segment) = socket.receive().await? else { continue };
            let addresses = (segment.source.into(), segment.destination.into());
            let mut open = self.open.lock();
            if segment.is_reset() {
                if let Some(arrivals) = open.get(&addresses) {
                    arrivals.send_modify(|arrivals| arrivals.has_reset = true);
                }
                continue;
            }
            if let Some(arrivals) = open.get(&addresses) {
                arrivals.send_modify(|arrivals| arrivals.add_syn(segment, socket));
                continue;
            }
            let mut first = Arrivals::default();
            first.add_syn(segment, socket);
            let arrivals = watch::Sender::new(first);
            open.insert(addresses, arrivals.clone());
            return Ok(Handshake { gate: Arc::clone(self), addresses, arrivals });
        }
    }

    /// Gives an accepted connection to the handshake that waits for it, or else returns a new one.
    ///
    /// None waits if the listener has no filter, or if another relay has admitted the task.
    pub(crate) fn take_accepted(self: &Arc<Self>, stream: TcpStream) -> Option<Handshake> {
        // `tproxy` leaves the destination as it is. A connection that was reset has no peer.
        let addresses = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
        let mut open = self.open.lock();
        if let Some(arrivals) = open.remove(&addresses) {
            arrivals.send_modify(|arrivals| arrivals.stream = Some(stream));
            return None;
        }
        let arrivals = watch::Sender::new(Arrivals { stream: Some(stream), ..Arrivals::default() });
        Some(Handshake { gate: Arc::clone(self), addresses, arrivals })
    }
}

/// A task's `connect()`. Dropping it refuses the task.
#[derive(Debug)]
pub(crate) struct Handshake {
    gate: Arc<Gate>,
    addresses: Addresses,
    arrivals: watch::Sender<Arrivals>,
}

impl Handshake {
    /// The address that the task has called, if that is of IPv4.
    pub(crate) const fn called(&self) -> Option<SocketAddrV4> {
        match self.addresses.1 {
            SocketAddr::V4(called) => Some(called),
            SocketAddr::V6(_) => None,
        }
    }

    /// Whether the task has given up its `connect()`, or was accepted early and has closed its connection since.
    pub(crate) fn has_hung_up(&self) -> bool {
        let arrivals = self.arrivals.borrow();
        match &arrivals.stream {
            Some(stream) => orch_host::sockets::has_hung_up(stream.as_raw_fd()),
            None => arrivals.is_silent(),
        }
    }

    /// Lets the task's `connect()` succeed. `None` if the task has given up.
    pub(crate) async fn accept(self) -> Option<TcpStream> {
        let deadline = Instant::now() + ACCEPT_TIMEOUT;
        let mut changes = self.arrivals.subscribe();
        loop {
            let Arrivals { syn, stream, has_reset, .. } = self.take_arrivals();
            if stream.is_some() {
                return stream;
            }
            if let Some((syn, socket)) = syn {
                socket.send(&syn);
            } else if has_reset {
                // The kernel's answer for a socket that is closed.
                return None;
            }
            timeout_at(deadline, changes.changed()).await.ok()?.ok()?;
        }
    }

    fn take_arrivals(&self) -> Arrivals {
        let mut taken = Arrivals::default();
        self.arrivals.send_if_modified(|arrivals| {
            taken = std::mem::take(arrivals);
            false
        });
        taken
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        let mut open = self.gate.open.lock();
        // After its connection was accepted, another handshake may have these addresses.
        if open.get(&self.addresses).is_some_and(|arrivals| arrivals.same_channel(&self.arrivals)) {
            open.remove(&self.addresses);
        }
        drop(open);
        let arrivals = self.take_arrivals();
        // A silent task gets no refusal. If only its SYNs were lost, the next begins a new handshake.
        let is_silent = arrivals.is_silent();
        if let Some(stream) = arrivals.stream {
            stream.reset();
        } else if !is_silent && let Some((syn, socket)) = arrivals.syn {
            socket.send(&syn.refusal());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_has_given_up_when_it_misses_a_repetition_of_its_syn() {
        let first = Instant::now();
        let mut arrivals = Arrivals { syn_times: Some((first, first)), ..Arrivals::default() };
        for pause in [1, 2, 4, 8] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            assert!(!arrivals.is_silent(), "{pause}");
            arrivals.syn_times = Some((first, Instant::now()));
        }
        tokio::time::advance(Duration::from_secs(21)).await;
        assert!(arrivals.is_silent());
    }
}
