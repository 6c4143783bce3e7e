//! No node is overcommitted and no port is assigned twice. Derived data, such as indexes and usage, match the tables.

use orch_state::{State, invariants};

pub(crate) fn check(state: &State) {
    let violations = invariants::check(state);
    assert!(violations.is_empty(), "{violations:?}");
}
