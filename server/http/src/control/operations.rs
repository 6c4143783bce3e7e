//! Garbage collection, the brake of the failure detector, the autoscaler, health and counters.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orch_api::scaling::PoolScaling;
use orch_api::{BrakeStatus, PartHealth};
use orch_model::scaling::AutoscalingStatus;
use orch_model::{JobKey, Timestamp};

use crate::error::Error;

/// The workers that run the scheduler on a server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Schedulers {
    /// `num_schedulers`.
    pub count: usize,
    /// Number of workers that schedule an evaluation now.
    pub busy: usize,
    /// When the server started.
    pub started: Timestamp,
}

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait Operations {
    /// Runs garbage collection now.
    async fn system_gc(&self) -> Result<(), Error>;

    /// Status of the brake that limits how many nodes are marked down at once.
    async fn brake_status(&self) -> Result<BrakeStatus, Error>;

    /// Marks the nodes that the brake holds back as down. Returns the new status.
    async fn brake_release(&self) -> Result<BrakeStatus, Error>;

    /// Sets the cluster's time to that of the servers' clocks. Returns the size of the step.
    async fn reset_clock(&self) -> Result<orch_model::Nanos, Error>;

    /// What the autoscaler sees and decides for the groups of a job. Only the leader knows.
    fn autoscaling(&self, job: &JobKey) -> Result<Vec<AutoscalingStatus>, Error>;

    /// What the autoscaler does with a node pool; `None` if it has no policy for it. Only the leader knows.
    fn pool_scaling(&self, pool: &str) -> Option<PoolScaling>;

    /// When this server has last heard of each node whose session it has.
    fn node_contacts(&self) -> Vec<orch_api::fleet::NodeContact>;

    /// How many evaluations this server schedules at a time while it leads.
    fn schedulers(&self) -> Schedulers;

    /// Changes that number until the server restarts.
    async fn set_schedulers(&self, count: usize);

    /// Health of this server.
    async fn health(&self) -> PartHealth;

    /// Counters for `agent info`, by group and name.
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>>;
}
