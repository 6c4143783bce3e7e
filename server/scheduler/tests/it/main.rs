//! Tests of the scheduler with the real state: scenario files and property tests.

#![allow(clippy::unwrap_used, reason = "tests")]

mod attachments;
mod csi;
mod dependencies;
mod properties;
mod queue;
mod scenarios;
mod transcript;
mod volume_moves;
mod world;
