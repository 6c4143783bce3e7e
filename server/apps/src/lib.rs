//! GitOps: decides what a source accepts, writes and shows.
//!
//! ```text
//! repository ─▶ RenderedCommit ── accept ──▶ renderings in the state ── plan ──▶ writes of jobs
//!                     │                               │
//!                     └──────── preview ◀─────────────┴── report ──▶ status
//! ```
//!
//! Everything here is a function of a state snapshot and the time. The leader (`server/src/apps`) fetches, renders and
//! proposes; it keeps nothing that its successor needs.
//!
//! Reading order: `rights`, `commit`, `health`, `orphans`, `standing`, `plan`, `preview`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

mod order;
mod rights;

mod commit;

mod health;
mod orphans;
mod standing;

mod plan;
mod preview;
mod writes;

#[cfg(test)]
mod tests;

pub use commit::{RenderRequest, RenderedCommit, accept};
pub use plan::{Plan, SecretStore, plan};
pub use preview::{JobPreview, Preview, preview};
pub use rights::{Cluster, permit_fetch};
pub use standing::{report, report_job};
