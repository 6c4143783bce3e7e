//! The relay: answers the DNS questions of groups with networks of their own, and carries their calls in the mesh.
//!
//! It is a process of its own, so that tasks keep names and connections while the agent is away, and it runs only while a
//! group needs it. The agent binds each [`Listener`], in whatever network namespace, and its `keeper` passes the sockets with
//! `messages` to the unprivileged `process`. The relay follows services through the agent as the agent does through the servers.
//!
//! - `gate` keeps a task inside `connect()` until its call has an answer.
//! - `calls` is the caller's side: it resolves names, checks intentions early, and chooses an instance.
//! - `mesh` brings a connection to one allocation, encrypted between nodes. The callee's side of it has the last word.
//!
//! A caller is known by the listener at which it arrives, or by its certificate. A source address is never believed.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod calls;
mod credentials;
mod expose;
mod gate;
mod handle;
mod keeper;
mod listener;
mod mesh;
mod messages;
mod metrics;
mod names;
mod packets;
mod places;
mod process;
mod serving;
mod traffic;

pub use orch_proxy::child::ChildFaults;

pub use orch_proxy::AddressPolicy;

pub use self::credentials::{Credentials, IssuedCertificate};
pub use self::handle::RelayHandle;
pub use self::keeper::{Duties, Keeper, Member, RelayHost};
pub use self::listener::{Destination, ExposedPaths, Listener, Purpose};
pub use self::mesh::member::{MemberSpec, SidecarPort};
pub use self::mesh::socket_maker::{SOCKET_MAKER, socket_maker_main};
pub use self::messages::{Owner, RelayConfig};
pub use self::process::{CHILD, child_main};
