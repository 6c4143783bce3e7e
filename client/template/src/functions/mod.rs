//! The function table of tasks: consul-template's functions that read data, on top of the functions that only compute.

use orch_go_template::functions::{Callee, consul_template};
use orch_go_template::{EvalError, Value};
use orch_model::admission::CONSUL_FUNCTIONS;

use crate::context::TaskContext;

mod environment;
mod keys;
mod nodes;
mod nomad;
#[cfg(test)]
mod reference_tests;
mod services;
mod vault;

/// A function that reads data of the task. A piped value is its last argument.
type TaskFunction = fn(&mut TaskContext<'_>, &[Value]) -> Result<Value, EvalError>;

/// Functions by name.
type TaskFunctions = &'static [(&'static str, TaskFunction)];

fn all() -> impl Iterator<Item = &'static (&'static str, TaskFunction)> {
    [environment::TABLE, keys::TABLE, nodes::TABLE, nomad::TABLE, services::TABLE, vault::TABLE].into_iter().flatten()
}

fn find(name: &str) -> Option<TaskFunction> {
    all().find(|(known, _)| *known == name).map(|(_, function)| *function)
}

/// Looks up a function in a template of a task.
pub(crate) fn table(name: &str) -> Option<Callee> {
    let unsupported =
        Callee::Unsupported("needs Consul's mesh or agents, which orch does not have: use service or nodes");
    consul_template(name)
        .or_else(|| find(name).map(|_| Callee::External))
        .or_else(|| CONSUL_FUNCTIONS.contains(&name).then_some(unsupported))
}

/// Runs a function that [`table`] has marked as external.
pub(crate) fn call(ctx: &mut TaskContext<'_>, name: &str, args: &[Value]) -> Result<Value, EvalError> {
    find(name).ok_or("is not defined")?(ctx, args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_names_are_unique_and_not_listed_as_unsupported() {
        for (name, _) in all() {
            assert_eq!(all().filter(|(other, _)| other == name).count(), 1, "{name} is defined twice");
            assert!(consul_template(name).is_none() && !CONSUL_FUNCTIONS.contains(name), "{name}");
        }
    }
}
