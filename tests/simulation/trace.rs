//! The record of a run, printed when an invariant is violated.

use std::collections::VecDeque;

use orch_model::plan::Plan;
use orch_model::{AllocId, NodeId};
use orch_state::Command;

const MAX_EVENTS: usize = 3000;
const MAX_LINE_BYTES: usize = 600;

/// Lines with their times in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    /// All steps of the operator and the world.
    pub(crate) story: Vec<(u64, String)>,
    /// The latest steps, log entries and events of nodes.
    pub(crate) events: VecDeque<(u64, String)>,
}

impl Trace {
    pub(crate) fn add(&mut self, now_ms: u64, mut line: String) {
        if self.events.len() >= MAX_EVENTS {
            self.events.pop_front();
        }
        line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
        self.events.push_back((now_ms, line));
    }
}

/// The name that `testing::node` gives the node with this ID.
pub(crate) fn node_name(id: NodeId) -> String {
    format!("node-{}", id.as_uuid().as_u128() - 1)
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Summarises a command in one line.
pub(crate) fn summary(command: &Command) -> String {
    let details = match command {
        Command::ApplyPlans(command) => list(command.plans.iter().map(plan_summary)),
        Command::UpdateAllocs(command) => list(command.updates.iter().map(|(_, update)| {
            let health = update.health.map_or("", |is_healthy| if is_healthy { " healthy" } else { " unhealthy" });
            format!("{} {}{health}", update.id.short(), update.client_status)
        })),
        Command::PutEvals(command) => list(command.evals.iter().map(|eval| format!("{} {}", eval.job_id, eval.status))),
        Command::RegisterJob(command) => command.job.key().to_string(),
        Command::DeregisterJob(command) => command.job.to_string(),
        Command::Reap(command) => {
            let allocs = command.allocs.iter().map(|id| id.short());
            let nodes = command.nodes.iter().copied().map(node_name);
            let deployments = command.deployments.iter().map(|id| format!("deployment {}", id.short()));
            list(allocs.chain(command.jobs.iter().map(ToString::to_string)).chain(nodes).chain(deployments))
        }
        Command::RegisterNode(command) => node_name(command.node_id),
        Command::DescribeNode(command) => {
            format!("{} has {}", node_name(command.node_id), list(command.description.host_volumes.keys().cloned()))
        }
        Command::NodeTransitions(command) => list(
            command
                .transitions
                .iter()
                .map(|transition| format!("{} {:?}", node_name(transition.node_id), transition.status)),
        ),
        Command::PutHostVolume(command) => format!("{} {}", command.volume.id.short(), command.volume.state),
        Command::RestoreState(_) => String::new(),
        other => return format!("{other:?}"),
    };
    format!("{} {details}", command.name())
}

pub(crate) fn plan_summary(plan: &Plan) -> String {
    let after = |previous: AllocId| format!(" after {}", previous.short());
    let placements = plan.placements.iter().map(|placement| {
        let previous = placement.previous.map(after).unwrap_or_default();
        let victims =
            placement.preempts.iter().fold(String::new(), |text, victim| text + " evicting " + &victim.short());
        format!(
            "place {}[{}] on {}{previous}{victims}",
            placement.alloc_id.short(),
            placement.index,
            node_name(placement.node_id)
        )
    });
    let stops = plan.stops.iter().map(|stop| format!("stop {} {:?}", stop.alloc_id.short(), stop.reason));
    let in_place = plan.in_place.iter().map(|update| format!("update {}", update.alloc_id.short()));
    let created = plan.deployment.iter().map(|deployment| format!("deploy {}", deployment.id.short()));
    let updated =
        plan.deployment_updates.iter().map(|update| format!("deployment {} {:?}", update.id.short(), update.status));
    let totals = plan.desired_totals.iter().map(|(group, total)| format!("{total} of {group}"));
    let later = plan.follow_ups.iter().map(|follow_up| format!("follow up {}", follow_up.alloc_id.short()));
    let changes =
        list(placements.chain(stops).chain(in_place).chain(created).chain(updated).chain(totals).chain(later));
    format!("{}@{} [{changes}]", plan.job.job, plan.job.version)
}
