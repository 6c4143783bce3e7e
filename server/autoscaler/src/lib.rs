//! The autoscaler: from policies and load to counts. A state machine without I/O.
//!
//! [`Autoscaler`] has a `controller` for each group with a policy. A controller turns the reports of nodes into `readings`,
//! asks the `strategy` of each check for a count, and lets `pace` decide how fast to get there.
//!
//! [`sizing`] recommends CPU and memory for tasks.
//!
//! Each client keeps decaying histograms of its tasks' usage, and sends them only when a server asks. Sizing judges
//! them, both for the leader's recommendations and for explanations. Only a recommendation enters the log, and only
//! when its value has moved by a tenth.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod sizing;

mod autoscaler;
mod checks;
mod controller;
mod finishing;
mod group;
mod pace;
mod readings;
mod strategy;
mod traffic;

pub use self::autoscaler::{Action, Autoscaler, Event, ExternalQuery};
pub use self::checks::{Answers, QueryAnswer};
pub use self::group::GroupKey;
