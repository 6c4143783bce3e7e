//! The relay: answers the DNS questions of groups with networks of their own, and connects them with their upstreams.
//!
//! It is a process of its own, so that tasks keep names and connections while the agent is away, and it runs only while a
//! group needs it. The agent binds each [`Listener`], in whatever network namespace, and its `keeper` passes the sockets with
//! `messages` to the unprivileged `process`. The relay follows services through the agent as the agent does through the servers.
//!
//! An `upstream` chooses an instance. If that has a sidecar, the `mesh` carries the connection, encrypted between nodes.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod credentials;
mod keeper;
mod listener;
mod mesh;
mod messages;
mod names;
mod process;
mod upstream;

pub use orch_proxy::AddressPolicy;

pub use self::credentials::{Credentials, IssuedCertificate};
pub use self::keeper::{Duties, Keeper, Member};
pub use self::listener::{Destination, Listener, Purpose};
pub use self::mesh::socket_maker::{SOCKET_MAKER, socket_maker_main};
pub use self::process::{CHILD, child_main};
