//! Membership of this server in a cluster: forming, joining, watching, leaving and rejoining.

mod condition;
mod departure;
mod discovery;
pub mod divergence;
mod formation;
mod membership;
pub mod removal;
mod watch;

pub use condition::own_condition;
pub use departure::Departure;
pub use discovery::{Discovery, request_status};
pub use membership::ClusterMembership;
