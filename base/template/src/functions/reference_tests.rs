//! Compares `docs/templates.md` and the cases of `make compare` with the functions that exist.

use std::collections::BTreeSet;

use super::{CONSUL_TEMPLATE, SPRIG, SPRIG_PREFIX, basics, by_name};

const PAGE: &str = include_str!("../../../../docs/templates.md");

/// The names of all functions, as the templates of tasks write them.
fn names() -> impl Iterator<Item = String> {
    let plain = by_name(CONSUL_TEMPLATE).into_keys().chain(by_name(&[basics::TABLE]).into_keys());
    plain.map(str::to_owned).chain(by_name(SPRIG).into_keys().map(|name| format!("{SPRIG_PREFIX}{name}")))
}

#[test]
fn every_function_is_documented() {
    let first_cells = PAGE.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let documented: BTreeSet<&str> = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let missing: Vec<_> = names().filter(|name| !documented.contains(name.as_str())).collect();
    assert!(missing.is_empty(), "docs/templates.md does not name {missing:?}");
}

#[test]
fn every_function_is_compared_with_nomad() {
    const CASES: &str = concat!(
        include_str!("../../../../tests/compare/nomad/cases.toml"),
        include_str!("../../../../tests/compare/vault/cases.toml"),
        include_str!("../../../../tests/compare/consul/cases.toml"),
    );
    let used: BTreeSet<&str> = CASES.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let missing: Vec<_> = names().filter(|name| !used.contains(name.as_str())).collect();
    assert!(missing.is_empty(), "no case in tests/compare calls {missing:?}");
}
