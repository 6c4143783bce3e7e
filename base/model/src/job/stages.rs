//! The keys of `update` for fleets: steps by share, stages by label, and tolerated failures.

use super::{JobType, TaskGroup, UpdateStrategy};
use crate::Job;
use crate::node::NodeDescription;

/// A whole percentage from 0 to 100, written as `10%`.
pub fn percent(text: &str) -> Option<usize> {
    text.strip_suffix('%')?.parse().ok().filter(|percent| *percent <= 100)
}

impl UpdateStrategy {
    pub const MAX_STAGES: usize = 20;

    /// How many of `instances` are replaced at the same time. A share is rounded up.
    pub fn step_size(&self, instances: usize) -> usize {
        match percent(&self.max_parallel_share) {
            Some(share) => (instances * share).div_ceil(100).max(1),
            None => usize::try_from(self.max_parallel()).unwrap_or(0),
        }
    }

    /// Whether the block has any key for fleets. Then the first version of a system job takes steps, too.
    pub fn is_staged(&self) -> bool {
        !self.max_parallel_share.is_empty() || self.tolerates_failures() || !self.stages.is_empty()
    }

    pub fn tolerates_failures(&self) -> bool {
        !self.max_failures.is_empty()
    }

    /// Whether a rollout goes on although `failed` of the `reached` instances with the new version have failed.
    pub fn tolerates(&self, failed: usize, reached: usize) -> bool {
        failed * 100 <= percent(&self.max_failures).unwrap_or(0) * reached
    }

    /// The position of a node's stage. Nodes that no stage names come last.
    pub fn stage_of(&self, node: &NodeDescription) -> usize {
        let value = node.meta.get(&self.stage_label);
        self.stages.iter().position(|stage| Some(stage) == value).unwrap_or(self.stages.len())
    }
}

impl Job {
    /// Whether the instances of a group stay on their nodes while the nodes are away, instead of being replaced
    /// elsewhere.
    pub fn keeps_nodes(&self, group: &TaskGroup) -> bool {
        matches!(self.kind(), Some(JobType::System | JobType::Sysbatch))
            || group.disconnect.as_ref().is_some_and(|disconnect| disconnect.replace == Some(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_rounded_up_and_never_zero() {
        let update = UpdateStrategy { max_parallel_share: "10%".into(), ..UpdateStrategy::default() };
        assert_eq!([0, 1, 10, 11, 1000].map(|instances| update.step_size(instances)), [1, 1, 1, 2, 100]);
    }

    #[test]
    fn failures_are_tolerated_up_to_their_share_of_the_reached_instances() {
        let update = UpdateStrategy { max_failures: "5%".into(), ..UpdateStrategy::default() };
        let tolerated = [(0, 0), (1, 19), (1, 20), (6, 100)].map(|(failed, reached)| update.tolerates(failed, reached));
        assert_eq!(tolerated, [true, false, true, false]);
    }
}
