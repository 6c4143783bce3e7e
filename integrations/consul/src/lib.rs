//! A client of a Consul agent: registrations of services, lookups, keys, and logins with workload identities.
//!
//! [`ConsulClient`] sends one request for each call. A [`Registrar`] makes Consul's registrations equal to wanted ones.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod client;
mod double;
mod keys;
mod registrar;
mod registration;

pub use orch_http_client::{InvalidSettings, TlsSettings};

pub use self::client::{AgentFacts, CatalogEntry, ConsulClient, ConsulError, ConsulSettings, Token};
pub use self::double::ConsulDouble;
pub use self::keys::{KeyWatch, KeyWatches};
pub use self::registrar::{REPAIR_INTERVAL, Registrar};
pub use self::registration::{Check, CheckStatus, Registration, TaggedAddress, duration};
