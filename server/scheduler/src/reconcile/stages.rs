//! Staged rollouts of system jobs: nodes take their turn by a label, and a first instance waits for it like an update.

use orch_model::NodeId;

use super::group::GroupReconciler;
use super::slots::{Slot, SlotHolder};
use super::versions::RequiredUpdate;
use super::{GroupDecisions, PlacementRequest};

impl<'a> GroupReconciler<'_, 'a> {
    pub(super) fn stage_of(&self, node: &NodeId) -> usize {
        self.strategy.turn_of(node).map_or(0, |turn| turn.stage)
    }

    pub(super) fn stage_of_request(&self, request: &PlacementRequest<'_>) -> usize {
        request.node.map_or(0, |node| self.stage_of(&node))
    }

    /// Takes the first instances that have to wait for their turn out of the placements, earliest stage first.
    pub(super) fn take_paced(&self, decisions: &mut GroupDecisions<'a>) -> Vec<PlacementRequest<'a>> {
        let is_paced = |request: &mut PlacementRequest<'a>| {
            let turn = request.node.and_then(|node| self.strategy.turn_of(&node));
            request.joins_rollout() && turn.is_some_and(|turn| turn.has_room)
        };
        let mut paced: Vec<_> = decisions.placements.extract_if(.., is_paced).collect();
        paced.sort_by_cached_key(|request| self.stage_of_request(request));
        paced
    }

    /// The last stage whose nodes may get the new version now.
    ///
    /// A stage opens when all reached nodes of the earlier stages are done. It stays open when one of those nodes
    /// returns late: in a fleet whose nodes come and go, it would otherwise wait most of the time.
    pub(super) fn open_stage(&self, slots: &[Slot<'a>], paced: &[PlacementRequest<'a>]) -> usize {
        if self.group.update.as_ref().is_none_or(|update| update.stages.is_empty()) {
            return 0;
        }
        let mut unfinished = paced.first().map(|request| self.stage_of_request(request));
        let mut begun = 0;
        for holder in slots.iter().filter_map(|slot| slot.holder) {
            let alloc = holder.alloc();
            let stage = self.stage_of(&holder.alloc().node_id);
            if self.pace.is_member(alloc) {
                begun = begun.max(stage);
            }
            let is_unfinished = match holder {
                SlotHolder::Live(member) | SlotHolder::Failed(member)
                    if member.update == RequiredUpdate::Destructive =>
                {
                    true
                }
                SlotHolder::Live(_) => self.pace.is_member(alloc) && !alloc.is_serving() && !alloc.is_unhealthy(),
                SlotHolder::Failed(_)
                | SlotHolder::Migrating(_)
                | SlotHolder::Disconnected(_)
                | SlotHolder::Finished(_) => false,
            };
            if is_unfinished {
                unfinished = Some(unfinished.map_or(stage, |earliest| earliest.min(stage)));
            }
        }
        unfinished.unwrap_or(usize::MAX).max(begun)
    }
}
