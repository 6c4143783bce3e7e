//! Metrics of the server: names, units and meaning of each, and a function that records it.
//!
//! Histograms are in seconds unless described otherwise. Metrics of the leader keep their last value when leadership is
//! lost.

use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use orch_model::Timestamp;
use orch_model::job::JobType;

const COUNTERS: [(&str, &str); 19] = [
    ("nomad.raft.apply", "Commands that this server has committed as the leader"),
    ("nomad.raft.state.candidate", "Elections that this server has started"),
    ("nomad.raft.state.leader", "Elections that this server has won"),
    ("nomad.backup.failed", "Failed attempts to save, verify or delete scheduled backups; each is retried"),
    ("nomad.nomad.autoscaler.changes", "Changes of counts that the autoscaler has proposed, by result"),
    ("nomad.fsm.applied", "Applied log entries, by command"),
    ("nomad.fsm.panics", "Log entries whose application panicked; each is a bug"),
    ("nomad.raft.propose_failed", "Failed proposals, by command"),
    ("nomad.raft.snapshot_failed", "Failed attempts to write a snapshot; each is retried"),
    ("nomad.nomad.broker.given_up", "Evaluations that failed after the last attempt"),
    ("nomad.nomad.plan.placements_refused", "Placements that no longer fitted when their plan was applied"),
    ("nomad.nomad.plan.stale", "Plans refused as a whole because their job had changed"),
    ("nomad.nomad.deployments.failed", "Deployments that the deployment watcher failed"),
    ("nomad.rpc.connections_refused", "Connections to the RPC port refused because their address had too many"),
    ("nomad.nomad.heartbeat.invalidate", "Nodes given up after missed heartbeats"),
    ("nomad.nomad.leader.task_failed", "Failed runs of the leader's periodic tasks, by task"),
    ("nomad.nomad.gc.collected", "Garbage-collected jobs, evaluations, allocations, nodes and deployments"),
    ("nomad.nomad.state.breaches", "Violated invariants of the state; each is a bug"),
    ("nomad.nomad.state.diverged", "Times that this server's state differed from the leader's; each is a bug"),
];

const GAUGES: [(&str, &str); 21] = [
    ("nomad.raft.leader.dispatchNumLogs", "Entries of the last write to this server's log"),
    ("nomad.backup.needs_recovery_key", "1 while the secrets in backups would be lost with the servers, otherwise 0"),
    ("nomad.nomad.autoscaler.policies", "Policies that the autoscaler follows"),
    ("nomad.raft.apply_lag", "Log entries of this server that are not applied yet"),
    ("nomad.nomad.blocking_queries", "Blocking queries waiting on this server"),
    ("nomad.nomad.broker.total_ready", "Evaluations waiting for a worker"),
    ("nomad.nomad.broker.total_unacked", "Evaluations being processed"),
    ("nomad.nomad.broker.total_pending", "Evaluations waiting for another one of their job"),
    ("nomad.nomad.broker.total_waiting", "Evaluations that are not due yet"),
    ("nomad.nomad.blocked_evals.total_blocked", "Evaluations waiting for capacity"),
    ("nomad.nomad.blocked_evals.total_escaped", "Blocked evaluations that capacity in any node class may unblock"),
    ("nomad.nomad.blocked_evals.total_quota_limit", "Blocked evaluations that wait for room in a quota"),
    ("nomad.nomad.plan.queue_depth", "Plans waiting to be proposed"),
    ("nomad.nomad.deployments.watched", "Deployments under watch"),
    ("nomad.nomad.deployments.asking", "Deployments with a proposal in flight"),
    ("nomad.nomad.heartbeat.active", "Client sessions of this server"),
    ("nomad.nomad.client.update_queue_depth", "Update messages of clients waiting to be proposed"),
    ("nomad.nomad.brake.held", "Silent nodes held by the brake because many nodes fell silent at once"),
    ("nomad.nomad.brake.tokens", "Silent nodes that the brake would give up now"),
    ("nomad.nomad.region.reachable", "1 for each joined region, 0 while it is away, by region"),
    ("nomad.nomad.region.replicating", "1 while the replication from the authoritative region works, otherwise 0"),
];

