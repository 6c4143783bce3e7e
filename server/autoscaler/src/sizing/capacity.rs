//! Finds reservations that no node could hold.

use orch_model::Job;
use orch_model::job::TaskGroup;
use orch_model::node::NodeStatus;
use orch_model::sizing::Resource;
use orch_model::units::Usage;
use orch_state::State;

/// The most of a resource that one node offers to a job.
#[derive(Debug, Clone, Copy)]
pub struct LargestNode {
    pub(super) resource: Resource,
    pub(super) capacity: u64,
}

impl LargestNode {
    /// `None` while the job's pool is empty.
    pub fn find(state: &State, job: &Job, resource: Resource) -> Option<Self> {
        let capacities = state.usage().rows().filter_map(|(_, row)| {
            let node = row.node.as_ref().filter(|node| node.status != NodeStatus::Down)?;
            (job.node_pool == "all" || job.node_pool == node.described.node_pool)
                .then(|| amount(resource, row.capacity))
        });
        Some(Self { resource, capacity: capacities.max()? })
    }

    /// A message if the tasks of `group` together need more than this node offers.
    pub fn shortfall(self, group: &TaskGroup) -> Option<String> {
        let Self { resource, capacity } = self;
        let needed = amount(resource, group.ask().ok()?.usage);
        let unit = resource.unit();
        (needed > capacity).then(|| {
            format!(
                "group {:?} then needs {needed} {unit}, but the largest node of its pool has {capacity}",
                group.name
            )
        })
    }
}

fn amount(resource: Resource, usage: Usage) -> u64 {
    match resource {
        Resource::Cpu => usage.cpu.0.into(),
        Resource::Memory => usage.memory.0,
    }
}
