//! Notifiers: decides which messages go out, and writes them.
//!
//! ```text
//! state ── survey ──▶ problems ── Watch ──▶ alerts, queued in the state ── Message ──▶ the body of a request
//! ```
//!
//! Everything here is a function of a state snapshot and the time. The leader (`server/src/leader/tasks/notifications.rs`)
//! proposes and sends.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

mod formats;
mod message;
mod survey;
mod watch;

pub use message::{Message, Sender};
pub use survey::{mark_removed, survey};
pub use watch::Watch;
