//! Datagrams between two allocations, and their way into the network of one.
//!
//! All flows of a pair share a *channel*: a connection to [`DATAGRAM_PORT`], so a new flow needs no handshake. In it, a datagram
//! is its source port, destination port and length, each in two big-endian bytes, and then its payload.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use orch_model::mesh::MeshIdentity;
use parking_lot::Mutex;
use socket2::Socket;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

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
        // IPv4 without options, a TTL of 64, UDP. The kernel fills in length, ID and checksum; UDP's checksum is optional.
        let ip = [0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0];
        let udp = [source.port(), destination.port(), length, 0].map(u16::to_be_bytes);
        let packet = [&ip[..], &source.ip().octets(), &destination.ip().octets(), udp.as_flattened(), payload].concat();
        if let Some(raw) = &*self.raw.lock() {
            drop(raw.send_to(&packet, &destination.into()));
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
