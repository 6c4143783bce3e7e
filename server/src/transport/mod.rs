//! Connections between agents: gRPC channels, the RPC listener, byte streams, and HTTP tunnelled over them.

pub mod byte_stream;
pub mod channels;
pub mod connection_limit;
pub mod envelope;
pub mod http_tunnel;
pub mod listener;
pub mod open_connections;
pub mod refusals;

pub use channels::Channels;
pub(crate) use channels::{CONNECTION_WINDOW, STREAM_WINDOW};
pub use open_connections::OpenConnections;
pub use refusals::Refusals;
