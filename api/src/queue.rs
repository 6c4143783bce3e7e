//! The queue of jobs that wait for room.

use orch_go_json::GoJson;

use crate::json::Time;

/// The jobs that wait, with their namespaces and parents.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobQueue {
    /// The namespaces in which jobs wait.
    pub namespaces: Vec<QueuedNamespace>,
    /// The parameterized and periodic jobs that have children, or are held.
    pub parents: Vec<QueuedParent>,
    /// The first waiting jobs of each namespace, in their order.
    pub jobs: Vec<QueuedJob>,
    /// Number of further waiting jobs.
    pub more_jobs: u64,
}

/// A namespace in which jobs wait.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QueuedNamespace {
    /// Its name.
    pub name: String,
    /// Number of its waiting jobs.
    pub waiting: u64,
    /// The most batch jobs that may wait.
    pub max_waiting: u64,
    /// The largest part of the cluster's CPU, memory or devices that it holds, in thousandths.
    pub share_permille: u32,
    /// Within a priority, the namespace with the smallest share for its weight goes first.
    pub weight: u32,
}

/// A parameterized or periodic job, with the outcomes of the children that garbage collection has not removed.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QueuedParent {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job, which may have been purged.
    #[json(rename = "ID")]
    pub id: String,
    /// Whether a user holds its children, so that none starts.
    pub held: bool,
    /// The most children that run at once; 0 for any number.
    pub max_running: u64,
    /// Children that wait for their start.
    pub waiting: u64,
    /// Children that run, or are between two attempts.
    pub running: u64,
    /// Children that have done all their work.
    pub succeeded: u64,
    /// Children that have failed, or were ended by `max_run_duration`.
    pub failed: u64,
    /// Children that have not started within their `max_wait`.
    pub expired: u64,
    /// Children that a user has stopped or cancelled.
    pub cancelled: u64,
}

/// A job that waits.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QueuedJob {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "ID")]
    pub id: String,
    /// Its place among the waiting jobs of its namespace, from 1. A later job that fits may start sooner.
    pub position: u64,
    /// Priority of the job.
    pub priority: i64,
    /// When its current version was submitted.
    pub submit_time: Time,
    /// What it waits for, in a few words.
    pub waits_for: String,
    /// Whether it is first in line, and has reserved room or quota.
    pub has_reservation: bool,
}

/// The result of a cancellation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct QueueCancelResponse {
    /// Number of children that were stopped.
    pub cancelled: u64,
}
