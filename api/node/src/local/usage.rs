//! The resource usage of the machine and of its allocations.

use async_trait::async_trait;
use orch_api::usage::NodeUsageReport;
use orch_api::{AllocResourceUsage, HostStats};
use orch_model::sizing::JobHistory;
use orch_model::timeline::{NodeTimeline, TimelineQuery};
use orch_model::{AllocId, JobKey};

use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait UsageReports {
    /// Measures the resource usage of an allocation, or only that of `task`.
    async fn alloc_stats(&self, alloc: AllocId, task: Option<&str>) -> Result<AllocResourceUsage, Error>;

    /// Measures the resource usage of the machine.
    async fn host_stats(&self) -> Result<HostStats, Error>;

    /// Measures all running allocations, and lists the recent requests of the node's ingress proxy.
    async fn usage(&self) -> NodeUsageReport;

    /// The past usage of a job and its children on this node; `None` if nothing was measured.
    fn usage_history(&self, job: &JobKey) -> Option<JobHistory>;

    /// The past of the machine, and of the groups that `query` names.
    fn timeline(&self, query: &TimelineQuery) -> NodeTimeline;
}
