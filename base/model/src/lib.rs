//! The types that all parts of orch share: jobs, nodes, allocations, evaluations and plans, with their ids and units.
//!
//! Servers, clients and the command line depend on this crate, and the replicated state is made of its types. So it has
//! no async code, I/O, clocks or randomness. Data from clients and decisions of the servers are in separate types or
//! fields, each with one writer.
//!
//! Newcomers can read the modules in this order: [`ids`], [`units`], [`time`], [`seed`], [`document`], [`job`],
//! [`admission`], [`diff`], [`node`], [`allocation`], [`deployment`], [`evaluation`], [`plan`], [`scaling`],
//! [`load`], [`operator`], [`namespace`], [`node_pool`], [`volume`], [`keyring`], [`variable`], [`enrolment`], [`acl`].

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

mod data_store;
pub mod document;
mod hash;
pub mod identity;
pub mod ids;
pub mod interpolation;
mod json_fields;
pub mod seed;
mod shared_vec;
pub mod time;

pub mod clock_steps;
pub mod units;

pub mod admission;
pub mod diff;
pub mod driver;
pub mod job;
pub mod marks;

pub mod command;
pub mod csi;
pub mod node;

pub mod allocation;
pub mod deployment;
pub mod enrolment;
pub mod error_code;
pub mod evaluation;
pub mod keyring;

pub mod acl;
pub mod acl_login;
pub mod apps;
pub mod gitops;
pub mod kv;
pub mod load;
pub mod mesh;
pub mod namespace;
mod naming;
pub mod node_pool;
pub mod notify;
pub mod operator;
pub mod plan;
pub mod progress;
pub mod queue;
pub mod quota;
pub mod region;
pub mod scaling;
pub mod service;
pub mod serving;
pub mod sizing;
pub mod timeline;
pub mod variable;
pub mod volume;

pub mod testing;

/// Another path to types that `orch-api` returns. Its users may depend on it.
#[doc(hidden)]
pub mod partition {
    pub use crate::namespace::{NamespaceSpec, Permitted};
    pub use crate::node_pool::NodePool;
}

pub use allocation::Allocation;
pub use deployment::Deployment;
pub use evaluation::Evaluation;
pub use ids::{
    AllocId, ClusterId, DeploymentId, EvalId, HostVolumeId, JobId, JobKey, JobVersionKey, Namespace, NodeId, RaftId,
    RootKeyId, StateIndex,
};
pub use job::Job;
pub use node::Node;
pub use plan::Plan;
pub use shared_vec::SharedVec;
pub use time::{Nanos, Timestamp};
pub use units::{MebiBytes, Mhz};
pub use volume::HostVolume;
