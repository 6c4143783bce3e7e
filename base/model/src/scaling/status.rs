//! What the autoscaler sees and decides, for users.

use orch_go_json::GoJson;

use crate::time::Timestamp;

/// The last evaluation of a group's policy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AutoscalingStatus {
    /// Name of the group.
    pub group: String,
    /// The group's count.
    pub count: u32,
    /// Number of its instances that are ready.
    pub ready: u32,
    /// The policy's lower bound.
    pub min: u32,
    /// The policy's upper bound.
    pub max: u32,
    /// The count that the checks ask for together; `null` before the first evaluation.
    pub recommendation: Option<u32>,
    /// What the autoscaler does, or why it waits.
    pub summary: String,
    /// The results of the checks.
    pub checks: Vec<CheckStatus>,
    /// Count and load of the last ten minutes, oldest first. A new leader begins anew.
    pub history: Vec<HistoryPoint>,
}

/// The last result of a check.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CheckStatus {
    /// Name of the check.
    pub name: String,
    /// Its query; empty if it has none.
    pub query: String,
    /// The newest value of the query.
    pub reading: Option<f64>,
    /// The count that it asks for; `null` if it has no say.
    pub recommendation: Option<u32>,
    /// Why it has no say, or keeps the group from scaling in.
    pub problem: String,
}

/// Count and load at one time.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HistoryPoint {
    /// Time in nanoseconds since the epoch.
    pub time: Timestamp,
    /// The group's count.
    pub count: u32,
    /// The newest value of each check, in their order.
    pub readings: Vec<Option<f64>>,
}