const HISTOGRAMS: [(&str, Unit, &str); 22] = [
    ("nomad.raft.fsm.apply", Unit::Milliseconds, "Time to apply a log entry to the state"),
    ("nomad.raft.leader.dispatchLog", Unit::Milliseconds, "As `log_sync`, on every server"),
    ("nomad.raft.commitTime", Unit::Milliseconds, "Time until a command that the leader has logged is applied"),
    (
        "nomad.raft.leader.lastContact",
        Unit::Milliseconds,
        "Time since each follower answered, whenever metrics are read",
    ),
    ("nomad.nomad.worker.invoke_scheduler.service", Unit::Milliseconds, "Time in the scheduler for service jobs"),
    ("nomad.nomad.worker.invoke_scheduler.batch", Unit::Milliseconds, "Time in the scheduler for batch jobs"),
    ("nomad.nomad.worker.invoke_scheduler.system", Unit::Milliseconds, "Time in the scheduler for system jobs"),
    ("nomad.nomad.worker.invoke_scheduler.sysbatch", Unit::Milliseconds, "Time in the scheduler for sysbatch jobs"),
    ("nomad.raft.propose", Unit::Seconds, "Time from a proposal on this server to its result, by command"),
    ("nomad.raft.log_sync", Unit::Seconds, "Time until appended log entries are durable"),
    ("nomad.raft.snapshot", Unit::Seconds, "Time to write a snapshot"),
    ("nomad.nomad.broker.wait_time", Unit::Seconds, "Time that due evaluations waited for a worker, by type"),
    ("nomad.nomad.worker.invoke_scheduler", Unit::Seconds, "Time in the scheduler, by type"),
    ("nomad.nomad.worker.process", Unit::Seconds, "Time to process an evaluation, by type"),
    ("nomad.nomad.worker.wait_for_processor", Unit::Seconds, "Time that workers waited for one of `num_schedulers`"),
    ("nomad.nomad.plan.submit", Unit::Seconds, "Time from submitting a plan to its result"),
    ("nomad.nomad.plan.apply", Unit::Seconds, "Time from proposing a log entry of plans to its result"),
    ("nomad.nomad.plan.entry_plans", Unit::Count, "Plans per log entry"),
    ("nomad.nomad.client.update_store", Unit::Seconds, "Time to store a batch of client updates"),
    ("nomad.nomad.client.updates_together", Unit::Count, "Client updates per batch"),
    ("nomad.nomad.leader.task", Unit::Seconds, "Time of a run of a periodic task of the leader, by task"),
    ("nomad.nomad.gc.step", Unit::Seconds, "Time of one step of garbage collection"),
];

/// Registers the descriptions. Call it after the recorder is installed.
pub(crate) fn describe() {
    COUNTERS.iter().for_each(|(name, meaning)| describe_counter!(*name, Unit::Count, *meaning));
    GAUGES.iter().for_each(|(name, meaning)| describe_gauge!(*name, Unit::Count, *meaning));
    HISTOGRAMS.iter().for_each(|(name, unit, meaning)| describe_histogram!(*name, *unit, *meaning));
    describe_gauge!("nomad.backup.last_saved", Unit::Seconds, "Date of the newest verified backup, as Unix time");
    describe_gauge!(
        "nomad.backup.last_verified",
        Unit::Seconds,
        "When that backup was restored in memory, as Unix time"
    );
    describe_gauge!("nomad.backup.size", Unit::Bytes, "Size of that backup");
}

// Regions

pub(crate) fn region_reachable(region: &str, is_reachable: bool) {
    gauge!("nomad.nomad.region.reachable", "region" => region.to_owned()).set(u8::from(is_reachable));
}

pub(crate) fn replication_is_current(is_current: bool) {
    gauge!("nomad.nomad.region.replicating").set(u8::from(is_current));
}

// Log and state

pub(crate) fn applied(command: &'static str, took: Duration) {
    histogram!("nomad.raft.fsm.apply").record(millis(took));
    counter!("nomad.fsm.applied", "command" => command).increment(1);
}

pub(crate) fn apply_panicked() {
    counter!("nomad.fsm.panics").increment(1);
}

pub(crate) fn proposed(command: &'static str, took: Duration, failed: bool) {
    histogram!("nomad.raft.propose", "command" => command).record(took);
    if failed {
        counter!("nomad.raft.propose_failed", "command" => command).increment(1);
    }
}

