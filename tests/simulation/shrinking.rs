//! Runs a scenario, and reduces one that fails to the steps and features that the failure needs.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::scenario::{ROUNDS, Scenario};
use crate::world::World;

/// A broken promise, or a panic of the product.
#[derive(Debug, Default)]
pub(crate) struct Failure {
    /// File and line of the check. A smaller scenario has to fail at the same.
    pub(crate) place: String,
    pub(crate) message: String,
    /// What the operator and the world did.
    pub(crate) story: String,
    /// The last log entries and events of nodes.
    pub(crate) trace: String,
}

thread_local! {
    /// Takes the panic of the scenario that this thread runs.
    static CAUGHT: RefCell<Option<Failure>> = const { RefCell::new(None) };
}

/// Keeps panics of scenarios from being printed: shrinking causes hundreds.
fn catch_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        CAUGHT.with_borrow_mut(|caught| match caught {
            Some(failure) => {
                failure.place = panic.location().map(|at| format!("{}:{}", at.file(), at.line())).unwrap_or_default();
                failure.message = panic.payload_as_str().unwrap_or_default().to_owned();
            }
            None => print(panic),
        });
    }));
}

pub(crate) fn attempt(scenario: &Scenario) -> Result<World, Failure> {
    static HOOK: Once = Once::new();
    HOOK.call_once(catch_panics);
    let mut world = World::new(scenario);
    CAUGHT.set(Some(Failure::default()));
    let result = panic::catch_unwind(AssertUnwindSafe(|| world.run(scenario)));
    let failure = CAUGHT.take().unwrap();
    match result {
        Ok(()) => Ok(world),
        Err(_) => Err(Failure { story: world.story(), trace: world.trace(), ..failure }),
    }
}

pub(crate) fn shrink(scenario: Scenario, mut failure: Failure) -> (Scenario, Failure) {
    let smallest = reduce(scenario, &mut |smaller| match attempt(smaller) {
        Err(other) if other.place == failure.place => {
            failure = other;
            true
        }
        Ok(_) | Err(_) => false,
    });
    (smallest, failure)
}

/// Removes parts of a scenario for as long as the rest `fails`: rounds, kinds of steps, features, and ever shorter runs
/// of steps. Large parts go first, because each attempt runs all that is left.
fn reduce(mut scenario: Scenario, fails: &mut dyn FnMut(&Scenario) -> bool) -> Scenario {
    let mut try_without = |scenario: &mut Scenario, remove: &dyn Fn(&mut Scenario)| {
        let mut smaller = scenario.clone();
        remove(&mut smaller);
        if smaller != *scenario && fails(&smaller) {
            *scenario = smaller;
        }
    };
    for round in (0..ROUNDS).rev() {
        try_without(&mut scenario, &|smaller| smaller.steps.retain(|step| step.round != round));
    }
    let mut tried = Vec::new();
    while let Some(action) = scenario.steps.iter().map(|step| step.action).find(|action| !tried.contains(action)) {
        try_without(&mut scenario, &|smaller| smaller.steps.retain(|step| step.action != action));
        tried.push(action);
    }
    let mut length = scenario.steps.len();
    loop {
        length = length.div_ceil(3).max(1);
        let before = scenario.clone();
        for feature in &before.features {
            try_without(&mut scenario, &|smaller| smaller.features.retain(|other| other != feature));
        }
        for run in before.steps.rchunks(length) {
            try_without(&mut scenario, &|smaller| smaller.steps.retain(|step| !run.contains(step)));
        }
        if length == 1 && scenario == before {
            return scenario;
        }
    }
}

#[test]
fn only_the_steps_that_a_failure_needs_remain() {
    let scenario = Scenario::of(1);
    let needed = [scenario.steps[3], scenario.steps[17]];
    let smallest = reduce(scenario, &mut |candidate| needed.iter().all(|step| candidate.steps.contains(step)));
    assert_eq!(smallest.steps, needed);
    assert!(smallest.features.is_empty());
}
