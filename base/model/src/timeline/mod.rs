//! The past of groups and machines: CPU, memory, restarts and requests over time.
//!
//! Each node keeps its own [`Series`], and servers sum them for each request. No history enters the Raft log.

mod latency;
mod series;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::latency::{Latencies, LatencyDigest};
pub use self::series::{Activity, Series, Slot, Tier};
use crate::job::Job;
use crate::service::ServiceRegistration;
use crate::time::{Nanos, Timestamp};

/// The length of the slots of a chart. Slots begin at multiples of it, so those of all nodes line up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    #[default]
    Fine,
    Medium,
    Coarse,
}

impl Resolution {
    pub const ALL: [Self; 3] = [Self::Fine, Self::Medium, Self::Coarse];

    pub const fn seconds(self) -> u32 {
        match self {
            Self::Fine => 30,
            Self::Medium => 600,
            Self::Coarse => 3600,
        }
    }

    /// The number of slots that are kept: an hour, a day and a week.
    pub const fn slots(self) -> u32 {
        match self {
            Self::Fine => 120,
            Self::Medium => 144,
            Self::Coarse => 168,
        }
    }

    pub const fn retention(self) -> Nanos {
        self.start_of(self.slots()).since(Timestamp::NONE)
    }

    /// The finest resolution that reaches back for `period`.
    pub fn covering(period: Nanos) -> Option<Self> {
        Self::ALL.into_iter().find(|resolution| period <= resolution.retention())
    }

    /// The number of the slot that contains `time`.
    pub fn slot_at(self, time: Timestamp) -> u32 {
        u32::try_from(time.0 / Nanos::from_secs(self.seconds().into()).0).unwrap_or(0)
    }

    pub const fn start_of(self, slot: u32) -> Timestamp {
        Timestamp(Nanos::from_secs(slot as i64 * self.seconds() as i64).0)
    }
}

/// The group that a series belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct GroupId {
    pub namespace: String,
    /// The job that a user has submitted: launched and dispatched jobs count for their first ancestor.
    pub job: String,
    /// The job's create index, which tells it from a purged job with the same ID. 0 for children, whose nodes do not know
    /// the index of the ancestor.
    pub created: u64,
    pub name: String,
}

impl GroupId {
    pub fn new(job: &Job, group: &str) -> Self {
        Self {
            namespace: job.namespace.to_string(),
            job: job.submitted_id().to_owned(),
            created: if job.parent_id.is_empty() && !job.is_template() { job.create_index.0 } else { 0 },
            name: group.to_owned(),
        }
    }

    pub fn of_instance(instance: &ServiceRegistration) -> Self {
        Self {
            namespace: instance.namespace.clone(),
            job: instance.job_id.clone(),
            created: instance.job_create_index,
            name: instance.task_group.clone(),
        }
    }

    pub fn is_in_job_of(&self, other: &Self) -> bool {
        (&self.namespace, &self.job, self.created) == (&other.namespace, &other.job, other.created)
    }
}

/// Requests that a proxy has carried to a group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct GroupRequests {
    pub group: GroupId,
    /// The version of the job that has answered; `None` if no instance has, or the proxy does not know.
    pub version: Option<u64>,
    /// Those with a status from 500.
    pub errors: u32,
    pub latencies: Latencies,
}

/// A server's question to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimelineQuery {
    /// A group, or with an empty name all groups of its job. `None` asks only for the machine.
    pub groups: Option<GroupId>,
    pub resolution: Resolution,
    pub first_slot: u32,
}

/// A node's answer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeTimeline {
    /// The whole machine. A missing slot is a time in which the agent did not run.
    pub machine: Vec<Slot>,
    /// The used part of its disk, in `kib_seconds`. Only for a query about the machine.
    pub disk: Vec<Slot>,
    pub groups: Vec<GroupTimeline>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupTimeline {
    pub name: String,
    pub slots: Vec<Slot>,
    /// The fine slots of the last minutes with the requests of one version of the job.
    pub versions: Vec<(u64, Vec<Slot>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_gets_the_finest_resolution_that_is_kept_for_so_long() {
        let covering = |seconds| Resolution::covering(Nanos::from_secs(seconds));
        assert_eq!([covering(3600), covering(3601)], [Some(Resolution::Fine), Some(Resolution::Medium)]);
        assert_eq!([covering(7 * 86_400), covering(7 * 86_400 + 1)], [Some(Resolution::Coarse), None]);
    }
}
