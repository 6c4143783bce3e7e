//! Services of an allocation: their addresses, health checks and status.
//!
//! [`plan`] replaces the variables in the job's services, [`monitor`] decides when checks run and what follows from their
//! results, and [`reporter`] when the servers learn of it.
//!
//! The checks belong to the runner of their allocation.

pub(crate) mod consul;
mod failure;
pub(crate) mod monitor;
pub(crate) mod plan;
pub(crate) mod reporter;
#[cfg(test)]
mod tests;

pub(crate) use self::monitor::{CheckRun, ServiceMonitor, TaskRun};
pub(crate) use self::plan::{ServicePlan, plan_services};
pub(crate) use self::reporter::StatusReporter;
