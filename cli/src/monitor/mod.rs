//! Follows an evaluation and its deployment to their end, and prints the progress.

mod deployment;
mod drain;
mod evaluation;
mod problem;
mod progress;
mod regions;
mod screen;

use std::time::Duration;

use crate::output::time_nanos;
use crate::terminal;

pub(crate) use deployment::deployment;
pub(crate) use drain::{drain, volumes_of_node};
pub(crate) use evaluation::{evaluation, rollout};
pub(crate) use problem::Problem;
pub(crate) use regions::{present_rollout, region_changes, regions};

/// Longest time that the agent holds back the response to a blocking query.
pub(crate) const WAIT: Duration = Duration::from_secs(2);

/// Whether an allocation of the deployment has found a node.
pub(crate) fn has_placed(deployment: &orch_api::Deployment) -> bool {
    deployment.task_groups.values().any(|group| group.placed_allocs > 0)
}

fn heading(text: &str) {
    terminal::line(format!("==> {}: {text}", now()));
}

fn step(text: &str) {
    terminal::line(format!("    {}: {}", now(), crate::output::printable(text.to_owned())));
}

/// Prints each line of `text` as a step.
fn steps(text: &str) {
    terminal::out(progress::indented(&format!("    {}: ", now()), text));
}

fn now() -> String {
    time_nanos(i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX))
}
