//! Deterministic simulation of a cluster on a virtual clock.
//!
//! The replicated state, evaluation broker, blocked evaluations, failure detector, deployment watcher, scheduler,
//! controllers and garbage collector are the real ones. Clients, network and consensus are models that fail at random.
//! A run is a function of its seed.
//!
//! Some invariants are checked after every log entry, all of them when the cluster has settled after the faults.
//! `ORCH_SIM_SEEDS=200` runs the first 200 seeds, `ORCH_SIM_SEED=17` only that one.

#![allow(clippy::unwrap_used, reason = "tests")]
#![expect(clippy::print_stderr, reason = "prints the trace of a failed seed and the command that replays it")]

mod client;
mod cluster;
mod coverage;
mod invariants;
mod leader;
mod steered_jobs;
mod trace;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use cluster::Cluster;
use coverage::Coverage;
use workload::Workload;

const DEFAULT_SEEDS: u64 = 12;

/// Reads a number from an environment variable.
fn number_from_env(name: &str) -> Option<u64> {
    let value = std::env::var_os(name)?;
    let number = value.to_str().and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("{name} must be a number, not {}", value.display())))
}

fn simulate(seed: u64, workload: Workload) -> Cluster {
    let mut cluster = Cluster::new(seed, workload);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| cluster.run())) {
        eprintln!("{}", cluster.trace.text());
        eprintln!("seed {seed} failed at {}; replay it with:", cluster.time());
        eprintln!("ORCH_SIM_SEED={seed} cargo test -p orch-tests --test simulation");
        resume_unwind(panic);
    }
    cluster
}

#[test]
fn invariants_hold_despite_random_faults() {
    simulate_seeds(Workload::Plain);
}

#[test]
fn invariants_hold_for_jobs_that_steer_themselves() {
    simulate_seeds(Workload::Steered);
}

fn simulate_seeds(workload: Workload) {
    let seeds = match number_from_env("ORCH_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number_from_env("ORCH_SIM_SEEDS").unwrap_or(DEFAULT_SEEDS),
    };
    let mut coverage = Coverage::default();
    for seed in seeds.clone() {
        coverage.merge(&simulate(seed, workload).coverage);
    }
    eprintln!("seeds {seeds:?}: {coverage:?}");
    if seeds.end - seeds.start >= DEFAULT_SEEDS {
        coverage.assert_complete(workload);
    }
}

#[test]
fn a_seed_reproduces_the_same_run() {
    let seed = number_from_env("ORCH_SIM_SEED").unwrap_or(1);
    for workload in [Workload::Plain, Workload::Steered] {
        let [first, second] = [(); 2].map(|()| simulate(seed, workload).snapshot());
        assert!(first == second, "two runs of seed {seed} end in different states");
    }
}