pub(crate) fn committed(took: Duration) {
    counter!("nomad.raft.apply").increment(1);
    histogram!("nomad.raft.commitTime").record(millis(took));
}

pub(crate) fn election_started() {
    counter!("nomad.raft.state.candidate").increment(1);
}

pub(crate) fn election_won() {
    counter!("nomad.raft.state.leader").increment(1);
}

pub(crate) fn follower_contact(silence: Duration) {
    histogram!("nomad.raft.leader.lastContact").record(millis(silence));
}

pub(crate) fn log_synced(entries: usize, took: Duration) {
    gauge!("nomad.raft.leader.dispatchNumLogs").set(count(entries));
    histogram!("nomad.raft.leader.dispatchLog").record(millis(took));
    histogram!("nomad.raft.log_sync").record(took);
}

pub(crate) fn snapshot_written(took: Duration) {
    histogram!("nomad.raft.snapshot").record(took);
}

pub(crate) fn snapshot_failed() {
    counter!("nomad.raft.snapshot_failed").increment(1);
}

pub(crate) fn apply_lag(entries: u64) {
    gauge!("nomad.raft.apply_lag").set(f64::from(u32::try_from(entries).unwrap_or(u32::MAX)));
}

pub(crate) fn blocking_queries(waiting: usize) {
    gauge!("nomad.nomad.blocking_queries").set(count(waiting));
}

// Scheduling

pub(crate) fn broker(ready: usize, leased: usize, pending: usize, waiting: usize) {
    gauge!("nomad.nomad.broker.total_ready").set(count(ready));
    gauge!("nomad.nomad.broker.total_unacked").set(count(leased));
    gauge!("nomad.nomad.broker.total_pending").set(count(pending));
    gauge!("nomad.nomad.broker.total_waiting").set(count(waiting));
}

pub(crate) fn blocked(total: usize, escaped: usize, quotas: usize) {
    gauge!("nomad.nomad.blocked_evals.total_blocked").set(count(total));
    gauge!("nomad.nomad.blocked_evals.total_escaped").set(count(escaped));
    gauge!("nomad.nomad.blocked_evals.total_quota_limit").set(count(quotas));
}

pub(crate) fn waited_in_broker(job_type: &'static str, waited: Duration) {
    histogram!("nomad.nomad.broker.wait_time", "type" => job_type).record(waited);
}

pub(crate) fn scheduled(job_type: JobType, took: Duration) {
    histogram!("nomad.nomad.worker.invoke_scheduler", "type" => job_type.as_str()).record(took);
    let of_type = match job_type {
        JobType::Service => histogram!("nomad.nomad.worker.invoke_scheduler.service"),
        JobType::Batch => histogram!("nomad.nomad.worker.invoke_scheduler.batch"),
        JobType::System => histogram!("nomad.nomad.worker.invoke_scheduler.system"),
        JobType::Sysbatch => histogram!("nomad.nomad.worker.invoke_scheduler.sysbatch"),
    };
    of_type.record(millis(took));
}

pub(crate) fn evaluated(job_type: &'static str, took: Duration) {
    histogram!("nomad.nomad.worker.process", "type" => job_type).record(took);
}

pub(crate) fn waited_for_processor(took: Duration) {
    histogram!("nomad.nomad.worker.wait_for_processor").record(took);
}

pub(crate) fn evals_given_up(evals: usize) {
    counter!("nomad.nomad.broker.given_up").increment(number(evals));
}

pub(crate) fn plan_submitted(took: Duration, refused_placements: usize) {
    histogram!("nomad.nomad.plan.submit").record(took);
    counter!("nomad.nomad.plan.placements_refused").increment(number(refused_placements));
}

pub(crate) fn plan_stale() {
    counter!("nomad.nomad.plan.stale").increment(1);
}

pub(crate) fn plan_queue(depth: usize) {
    gauge!("nomad.nomad.plan.queue_depth").set(count(depth));
}

pub(crate) fn plans_applied(took: Duration, plans: usize) {
    histogram!("nomad.nomad.plan.apply").record(took);
    histogram!("nomad.nomad.plan.entry_plans").record(count(plans));
}

// Deployments

