//! End-to-end tests with the real binary: clusters, the command line, and every file in `examples/`.
//!
//! A cluster takes seconds to start, so each test checks several things with the same one.

#![allow(clippy::unwrap_used, reason = "tests")]

mod access;
mod advice;
mod autoscaling;
mod backups;
mod browser;
mod causes;
mod certificates;
mod chaos;
mod churn;
mod client_limits;
mod command_line;
mod compare;
mod configuration;
mod consul;
mod damage;
mod density;
mod dependencies;
mod dev;
mod devices;
mod diagnostics;
mod dispatch;
mod driver_plugins;
mod edge;
mod every_node;
mod examples;
mod gitops;
mod http_clients;
mod https;
mod identities;
mod ingress;
mod job_life;
mod job_logs;
mod keys;
mod kube;
mod leader_loss;
mod manual;
mod metrics;
mod needs_docker;
mod needs_root;
mod node_loss;
mod node_metadata;
mod node_scaling;
mod notifications;
mod operator_certificates;
mod packs;
mod periodic;
mod placement;
mod preemption;
mod private;
mod regions;
mod released;
mod rollouts;
mod scripting;
mod sdk;
mod secrets;
mod service_certificates;
mod service_variables;
mod services;
mod sizing;
mod stand_in;
mod stats;
mod syncs;
mod tasks;
mod telemetry;
mod top;
mod ui;
mod updates;
mod variables;
mod vault;
mod volumes;

use std::time::Duration;

use anyhow::ensure;
use orch_tests::processes;

/// Timeout for everything that takes seconds. Generous, for machines under load.
const SOON: Duration = Duration::from_secs(60);

/// Waits until all processes of these allocations have exited.
#[track_caller]
fn wait_no_processes(allocs: &[orch_tests::api::Alloc]) {
    orch_tests::wait_for("all processes of the allocations have exited", SOON, || {
        let left: Vec<_> = allocs.iter().flat_map(|alloc| processes::of_alloc(&alloc.id)).collect();
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    });
}
