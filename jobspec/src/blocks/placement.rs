//! Constraints, affinities and spreads.

use orch_model::job::{Affinity, Constraint, Spread, SpreadTarget};

use super::{Body, Label, Labelled, Or, block};

/// Attributes that set both operator and value, such as `version = ">= 2"`.
const SHORTHANDS: [&str; 4] = ["version", "semver", "regexp", "set_contains"];

/// Further ones, which are only supported in affinities.
const AFFINITY_SHORTHANDS: [&str; 2] = ["set_contains_all", "set_contains_any"];

block!(
    Constraint { l_target: "attribute", operand: Or("operator", "="), r_target: "value" },
    then = read_constraint_shorthands
);

fn read_constraint_shorthands(constraint: &mut Constraint, body: &mut Body<'_, '_>) {
    if let Some((operator, right)) = shorthand(body, &SHORTHANDS) {
        operator.clone_into(&mut constraint.operand);
        constraint.r_target = right;
    }
    if let Some(wanted) = body.opt_flag("distinct_hosts") {
        "distinct_hosts".clone_into(&mut constraint.operand);
        constraint.r_target = wanted.to_string();
    }
    if let Some(property) = body.opt_text("distinct_property") {
        "distinct_property".clone_into(&mut constraint.operand);
        constraint.l_target = property;
    }
    for key in ["is_set", "set_contains_all", "set_contains_any"] {
        if body.opt_text(key).is_some() {
            body.warn(key, &format!("`{key}` has no effect here: write operator = \"{key}\""));
        }
    }
}

/// The operator and value of the shorthand attribute, of which there may be one.
fn shorthand(body: &mut Body<'_, '_>, keys: &[&'static str]) -> Option<(&'static str, String)> {
    let mut found: Option<(&'static str, String)> = None;
    for key in keys.iter().copied() {
        let Some(right) = body.opt_text(key) else { continue };
        match &found {
            Some((first, _)) => {
                body.refuse(key, &format!("`{first}` and `{key}` cannot be combined: write a block for each"))
            }
            None => found = Some((key, right)),
        }
    }
    found
}

block!(
    Affinity { l_target: "attribute", operand: Or("operator", "="), r_target: "value", weight: Or("weight", 50) },
    then = read_affinity_shorthands
);

fn read_affinity_shorthands(affinity: &mut Affinity, body: &mut Body<'_, '_>) {
    let keys = [SHORTHANDS.as_slice(), &AFFINITY_SHORTHANDS].concat();
    if let Some((operator, right)) = shorthand(body, &keys) {
        operator.clone_into(&mut affinity.operand);
        affinity.r_target = right;
    }
}

block!(Spread { attribute: "attribute", weight: Or("weight", 50), spread_target: Labelled("target", "value") });

block!(SpreadTarget { value: Label, percent: "percent" });
