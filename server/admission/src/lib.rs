//! Admission: decides whether a job may be registered in this cluster, and fills in its defaults.
//!
//! Everything here is a pure function of the job and the [`Inputs`]: a snapshot of the state, permissions, settings and the
//! time. So a handler of the HTTP API and a task of the leader admit a job in the same way.
//!
//! Only [`admit()`] makes an [`AdmittedJob`], and servers build the command that registers a job only from one. So no caller
//! can forget a check. Dry runs use [`examine`], whose result cannot be registered.
//!
//! `checks/mod.rs` lists all checks in their order, and each subject has a file beside it. Two kinds of rules are elsewhere:
//!
//! - A rule that needs only the job is in [`orch_model::admission`], so that the command line applies it, too.
//! - A rule that must hold at the commit is also in `orch_state`'s `apply`, because the snapshot here may be outdated.
//!
//! [`risks`] are the rules that only new parts of a job must meet.
//!
//! Reading order: `inputs`, `checks`, `risks`, `admit`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

pub mod risks;
pub mod standalone;
pub mod task_variables;

mod admit;
mod checks;
mod inputs;

pub use admit::{AdmittedJob, Refusal, admit};
pub use checks::{Denial, examine, permit_use_of_nodes};
pub use inputs::{Inputs, Permissions, Settings, TaskAcl};

#[cfg(test)]
mod tests;
