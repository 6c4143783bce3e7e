//! Properties of the state for random logs. These contain plans that the real scheduler has made from older states,
//! plans that are delivered late or twice, late reports of clients, and invalid commands.

#![allow(clippy::unwrap_used, reason = "tests")]

use proptest::prelude::*;

#[path = "properties/arbitrary.rs"]
mod arbitrary;
#[path = "properties/steps.rs"]
mod steps;
#[path = "properties/world.rs"]
mod world;

use orch_state::{Entry, State, apply, snapshot};
use steps::{Step, step};
use world::World;

fn run(steps: &[Step]) -> World {
    let mut world = World::default();
    for step in steps {
        world.perform(step);
    }
    world
}

fn bytes(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    snapshot::write(state, &mut out).unwrap();
    out
}

/// A quarter of the default number of cases, because each is a long log. `PROPTEST_CASES` sets the default.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig { cases: usual.cases / 4, max_shrink_iters: 4000, ..usual }
}

proptest! {
    #![proptest_config(config())]

    /// `World` checks the invariants, the scopes and that no plan is placed twice.
    #[test]
    fn invariants_hold_after_every_entry(steps in prop::collection::vec(step(), 1..80)) {
        run(&steps);
    }

    #[test]
    fn replaying_a_log_gives_the_same_state_even_from_a_snapshot(
        steps in prop::collection::vec(step(), 1..60),
        cut in any::<prop::sample::Index>(),
    ) {
        let world = run(&steps);
        let wanted = bytes(&world.state);
        let mut again = State::default();
        let mut resumed = State::default();
        let cut = cut.index(world.log.len() + 1) as u64;
        let mut held = Vec::new();
        for (index, entry) in (1..).zip(&world.log) {
            held.push((again.clone(), bytes(&again)));
            apply(&mut again, index, entry);
            if index == cut {
                resumed = snapshot::read(&mut &bytes(&again)[..]).unwrap();
            } else if index > cut || cut == 0 {
                apply(&mut resumed, index, entry);
            }
        }
        prop_assert_eq!(&bytes(&again), &wanted, "applied again");
        prop_assert_eq!(&bytes(&resumed), &wanted, "applied from a snapshot on, taken after entry {}", cut);
        for (state, then) in held {
            prop_assert_eq!(bytes(&state), then, "a clone of the state does not change");
        }
    }

    #[test]
    fn entries_and_snapshots_survive_a_round_trip(steps in prop::collection::vec(step(), 1..60)) {
        let world = run(&steps);
        for entry in &world.log {
            prop_assert_eq!(&Entry::decode(&entry.encode().unwrap()).unwrap(), entry);
        }
        let first = bytes(&world.state);
        let read = snapshot::read(&mut &first[..]).unwrap();
        prop_assert_eq!(orch_state::invariants::check(&read), Vec::<String>::new());
        prop_assert_eq!(bytes(&read), first);
        for row in world.state.jobs() {
            prop_assert_eq!(read.job_row(&row.job.key()), Some(row));
        }
        // Jobs of allocations are compared by key: whether a version became stable after the placement is not kept
        // there.
        let records = |state: &State| state.allocs().map(|alloc| alloc.to_record()).collect::<Vec<_>>();
        prop_assert!(records(&read) == records(&world.state) && read.evals().eq(world.state.evals()));
        prop_assert!(read.deployments().eq(world.state.deployments()));
        prop_assert!(read.nodes().eq(world.state.nodes()) && read.meta() == world.state.meta());
        for scope in world.scopes() {
            prop_assert_eq!(read.scope_index(&scope), world.state.scope_index(&scope), "{:?}", scope);
        }
    }

    #[test]
    fn a_damaged_snapshot_is_an_error_and_never_another_state(
        steps in prop::collection::vec(step(), 1..30),
        damage in prop::collection::vec((any::<prop::sample::Index>(), 1..=255_u8), 40),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 20),
    ) {
        let whole = bytes(&run(&steps).state);
        for (at, mask) in damage {
            let mut damaged = whole.clone();
            damaged[at.index(whole.len())] ^= mask;
            if let Ok(state) = snapshot::read(&mut &damaged[..]) {
                prop_assert_eq!(&bytes(&state), &whole, "byte {} under mask {}", at.index(whole.len()), mask);
            }
        }
        for cut in cuts {
            prop_assert!(snapshot::read(&mut &whole[..cut.index(whole.len())]).is_err());
        }
        let longer = [&whole[..], b"x"].concat();
        prop_assert!(snapshot::read(&mut &longer[..]).is_err());
    }

    #[test]
    fn a_damaged_entry_is_an_error_or_another_entry_but_never_a_panic(
        steps in prop::collection::vec(step(), 1..30),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 1..=255_u8), 30),
    ) {
        let world = run(&steps);
        let Some(last) = world.log.len().checked_sub(1) else { return Ok(()) };
        for (which, at, mask) in damage {
            let mut written = world.log[which.index(last + 1)].encode().unwrap();
            let at = at.index(written.len());
            written[at] ^= mask;
            if let Ok(entry) = Entry::decode(&written) {
                apply(&mut world.state.clone(), last as u64 + 2, &entry);
            }
        }
    }

    #[test]
    fn plans_for_the_present_state_fit_and_a_second_evaluation_changes_nothing(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut world = run(&steps);
        world.evaluate_jobs_twice();
    }
}
