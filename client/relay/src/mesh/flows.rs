//! Datagrams between two allocations, and their way into the network of one.
//!
//! All flows of a pair share a *channel*: a connection to [`DATAGRAM_PORT`], so a new flow needs no handshake. In it, a datagram
//! is its source port, destination port and length, each in two big-endian bytes, and then its payload. The source
//! port 0 says that a port is closed, and has that port as its payload.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use orch_model::mesh::MeshIdentity;
use parking_lot::Mutex;
use socket2::Socket;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use crate::packets::{ICMP, PORT_UNREACHABLE, UDP, checksum, ip_header};

pub(crate) const DATAGRAM_PORT: u16 = 0;

/// Silence after which a flow ends.
pub(crate) const FLOW_TIMEOUT: Duration = Duration::from_secs(60);
/// Flows of one allocation, in each direction.
pub(crate) const MAX_FLOWS: usize = 16_384;
/// Datagrams that wait in one queue.
pub(crate) const QUEUE: usize = 1024;
/// Memory for the waiting datagrams of one allocation. Further ones are dropped.
const QUEUED_BYTES: usize = 4 << 20;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A datagram of a task.
#[derive(Debug)]
pub(crate) struct Datagram {
    pub(crate) source: SocketAddrV4,
    pub(crate) destination: SocketAddrV4,
    payload: Vec<u8>,
    _memory: OwnedSemaphorePermit,
}

/// The way back for the replies of a task to one caller.
#[derive(Debug, Clone)]
pub(super) struct ReplyChannel {
    pub(super) caller: Arc<MeshIdentity>,
    pub(super) queue: mpsc::Sender<Datagram>,
}

/// The datagrams of one allocation.
#[derive(Debug)]
pub(crate) struct Flows {
    /// Writes packets with any source. A UDP socket could not have the port that the task listens at.
    raw: Mutex<Option<Socket>>,
    incoming: Mutex<IncomingFlows>,
    memory: Arc<Semaphore>,
    /// Ends the channels of callers when this relay stops reading the allocation's replies, so that they move to its successor.
    pub(crate) reader_ended: Notify,
}

#[derive(Debug, Default)]
struct IncomingFlows {
    /// By the port of the task and the address of the caller, with the time of the last datagram.
    channels: HashMap<(u16, SocketAddrV4), (ReplyChannel, Instant)>,
    swept: Option<Instant>,
}

impl Default for Flows {
    fn default() -> Self {
        Self {
            raw: Mutex::default(),
            incoming: Mutex::default(),
            memory: Arc::new(Semaphore::new(QUEUED_BYTES)),
            reader_ended: Notify::new(),
        }
    }
}

impl Flows {
    pub(crate) fn set_raw_socket(&self, socket: Socket) {
        *self.raw.lock() = Some(socket);
    }

    /// `None` if too many wait already.
    pub(crate) fn queued(&self, source: SocketAddrV4, destination: SocketAddrV4, payload: &[u8]) -> Option<Datagram> {
        let bytes = u32::try_from(size_of::<Datagram>() + payload.len()).ok()?;
        let memory = Arc::clone(&self.memory).try_acquire_many_owned(bytes).ok()?;
        Some(Datagram { source, destination, payload: payload.to_vec(), _memory: memory })
    }

    /// Gives a datagram to the tasks. It is lost if the kernel's buffer is full.
    pub(crate) fn deliver(&self, source: SocketAddrV4, destination: SocketAddrV4, payload: &[u8]) {
        let Ok(length) = u16::try_from(8 + payload.len()) else { return };
        self.send(*destination.ip(), &[&udp_headers(source, destination, length), payload].concat());
    }

    /// Tells `task` that the port to which it has sent is closed.
    pub(crate) fn deliver_refusal(&self, task: SocketAddrV4, called: SocketAddrV4) {
        let body = [&[0; 4], &udp_headers(task, called, 8)[..]].concat();
        self.deliver_icmp(*called.ip(), *task.ip(), PORT_UNREACHABLE, &body);
    }

