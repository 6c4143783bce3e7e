//! Deterministic simulation of clusters on a virtual clock.
//!
//! The replicated state, the scheduler, the leader's queues and controllers, and the rules of nodes are the real ones.
//! Machines, disks, storage plugins, the network and consensus are models that fail at random.
//!
//! A seed makes a [`Scenario`]: some features, and a list of steps of the operator and the world. Each promise is
//! checked by a file in `invariants/`. A scenario that breaks one is shrunk and printed.
//!
//! | variable | effect |
//! |---|---|
//! | `ORCH_SIM_SEEDS=2000`, or `500..600` | runs these seeds |
//! | `ORCH_SIM_SEED=17` | runs one seed; if it fails, also prints its last log entries |
//! | `ORCH_SIM_KEEP_GOING=1` | lists all failing seeds, and shrinks none |

#![allow(clippy::unwrap_used, reason = "tests")]
#![expect(clippy::print_stderr, reason = "prints failed seeds and the command that replays them")]

mod cluster;
mod coverage;
mod invariants;
mod jobs;
mod leader;
mod node;
mod scenario;
mod shrinking;
mod steered_jobs;
mod trace;
mod world;

use std::ops::Range;

use coverage::Coverage;
use scenario::Scenario;
use shrinking::{Failure, attempt, shrink};

const DEFAULT_SEEDS: Range<u64> = 0..100;

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

fn seeds() -> Range<u64> {
    let number = |text: &str| text.parse::<u64>().unwrap_or_else(|_| panic!("a seed is a number, not {text:?}"));
    if let Some(seed) = variable("ORCH_SIM_SEED") {
        return number(&seed)..number(&seed) + 1;
    }
    variable("ORCH_SIM_SEEDS").map_or(DEFAULT_SEEDS, |text| {
        let (first, end) = text.split_once("..").unwrap_or(("0", &text));
        number(first)..number(end)
    })
}

fn report(scenario: &Scenario, failure: &Failure) {
    if variable("ORCH_SIM_SEED").is_some() {
        eprintln!("{}", failure.trace);
    }
    eprintln!("With {} nodes and {:?}:\n{}\n{}", scenario.nodes, scenario.features, failure.story, failure.message);
    eprintln!("Replay: ORCH_SIM_SEED={} cargo test -p orch-simulation promises", scenario.seed);
}

#[test]
fn promises_hold_despite_random_faults() {
    let seeds = seeds();
    let mut coverage = Coverage::default();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let scenario = Scenario::of(seed);
        match attempt(&scenario) {
            Ok(world) => world.regions.iter().for_each(|region| coverage.merge(&region.coverage)),
            Err(failure) => {
                eprintln!("seed {seed} breaks {}: {}", failure.place, failure.message.lines().next().unwrap_or(""));
                failed.push(seed);
                if variable("ORCH_SIM_KEEP_GOING").is_none() {
                    let (scenario, failure) = shrink(scenario, failure);
                    report(&scenario, &failure);
                    break;
                }
                if variable("ORCH_SIM_SEED").is_some() {
                    report(&scenario, &failure);
                }
            }
        }
    }
    eprintln!("seeds {seeds:?}: {coverage:?}");
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    if seeds == DEFAULT_SEEDS {
        coverage.assert_complete();
    }
}

#[test]
fn a_seed_reproduces_the_same_run() {
    for seed in 0..4 {
        let [first, second] = [(); 2].map(|()| attempt(&Scenario::of(seed)).unwrap().regions[0].snapshot());
        assert!(first == second, "two runs of seed {seed} end in different states");
    }
}
