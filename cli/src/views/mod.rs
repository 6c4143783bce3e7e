//! How API objects look in the output of several commands.

pub(crate) mod allocations;
pub(crate) mod autoscaling;
pub(crate) mod charts;
pub(crate) mod deployments;
pub(crate) mod fleet;
pub(crate) mod job_health;
pub(crate) mod jobs;
pub(crate) mod nodes;
pub(crate) mod placement;
pub(crate) mod reasons;
pub(crate) mod routes;
pub(crate) mod sizes;
