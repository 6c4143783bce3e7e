//! The client's metrics: names, units and descriptions. The gauges of the node are in `node_metrics`.

use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use orch_model::allocation::ClientStatus;

const SESSIONS_OPENED: &str = "nomad.client.session.opened";
const SESSIONS_LOST: &str = "nomad.client.session.lost";
const SESSIONS_FAILED: &str = "nomad.client.session.failed";
const CONNECTED: &str = "nomad.client.session.connected";
const AWAY: &str = "nomad.client.session.away";
const UPDATES_WAITING: &str = "nomad.client.updates.waiting";
const UPDATES_COMMITTED: &str = "nomad.client.updates.committed";
const QUEUE: &str = "nomad.client.queue";
const ALLOC_STARTED: &str = "nomad.client.alloc.start";
const ALLOC_STOPPED: &str = "nomad.client.alloc.stop";
const RUNNING: &str = "nomad.client.allocs.running";
const COMPLETE: &str = "nomad.client.allocs.complete";
const FAILED: &str = "nomad.client.allocs.failed";
const RESTARTS: &str = "nomad.client.allocs.restart";
const OOM_KILLED: &str = "nomad.client.allocs.oom_killed";
const COLLECTED: &str = "nomad.client.gc.collected";
const ENDED: &str = "nomad.client.gc.ended";
const DISK_USED: &str = "nomad.client.gc.disk_used_percent";
const INODES_USED: &str = "nomad.client.gc.inodes_used_percent";
const DISK_EXCEEDED: &str = "nomad.client.allocs.disk_exceeded";
const VAULT_ERRORS: &str = "nomad.client.vault.renew_token_error";
const DIR_REMOVED: &str = "nomad.client.gc.dir_removed";

/// Registers the descriptions of all metrics. The recorder must be installed before.
pub(crate) fn describe(task_hooks: impl Iterator<Item = &'static str>) {
    describe_counter!(SESSIONS_OPENED, Unit::Count, "Sessions opened with a server");
    describe_counter!(SESSIONS_LOST, Unit::Count, "Sessions that ended while the agent was running");
    describe_counter!(SESSIONS_FAILED, Unit::Count, "Failed attempts to open a session");
    describe_gauge!(CONNECTED, Unit::Count, "1 while the client has a session with a server, otherwise 0");
    describe_histogram!(
        AWAY,
        Unit::Seconds,
        "Time without a session: from the agent's start or the loss of a session to the next"
    );
    describe_gauge!(UPDATES_WAITING, Unit::Count, "Allocations with updates that the servers have not committed");
    describe_histogram!(UPDATES_COMMITTED, Unit::Seconds, "Time from sending a batch of updates to its commit");
    describe_gauge!(QUEUE, Unit::Count, "Messages waiting in the agent's internal queues, by queue");
    describe_histogram!(ALLOC_STARTED, Unit::Seconds, "Time from receiving an allocation to running it");
    describe_histogram!(ALLOC_STOPPED, Unit::Seconds, "Time from the request to stop an allocation to its end");
    describe_counter!(RUNNING, Unit::Count, "Allocations that reached the status running");
    describe_counter!(COMPLETE, Unit::Count, "Allocations that completed");
    describe_counter!(FAILED, Unit::Count, "Allocations that failed");
    describe_counter!(RESTARTS, Unit::Count, "Restarts of tasks");
    describe_counter!(OOM_KILLED, Unit::Count, "Tasks killed because they ran out of memory");
    describe_counter!(COLLECTED, Unit::Count, "Allocations whose directory was garbage collected, by reason");
    describe_gauge!(ENDED, Unit::Count, "Terminal allocations that still have their directory");
    describe_gauge!(DISK_USED, Unit::Percent, "Used space of the file system of the allocation directories");
    describe_gauge!(INODES_USED, Unit::Percent, "Used inodes of the file system of the allocation directories");
    describe_counter!(DISK_EXCEEDED, Unit::Count, "Allocations that exceeded their ephemeral_disk");
    describe_counter!(VAULT_ERRORS, Unit::Count, "Failed attempts to renew or replace a task's Vault token");
    describe_histogram!(DIR_REMOVED, Unit::Seconds, "Duration of removing an allocation directory");
    for hook in task_hooks {
        describe_histogram!(format!("nomad.client.task_hook.{hook}.elapsed"), Unit::Seconds, "Duration of a task hook");
        describe_counter!(
            format!("nomad.client.task_hook.{hook}.success"),
            Unit::Count,
            "Successful runs of a task hook"
        );
        describe_counter!(format!("nomad.client.task_hook.{hook}.failed"), Unit::Count, "Failed runs of a task hook");
    }
}

