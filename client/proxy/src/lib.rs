//! The code that the ingress and the relay share: passing traffic on to the instances of a service, in a child of the agent.
//!
//! - [`dispatch`] is the place to begin: one loop chooses an instance, retries, and holds requests for a sleeping service.
//! - [`backend`] balances between instances, and [`meter`] counts their traffic for the autoscaler.
//! - [`http1`] and [`http2`] are the clients for instances, with the TLS settings of a [`transport`]. They send a request's
//!   [`body`], and open every connection through [`connect`].
//! - [`headers`] and [`response`] prepare what is passed on. [`mesh`] is the way from the ingress to the relay.
//! - [`child`] starts the process and keeps it running, and a [`link`] carries the messages between it and the agent.
//!
//! This crate knows no routes, middlewares or listeners. Its code runs for every proxied request, so count each allocation
//! and lock that you add.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod address;
pub mod backend;
pub mod body;
pub mod child;
pub mod connect;
pub mod cut;
pub mod dispatch;
pub mod headers;
pub mod http1;
pub mod http2;
pub mod link;
pub mod mesh;
pub mod meter;
pub mod response;
pub mod transport;
pub mod unreachable;

pub use self::address::AddressPolicy;

/// A map that each request looks into. Clients cannot choose its keys, so a cheap hash is safe.
pub type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
