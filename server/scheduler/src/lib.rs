//! The scheduler: turns a snapshot of the state and an evaluation into a plan.
//!
//! [`schedule()`] is a pure function: the time and the seed are arguments, and placements that other workers have
//! planned but not committed come as an [`Overlay`]. The plan is a proposal: `orch_state` checks each placement again
//! when the plan is committed.
//!
//! So nothing that interleaves in the log can overcommit a node, or give a volume a writer too many: the commit checks
//! access modes and claims with the same function as the scheduler. A plan is refused as a whole if the job has changed
//! since its snapshot.
//!
//! Reading order: [`request`], [`overlay`], [`memo`], [`reconcile`], `feasible`, `rank`, `ports`, `explain`, `place`,
//! `reservation`, [`schedule`](mod@schedule), [`queue`], [`unplaced()`], [`volume_node`](mod@volume_node).

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![warn(clippy::wildcard_enum_match_arm)]

pub mod dependencies;
pub mod drain;
pub mod launches;
pub mod memo;
pub mod oracle;
pub mod overlay;
pub mod pool_size;
pub mod queue;
pub mod reconcile;
pub mod request;
pub mod schedule;
pub mod simulation;
pub mod volume_moves;
pub mod volume_node;
mod volume_users;
pub mod what_if;

mod drain_preview;
mod every_node;
mod explain;
mod feasible;
mod obstacle;
mod place;
mod points;
mod ports;
mod rank;
mod renaming;
mod reservation;
mod rollout_progress;
mod unplaced;

pub use drain::DrainStep;
pub use drain_preview::{DrainEffect, MovedVolume, SimulatedDrain, simulate_drain};
pub use feasible::missing_mesh;
pub use launches::LaunchCalendar;
pub use memo::Memo;
pub use overlay::{Lease, Overlay};
pub use place::PRIORITY_GAP;
pub use request::{Decision, Needs, Request};
pub use rollout_progress::{InstanceProgress, RolloutInstance, rollout_progress};
pub use schedule::{give_up, schedule};
pub use unplaced::unplaced;
pub use volume_node::{NoSuitableNode, VolumeRequirements, volume_node};
