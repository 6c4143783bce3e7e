//! gRPC connections to other servers, one per address and purpose.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_tls::{AgentConnector, AgentTls};
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

/// Bytes that one stream may send ahead of its reader.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;

/// The same for all streams of a connection. Streams whose readers have paused, such as followed logs, must not use it up:
/// a node's session and the messages of Raft share the connection.
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 30;

/// Size limit of a gRPC message. The largest is a request with one log entry of 8 MiB; snapshots are sent in chunks.
pub const MAX_MESSAGE: usize = 24 << 20;

/// What a connection carries. Heartbeats have their own, so that they never queue behind bulk data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Raft heartbeats, read barriers and reports of silent sessions.
    Heartbeat,
    Log,
    Snapshot,
    General,
}

impl Purpose {
    /// HTTP/2 keepalive timeout. Pings queue behind bulk data, which takes long on a slow link.
    const fn ping_timeout(self) -> Duration {
        match self {
            Self::Heartbeat | Self::General => Duration::from_secs(5),
            Self::Log => Duration::from_secs(20),
            Self::Snapshot => Duration::from_secs(60),
        }
    }
}

/// Pool of connections. They connect on first use and reconnect by themselves.
#[derive(Debug)]
pub struct Channels {
    tls: Arc<AgentTls>,
    /// By address, purpose, and the server's certificate: with a new one, it leaves the others.
    open: Mutex<BTreeMap<(String, Purpose, u64), Channel>>,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error("{addr:?} is not a server address: write host:port")]
pub struct InvalidAddress {
    addr: String,
}

impl Channels {
    pub fn new(tls: Arc<AgentTls>) -> Self {
        Self { tls, open: Mutex::default() }
    }

    /// The connection to `addr` (`host:port`) for `purpose`.
    pub fn to(&self, addr: &str, purpose: Purpose) -> Result<Channel, InvalidAddress> {
        let generation = self.tls.generation();
        let mut open = self.open.lock();
        if let Some(channel) = open.get(&(addr.to_owned(), purpose, generation)) {
            return Ok(channel.clone());
        }
        open.retain(|(_, _, other), _| *other == generation);
        let endpoint = Endpoint::from_shared(format!("http://{addr}"))
            .map_err(|_| InvalidAddress { addr: addr.to_owned() })?
            .connect_timeout(Duration::from_secs(1))
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(purpose.ping_timeout())
            // Frames that cross the reset of a cancelled call count as errors, for the whole life of the connection.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let channel = endpoint.connect_with_connector_lazy(AgentConnector(Arc::clone(&self.tls)));
        open.insert((addr.to_owned(), purpose, generation), channel.clone());
        Ok(channel)
    }
}
