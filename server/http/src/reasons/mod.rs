//! Why jobs and allocations are in their present state, in sentences.

use std::collections::BTreeMap;

use orch_api::why::{ExcludedNodes, NamedNode, Reason};
use orch_model::evaluation::{Explanation, Unplaced};
use orch_model::{AllocId, Timestamp};
use orch_state::State;

mod alloc;
mod attributes;
mod cause;
mod command;
mod dependencies;
mod drain;
mod failures;
mod group;
mod job;
mod loopback;
mod moves;
mod nodes;
mod problems;
mod tally;
mod volume_moves;
mod volume_notices;
mod volumes;
mod warm_up;

pub(crate) use alloc::explain_alloc;
pub use drain::drains;
pub(crate) use job::excluded_nodes;
pub use job::explain_job;
pub(crate) use moves::explain_drain;
pub(crate) use problems::{NodeLoad, job_problem, leader_problem, node_problem, replication_problem};
pub(crate) use volume_notices::volume_notices;
pub(crate) use volumes::{attachment_wait, mount_wait, volume_wait};

/// How important a reason is. The lowest weight comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// A task or a check fails, or a task waits for data.
    Problem,
    /// A user must act, or the cluster must change.
    Stuck,
    /// The group waits for another group or job that is under way.
    Dependency,
    /// It changes by itself.
    Waiting,
    /// As it should be.
    Normal,
    /// The group has nothing left to do, so any other says more about the job.
    Done,
}

/// Reasons with their weights.
#[derive(Debug, Default)]
struct Reasons(Vec<(Weight, Reason)>);

impl Reasons {
    fn add(&mut self, weight: Weight, text: String, until: Timestamp) {
        self.push(weight, Reason { text, until: until.into(), command: String::new() });
    }

    fn push(&mut self, weight: Weight, reason: Reason) {
        self.0.push((weight, reason));
    }

    /// The most important one first; those of equal weight in the order in which they were added.
    fn sorted(mut self) -> Vec<(Weight, Reason)> {
        self.0.sort_by_key(|(weight, _)| *weight);
        self.0
    }
}

/// `1 allocation`, `2 allocations`.
fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// The word for one or for several things.
fn verb<'v>(number: usize, one: &'v str, several: &'v str) -> &'v str {
    if number == 1 { one } else { several }
}

/// The job of an allocation, as a user knows it.
fn job_name(state: &State, alloc: Option<AllocId>) -> String {
    let found = alloc.and_then(|id| state.alloc(&id));
    found.map_or_else(|| "another job".to_owned(), |alloc| format!("job {:?}", alloc.job.id.as_str()))
}

/// Excluded nodes by reason, the most frequent one first. `examples` gets a reason as the scheduler words it.
fn excluded(
    explanation: &Explanation,
    unavailable: &BTreeMap<&'static str, u32>,
    examples: &dyn Fn(&str) -> Vec<NamedNode>,
) -> Vec<ExcludedNodes> {
    let filtered = explanation.constraint_filtered.iter().map(|(text, nodes)| {
        (text.as_str(), text.contains("${").then(|| format!("constraint {text} not met")), *nodes)
    });
    let exhausted = explanation.dimension_exhausted.iter().map(|(dimension, nodes)| {
        let is_resource = matches!(dimension.as_str(), "cpu" | "memory" | "disk" | "cores" | "devices");
        (dimension.as_str(), is_resource.then(|| format!("not enough {dimension}")), *nodes)
    });
    let elsewhere = explanation.nodes_in_pool.saturating_sub(explanation.nodes_evaluated);
    let elsewhere = (elsewhere > 0).then_some((Unplaced::OTHER_DATACENTER, None, elsewhere));
    let unavailable = unavailable.iter().map(|(reason, nodes)| (*reason, None, *nodes));
    let all = exhausted.chain(filtered).chain(elsewhere).chain(unavailable).map(|(reason, reworded, nodes)| {
        let (examples, nodes) = (examples(reason), u64::from(nodes));
        ExcludedNodes { reason: reworded.unwrap_or_else(|| reason.to_owned()), nodes, examples }
    });
    let mut excluded: Vec<_> = all.collect();
    excluded.sort_by_key(|group| std::cmp::Reverse(group.nodes));
    excluded
}