/// Records a run of a task hook.
pub(crate) fn task_hook(hook: &'static str, success: bool, took: Duration) {
    histogram!(format!("nomad.client.task_hook.{hook}.elapsed")).record(took);
    if success {
        counter!(format!("nomad.client.task_hook.{hook}.success")).increment(1);
    } else {
        counter!(format!("nomad.client.task_hook.{hook}.failed")).increment(1);
    }
}

/// Counts an allocation's change of status. Only running, complete and failed have a counter.
pub(crate) fn alloc_became(status: ClientStatus) {
    let name = match status {
        ClientStatus::Running => RUNNING,
        ClientStatus::Complete => COMPLETE,
        ClientStatus::Failed => FAILED,
        ClientStatus::Pending | ClientStatus::Lost | ClientStatus::Unknown => return,
    };
    counter!(name).increment(1);
}

pub(crate) fn vault_token_not_renewed() {
    counter!(VAULT_ERRORS).increment(1);
}

pub(crate) fn alloc_started(took: Duration) {
    histogram!(ALLOC_STARTED).record(took);
}

pub(crate) fn alloc_stopped(took: Duration) {
    histogram!(ALLOC_STOPPED).record(took);
}

pub(crate) fn tasks_restarted(count: u64) {
    if count > 0 {
        counter!(RESTARTS).increment(count);
    }
}

pub(crate) fn task_oom_killed() {
    counter!(OOM_KILLED).increment(1);
}

pub(crate) fn disk_exceeded() {
    counter!(DISK_EXCEEDED).increment(1);
}

/// Lengths of the queues to and from the agent's loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Queues {
    /// Status reports of the runners.
    pub(crate) reports: usize,
    /// Events of the session.
    pub(crate) session: usize,
    /// Messages to the session.
    pub(crate) outgoing: usize,
    /// Requests through the agent's handle.
    pub(crate) requests: usize,
}

impl Queues {
    pub(crate) fn publish(self) {
        let Self { reports, session, outgoing, requests } = self;
        let queues = [("reports", reports), ("session", session), ("outgoing", outgoing), ("requests", requests)];
        for (name, waiting) in queues {
            gauge!(QUEUE, "queue" => name).set(count(waiting));
        }
    }
}

pub(crate) fn updates_waiting(waiting: usize) {
    gauge!(UPDATES_WAITING).set(count(waiting));
}

pub(crate) fn updates_committed(took: Duration) {
    histogram!(UPDATES_COMMITTED).record(took);
}

/// Records a new session; `away` is the time since the previous one was lost.
pub(crate) fn session_opened(away: Duration) {
    counter!(SESSIONS_OPENED).increment(1);
    gauge!(CONNECTED).set(1);
    histogram!(AWAY).record(away);
}

pub(crate) fn session_lost() {
    counter!(SESSIONS_LOST).increment(1);
    gauge!(CONNECTED).set(0);
}

pub(crate) fn session_failed() {
    counter!(SESSIONS_FAILED).increment(1);
}

/// Sets the inputs of garbage collection: terminal allocations with a directory, and the file system's use in percent.
pub(crate) fn gc_inputs(ended: usize, disk_percent: f64, inodes_percent: f64) {
    gauge!(ENDED).set(count(ended));
    gauge!(DISK_USED).set(disk_percent);
    gauge!(INODES_USED).set(inodes_percent);
}

pub(crate) fn gc_collected(reason: &'static str) {
    counter!(COLLECTED, "reason" => reason).increment(1);
}

pub(crate) fn dir_removed(took: Duration) {
    histogram!(DIR_REMOVED).record(took);
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
const fn count(number: usize) -> f64 {
    number as f64
}
