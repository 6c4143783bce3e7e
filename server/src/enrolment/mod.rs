//! Certificates of agents: who gets one, and what it permits.

mod access;
mod announcement;
pub mod authorities;
mod own_certificate;
mod service;

pub use access::{AccessControl, RpcService, agent_id, region_of};
pub use announcement::SecurityAnnouncement;
pub use own_certificate::OwnCertificate;
pub use service::{EnrolmentService, Proof};
