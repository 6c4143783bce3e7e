//! A real cluster under faults: servers and clients are killed, paused, cut off and replaced in turn, while users write
//! and read through all agents.
//!
//! After each fault the same task processes must still run. At the end, no acknowledged job may be missing, and the
//! history of variables, locks and jobs must be linearizable.

mod history;
mod models;
mod site;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use self::site::{CLIENTS, FAULTS, Fault, Site};
use self::workload::Workload;
use crate::api::{Api, text};
use crate::cluster::Cluster;
use crate::lan::Lan;
use crate::wait::wait_for;
use crate::writer::JobWriter;
use crate::{jobs, processes, report};

/// Number of faults after which each kind has struck once.
pub const CYCLE: usize = FAULTS.len();

/// Number of instances of the service that must not be disturbed.
const INSTANCES: usize = 10;

/// Time that the cluster has to recover. Generous, for machines under load.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Time between two registrations at one server: some are in flight during each fault, and there are few enough to list
/// them at the end. A debug build of the harness comes with debug agents, which list far more slowly.
const WRITE_INTERVAL: Duration = Duration::from_millis(if cfg!(debug_assertions) { 1000 } else { 60 });

/// Time after which a user gives up a request and sends the next.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// Runs a cluster through `faults` faults.
///
/// Moves the calling thread into a [`Lan`], which needs root.
///
/// # Panics
///
/// If a write is lost, the history is not linearizable, a task is disturbed, or the cluster does not recover.
pub fn run(faults: usize) {
    let lan = Lan::enter().expect("creating a network namespace needs root");
    let mut site = Site::start(&lan);
    let cluster = &site.cluster;
    cluster.run_job(&jobs::shell("steady", INSTANCES, "exec sleep 100000", ""));
    replace_half(&cluster.api());
    let allocs = cluster.api().wait_running("steady", INSTANCES, RECOVERY_TIMEOUT);
    let pids = || allocs.iter().flat_map(|alloc| processes::of_alloc(&alloc.id)).map(|process| process.pid);
    let before: BTreeSet<i32> = pids().collect();
    assert_eq!(before.len(), INSTANCES);

    let writer = JobWriter::default();
    let workload = Workload::new(cluster);
    let apis: Vec<Api> = cluster.servers.iter().map(|server| server.api().with_timeout(REQUEST_TIMEOUT)).collect();
    let mut totals: BTreeMap<Fault, (usize, Duration)> = BTreeMap::new();
    std::thread::scope(|scope| {
        // With one writer for all, the count would depend on which server it happens to use when a fault strikes.
        for api in &apis {
            scope.spawn(|| writer.run(std::slice::from_ref(api), WRITE_INTERVAL));
        }
        let _stop = writer.stop_on_drop();
        let _stop_users = workload.start(scope);
        for (number, fault) in FAULTS.into_iter().cycle().take(faults).enumerate() {
            let begun = Instant::now();
            let acknowledged = writer.count();
            site.inject(fault, number);
            let (count, time) = totals.entry(fault).or_default();
            *count += writer.count() - acknowledged;
            *time += begun.elapsed();

            let cluster = &site.cluster;
            cluster.wait_all_up_to_date();
            cluster.api().wait_nodes(CLIENTS, RECOVERY_TIMEOUT);
            let running = cluster.api().wait_running("steady", INSTANCES, RECOVERY_TIMEOUT);
            assert_eq!(running, allocs, "fault {number}, {fault:?}, moved or restarted a task");
            assert_eq!(pids().collect::<BTreeSet<_>>(), before, "fault {number}, {fault:?}, ended a process");
            report::line(format!("fault {number}, {fault:?}: recovered at {:.1?}", workload.elapsed()));
        }
    });
    // A restart is over too soon for a rate.
    for (fault, (count, time)) in totals.into_iter().filter(|(fault, _)| !fault.is_restart()) {
        let rate = count as f64 / time.as_secs_f64();
        report::line(format!("registrations acknowledged during {fault:?}: {rate:.1}/s"));
    }
    report::line(format!("{} registrations were acknowledged during {faults} faults", writer.count()));
    workload.assert_linearizable(&site.cluster);
    writer.assert_nothing_lost(&site.cluster);
    assert_scaling_is_exact(&site.cluster);
}

/// Replaces half of the allocations. When a client restarts, it must restore replacements like any other allocation.
fn replace_half(api: &Api) {
    for alloc in api.wait_running("steady", INSTANCES, RECOVERY_TIMEOUT).iter().step_by(2) {
        let stopped = api.put(&format!("/v1/allocation/{}/stop", alloc.id), &json!({}));
        api.wait_eval(&text(&stopped.expect("the healthy cluster accepts writes")["EvalID"]), RECOVERY_TIMEOUT);
    }
}

/// Scales the service down, and checks that as many processes are left as instances.
#[track_caller]
fn assert_scaling_is_exact(cluster: &Cluster) {
    let count = INSTANCES / 2;
    let scaled = json!({ "Target": { "Group": "main" }, "Count": count });
    cluster.api().put("/v1/job/steady/scale", &scaled).expect("the healthy cluster accepts writes");
    let allocs = cluster.api().wait_running("steady", count, RECOVERY_TIMEOUT);
    wait_for("each instance has one process", RECOVERY_TIMEOUT, || {
        let mut processes = processes::of_directory(cluster.dir());
        processes.retain(|process| process.command == "sleep 100000");
        ensure!(processes.len() == count, "{} processes for {} allocations", processes.len(), allocs.len());
        Ok(())
    });
}
