//! The replicated state machine of the servers: tables, commands that change them, snapshots.
//!
//! [`apply()`] is a pure function of a state and a log entry, so that all servers compute the same state, live or when
//! they replay the log. Clocks, randomness, files, locks and async code don't belong here. A command that the state
//! cannot honour gets the reply [`Reply::Rejected`]. Side effects are returned as data, in [`Changes`].
//!
//! Modules in the order of their dependence, which is also a good order to read them: [`rules`], `table_list`, [`scope`], [`row`], [`instance`], [`queue`],
//! `job_change`, `proposal`, [`region_rollout`], `restore`, [`usage`], [`route_index`], `host_index`, [`declared_services`], [`fits`](mod@fits), [`state`], [`digest`], `tx`, `records`, `tables`, [`csi_fit`], [`csi_duties`], [`differences`], [`snapshot`],
//! `region_steps`, [`commands`], [`entry`], [`forwarded`], [`apply`](mod@apply), [`invariants`].
//!
//! Log and snapshots are decoded strictly: an unknown field stops the server, with the name of the version that it
//! needs.
//!
//! A state index is the log index plus a replicated base. A restored backup raises the base, so indexes never go back.
//!
//! Namespaces and node pools are records. A cluster that is upgraded from 0.1.0 gets those that its jobs, volumes and
//! nodes name, and a client that names a new pool creates it.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

#[macro_use]
mod macros;

pub mod apply;
pub mod commands;
pub mod csi_duties;
pub mod csi_fit;
pub mod declared_services;
pub mod differences;
pub mod digest;
pub mod entry;
pub mod fits;
pub mod forwarded;
pub mod instance;
pub mod invariants;
pub mod queue;
pub mod region_rollout;
pub mod route_index;
pub mod row;
pub mod rules;
pub mod scope;
pub mod snapshot;
pub mod state;
pub mod usage;

mod backlog;
mod host_index;
mod job_change;
mod mesh_addresses;
mod mesh_records;
mod proposal;
mod recent_values;
mod records;
mod region_steps;
mod restore;
mod rules_10;
mod succession;
mod system_jobs;
mod table_list;
mod tables;
mod tx;

pub use apply::{Applied, apply};
pub use commands::{Command, Committed, Rejection, RejectionKind, Reply};
pub use digest::CHECKPOINT_EVERY;
pub use entry::Entry;
pub use fits::fits;
pub use mesh_records::MAX_DOTTED_NAMES;
pub use proposal::{PROPOSAL_LIFETIME, ProposalId};
pub use row::{GroupSummary, JobRow, RecommendationRow, Submission, Submitter};
pub use rules::*;
pub use scope::{Scope, Scopes, Table};
pub use state::{Meta, State, UNSTORED_TIME};
pub use tables::nodes::must_register_again;
pub use tables::queue::{Holder, ParentLimit};
pub use tables::services::by_namespace;
pub use tables::{Garbage, GracePeriods};
pub use tx::Changes;
pub use usage::{NodeRow, RowId, UsageView};
