//! Applications: the one place where the jobs and services of sources, Compose projects and packs are owned, ordered and pruned.
//!
//! ```text
//! commit ────── accept ──┐
//!                        ├──▶ renderings in the state ── plan ──▶ writes of jobs
//! submission ── submit ──┘               │
//!                                        ├── preview ──▶ diff
//!                                        └── report ───▶ status
//! ```
//!
//! Everything here is a function of a state snapshot and the time. The leader (`server/src/apps`) fetches, creates volumes
//! and proposes; it keeps nothing that its successor needs. A revision is checked on a copy of the state that has accepted it,
//! so its check, its dry run and the leader's plan ask the same questions.
//!
//! Reading order: `rights`, `ownership`, `data`, `check`, `commit`, `submit`, `health`, `orphans`, `services`, `plan`, `standing`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

mod intentions;
mod order;
mod ownership;
mod rights;

mod data;

mod check;
mod commit;
mod submit;

mod health;
mod orphans;
mod services;
mod standing;
mod status;

mod plan;
mod preview;
mod writes;

#[cfg(test)]
mod tests;

pub use commit::accept;
pub use data::{next_writer, volume_obstacle};
pub use ownership::{all_apps, exists};
pub use plan::{Plan, SecretStore, is_at_rest, plan};
pub use preview::{JobPreview, Preview, preview};
pub use rights::{Cluster, permit_fetch};
pub use standing::{report, report_job};
pub use status::{Detail, history, status};
pub use submit::{CheckedSubmission, Submission, SubmittedBy, submit};