    /// `body` is what follows the checksum.
    pub(crate) fn deliver_icmp(&self, source: Ipv4Addr, destination: Ipv4Addr, kind: [u8; 2], body: &[u8]) {
        // The last byte completes an odd length, and is left over otherwise.
        let sum = checksum(&[&kind, body, &[0]].concat());
        self.send(destination, &[&ip_header(ICMP, source, destination)[..], &kind, &sum.to_be_bytes(), body].concat());
    }

    fn send(&self, destination: Ipv4Addr, packet: &[u8]) {
        if let Some(raw) = &*self.raw.lock() {
            drop(raw.send_to(packet, &SocketAddrV4::new(destination, 0).into()));
        }
    }

    /// Tells `caller` that `port` is closed, if it has sent to that.
    pub(crate) fn send_refusal(&self, port: u16, caller: SocketAddrV4) {
        let channel = self.incoming.lock().channels.get(&(port, caller)).map(|(channel, _)| channel.clone());
        let refusal = self.queued(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0), caller, &port.to_be_bytes());
        if let Some((channel, refusal)) = channel.zip(refusal) {
            drop(channel.queue.try_send(refusal));
        }
    }

    /// Notes that `caller` has sent to `port`, so that replies find their way back.
    pub(super) fn expect_replies(&self, port: u16, caller: SocketAddrV4, channel: &ReplyChannel) {
        let IncomingFlows { channels, swept } = &mut *self.incoming.lock();
        let now = Instant::now();
        if swept.is_none_or(|swept| now - swept >= SWEEP_INTERVAL) {
            *swept = Some(now);
            channels.retain(|_, (_, last)| now - *last < FLOW_TIMEOUT);
        }
        if channels.len() < MAX_FLOWS || channels.contains_key(&(port, caller)) {
            channels.insert((port, caller), (channel.clone(), now));
        }
    }

    /// `None` if the datagram is no reply.
    pub(super) fn reply_channel(&self, datagram: &Datagram) -> Option<ReplyChannel> {
        let mut incoming = self.incoming.lock();
        let (channel, last) = incoming.channels.get_mut(&(datagram.source.port(), datagram.destination))?;
        if last.elapsed() >= FLOW_TIMEOUT || channel.queue.is_closed() {
            return None;
        }
        *last = Instant::now();
        Some(channel.clone())
    }
}

/// The headers of IPv4 and of UDP, whose checksum is optional.
fn udp_headers(source: SocketAddrV4, destination: SocketAddrV4, length: u16) -> Vec<u8> {
    let mut headers = ip_header(UDP, *source.ip(), *destination.ip());
    headers.extend([source.port(), destination.port(), length, 0].map(u16::to_be_bytes).as_flattened());
    headers
}

/// The closed port, if a message in a channel is a refusal and no datagram.
pub(crate) fn refused_port(source_port: u16, payload: &[u8]) -> Option<u16> {
    if source_port == 0 { payload.first_chunk().copied().map(u16::from_be_bytes) } else { None }
}

/// Runs one end of a channel until it or `queue` is closed. `receive` gets source port, destination port and payload.
pub(crate) async fn exchange(
    channel: impl AsyncRead + AsyncWrite,
    mut queue: mpsc::Receiver<Datagram>,
    receive: impl Fn(u16, u16, &[u8]),
) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(channel);
    let write = async {
        while let Some(Datagram { source, destination, payload, _memory }) = queue.recv().await {
            let length = u16::try_from(payload.len()).map_err(io::Error::other)?;
            writer.write_all([source.port(), destination.port(), length].map(u16::to_be_bytes).as_flattened()).await?;
            writer.write_all(&payload).await?;
        }
        Ok(())
    };
    let read = async {
        let mut header = [[0; 2]; 3];
        let mut payload = Vec::new();
        loop {
            reader.read_exact(header.as_flattened_mut()).await?;
            let [source_port, destination_port, length] = header.map(u16::from_be_bytes);
            payload.resize(length.into(), 0);
            reader.read_exact(&mut payload).await?;
            receive(source_port, destination_port, &payload);
        }
    };
    tokio::select! {
        ended = write => ended,
        ended = read => ended,
    }
}