pub(crate) fn deployments(watched: usize, in_flight: usize) {
    gauge!("nomad.nomad.deployments.watched").set(count(watched));
    gauge!("nomad.nomad.deployments.asking").set(count(in_flight));
}

pub(crate) fn deployment_failed() {
    counter!("nomad.nomad.deployments.failed").increment(1);
}

// Autoscaling

pub(crate) fn autoscaler_policies(policies: usize) {
    gauge!("nomad.nomad.autoscaler.policies").set(count(policies));
}

pub(crate) fn autoscaled(failed: bool) {
    counter!("nomad.nomad.autoscaler.changes", "result" => if failed { "error" } else { "ok" }).increment(1);
}

// Clients

pub(crate) fn rpc_refused() {
    counter!("nomad.rpc.connections_refused").increment(1);
}

pub(crate) fn sessions(held: usize) {
    gauge!("nomad.nomad.heartbeat.active").set(count(held));
}

pub(crate) fn update_queue(depth: usize) {
    gauge!("nomad.nomad.client.update_queue_depth").set(count(depth));
}

pub(crate) fn updates_stored(took: Duration, updates: usize) {
    histogram!("nomad.nomad.client.update_store").record(took);
    histogram!("nomad.nomad.client.updates_together").record(count(updates));
}

pub(crate) fn nodes_lost(nodes: usize) {
    counter!("nomad.nomad.heartbeat.invalidate").increment(number(nodes));
}

pub(crate) fn brake(held: usize, tokens: f64) {
    gauge!("nomad.nomad.brake.held").set(count(held));
    gauge!("nomad.nomad.brake.tokens").set(tokens);
}

// Backups

#[expect(clippy::cast_precision_loss, reason = "seconds and bytes stay far below 2^52")]
pub(crate) fn backup_verified(saved: Timestamp, now: Timestamp, size: u64) {
    gauge!("nomad.backup.last_saved").set((saved.0 / 1_000_000_000) as f64);
    gauge!("nomad.backup.last_verified").set((now.0 / 1_000_000_000) as f64);
    gauge!("nomad.backup.size").set(size as f64);
}

pub(crate) fn backup_failed() {
    counter!("nomad.backup.failed").increment(1);
}

pub(crate) fn backup_needs_key(is_missing: bool) {
    gauge!("nomad.backup.needs_recovery_key").set(u8::from(is_missing));
}

// Housekeeping

pub(crate) fn leader_task(task: &'static str, took: Duration, failed: bool) {
    histogram!("nomad.nomad.leader.task", "task" => task).record(took);
    if failed {
        counter!("nomad.nomad.leader.task_failed", "task" => task).increment(1);
    }
}

pub(crate) fn collected(took: Duration, objects: usize) {
    histogram!("nomad.nomad.gc.step").record(took);
    counter!("nomad.nomad.gc.collected").increment(number(objects));
}

pub(crate) fn invariant_violated() {
    counter!("nomad.nomad.state.breaches").increment(1);
}

pub(crate) fn diverged() {
    counter!("nomad.nomad.state.diverged").increment(1);
}

#[expect(clippy::cast_precision_loss, reason = "gauges are floats; counts stay far below 2^52")]
const fn count(n: usize) -> f64 {
    n as f64
}

/// Timers that were added under Nomad's names have its unit.
fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

fn number(n: usize) -> u64 {
    u64::try_from(n).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_metric_of_this_file_is_described_once() {
        let described = COUNTERS.iter().chain(&GAUGES).map(|(name, _)| *name);
        let names_after = |start| {
            let calls = include_str!("metrics.rs").split(start).skip(1);
            calls.filter_map(|rest: &'static str| rest.trim_start().strip_prefix('"')?.split('"').next())
        };
        let with_units = names_after("describe_gauge!(").filter(|name| name.starts_with("nomad."));
        let described: Vec<&str> =
            described.chain(HISTOGRAMS.iter().map(|(name, _, _)| *name)).chain(with_units).collect();
        let recorded = names_after("!(");
        let recorded: BTreeSet<&str> = recorded.filter(|name| name.starts_with("nomad.")).collect();
        assert_eq!(described.iter().copied().collect::<BTreeSet<_>>(), recorded);
        assert_eq!(described.len(), recorded.len());
    }
}
