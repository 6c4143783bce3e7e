//! Explains the state of jobs, allocations, nodes and volumes in sentences, each with the command that helps.
//!
//! Everything here is a function of a state snapshot and the time: no async, I/O, clock or randomness. Permissions are
//! not checked here, so callers pass only what a user may see.
//!
//! | module | its sentences are shown by |
//! |---|---|
//! | `job_why` | `orch job why`, and the reason in `job status` |
//! | `alloc_why` | `orch alloc why` |
//! | `drain_preview` | the preview of a drain |
//! | `left_behind` | the commands that take a node or a job out of service |
//! | `overview` | the overview of the cluster, and the messages of notifiers |
//! | `queue` | `orch job queue` |
//! | `addresses` | `orch service routes`, and the URLs of a job |
//! | `changes` | the versions of a job, and the marks in its charts |
//! | `volumes` | `orch volume status`, and all of the above when a volume is the cause |
//!
//! [`Explainer::job`] gives the verdict on a job, and `job_why/gaps.rs` has what is expected of it.
//! Begin with `Group::explain` in `job_why/group.rs`, which collects the lines of `job why`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod addresses;
mod alloc_why;
mod audience;
mod changes;
mod command;
mod drain_preview;
mod excluded_nodes;
mod job_why;
mod left_behind;
mod outcome;
mod overview;
mod queue;
mod reasons;
mod volumes;
mod wording;

pub use addresses::Addresses;
pub use alloc_why::explain_alloc;
pub use audience::Audience;
pub use changes::{is_recent_revert, job_changes};
pub use command::command;
pub use drain_preview::explain_drain;
pub use excluded_nodes::excluded_nodes;
pub use job_why::{Explainer, without_node};
pub use left_behind::{data_of_job, data_on_node};
pub use overview::{
    Findings, NodeLoad, Severity, examined_jobs, leader_problem, node_loads, open_problem, open_until_upgraded_problem,
    problems, recovery_key_problem,
};
pub use queue::{QueueSelection, explain_queue, queue_position};
pub use volumes::csi::{attachment_wait, mount_wait, volume_wait};
pub use volumes::notices::volume_notices;
