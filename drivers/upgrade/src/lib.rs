//! The driver `agent_upgrade`, whose task replaces the agent's own binary.
//!
//! As a task, an upgrade has what every rollout has: downloads, stages, and nodes that are away. The driver checks the
//! [`Release`], puts the binary into the spare one of two [`Slots`], and asks the agent to restart. The agent then
//! runs the new binary on trial, and records the result in the slots. The task starts when the binary is confirmed.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod config;
mod driver;
mod release;
mod slots;
mod starts;

pub use config::{Config, OPTIONS};
pub use driver::{NAME, RunningBinary, UpgradeDriver};
pub use release::{Release, ReleaseError, SigningKey, digest_of};
pub use slots::{Build, Setback, SlotRecord, Slots, TrialFailure};
