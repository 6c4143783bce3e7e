//! The volumes of new allocations: which nodes can provide them, and which requests can be placed together.

use std::sync::Arc;

use orch_model::csi::{CsiAsk, CsiVolume, VolumeKey};
use orch_model::job::TaskGroup;
use orch_model::volume::VolumeAsk;
use orch_model::{AllocId, Node};
use orch_state::csi_fit::{NodeRefusal, VolumeRefusal, reaches};
use orch_state::fits::has_volume;
use orch_state::{NodeRow, State};

use super::{GroupVersion, Placer};
use crate::feasible::MISSING_VOLUMES;
use crate::obstacle::Obstacle;
use crate::reconcile::PlacementRequest;

/// The volumes that an allocation needs.
#[derive(Debug)]
pub(super) struct VolumeNeeds<'a> {
    state: &'a State,
    pub(super) host: Vec<VolumeAsk>,
    csi: Vec<CsiNeed<'a>>,
    /// Why no node can provide them.
    refusal: Option<String>,
}

#[derive(Debug)]
struct CsiNeed<'a> {
    volume: &'a Arc<CsiVolume>,
    /// The reasons for nodes without the plugin, and with an unhealthy one.
    texts: [String; 2],
}

impl<'a> VolumeNeeds<'a> {
    pub(super) const fn none(state: &'a State) -> Self {
        Self { state, host: Vec::new(), csi: Vec::new(), refusal: None }
    }

    /// Why a node lacks one of the volumes, as the API names it.
    #[inline]
    pub(super) fn unmet(&self, row: &NodeRow) -> Option<&str> {
        if !self.host.iter().all(|ask| has_volume(row, ask).is_ok()) {
            return Some(MISSING_VOLUMES);
        }
        if self.has_csi() { self.unmet_csi(row.node.as_deref()?) } else { None }
    }

    #[inline]
    pub(super) fn has_csi(&self) -> bool {
        !self.csi.is_empty() || self.refusal.is_some()
    }

    fn unmet_csi(&self, node: &Node) -> Option<&str> {
        let of_node = self.csi.iter().filter_map(|need| {
            Some(match reaches(node, need.volume).err()? {
                NodeRefusal::NoPlugin => need.texts[0].as_str(),
                NodeRefusal::Unhealthy => need.texts[1].as_str(),
                NodeRefusal::Topology => "did not meet topology requirement",
            })
        });
        self.refusal.as_deref().into_iter().chain(of_node).next()
    }

    /// Checks that a node can mount the CSI volumes beside those of its allocations and of `planned` ones.
    pub(super) fn csi_fits(
        &self,
        row: &NodeRow,
        planned: &[VolumeKey],
        leaving: Option<AllocId>,
    ) -> Result<(), Obstacle> {
        let node = row.node.as_deref().filter(|node| self.unmet_csi(node).is_none()).ok_or(Obstacle::CsiVolumes)?;
        let mut wanted = self.csi.iter().map(|need| &need.volume.key).chain(planned);
        let has_slots = !self.is_limited_on(node) || self.state.has_volume_slots(node, &mut wanted, leaving);
        has_slots.then_some(()).ok_or(Obstacle::VolumeSlots)
    }

    fn is_limited_on(&self, node: &Node) -> bool {
        self.csi.iter().any(|need| reaches(node, need.volume).is_ok_and(|limit| limit > 0))
    }

    /// The CSI volumes, if the node has a limit that they count against.
    pub(super) fn limited_on(&self, row: &NodeRow) -> Vec<VolumeKey> {
        let is_limited = self.has_csi() && row.node.as_deref().is_some_and(|node| self.is_limited_on(node));
        self.csi.iter().filter(|_| is_limited).map(|need| need.volume.key.clone()).collect()
    }

    /// Whether the same nodes can provide both.
    fn is_like(&self, other: &Self) -> bool {
        let place = |need: &CsiNeed<'a>| (&need.volume.plugin_id, &need.volume.topologies);
        self.host == other.host
            && self.refusal == other.refusal
            && self.csi.iter().map(place).eq(other.csi.iter().map(place))
    }
}

/// Nomad's words for a refusal.
fn refusal_text(ask: &CsiAsk, refusal: VolumeRefusal<'_>) -> String {
    let id = &ask.key.id;
    match refusal {
        VolumeRefusal::Missing => format!("missing CSI Volume {id}"),
        VolumeRefusal::Deleting => format!("CSI volume {id} is being deleted"),
        VolumeRefusal::Unsupported => format!("CSI volume {id} does not offer {}", ask.usage.capability),
        VolumeRefusal::Taken(_) => exhausted(ask),
    }
}

fn exhausted(ask: &CsiAsk) -> String {
    let kind = if ask.usage.writes { "writer" } else { "reader" };
    format!("CSI volume {} has exhausted its available {kind} claims", ask.key.id)
}

impl<'a> Placer<'a> {
    /// The volumes of a request, or of the first instance, given the placements so far.
    pub(super) fn volume_needs(&self, spec: &TaskGroup, request: Option<&PlacementRequest<'a>>) -> VolumeNeeds<'a> {
        let (state, index) = (self.state, request.map_or(0, |request| request.index));
        let mut needs =
            VolumeNeeds { host: state.volume_asks(&self.job.key(), spec, index), ..VolumeNeeds::none(state) };
        let previous = request.and_then(|request| request.previous).map(|previous| previous.id);
        for ask in spec.csi_volumes(&self.job.namespace, index) {
            let mut planned = self.planned_volumes.get(&ask.key).into_iter().flatten();
            match state.usable_volume(&ask, previous) {
                Err(refusal) => needs.refusal = Some(refusal_text(&ask, refusal)),
                Ok(_) if planned.any(|usage| usage.excludes(ask.usage)) => needs.refusal = Some(exhausted(&ask)),
                Ok(volume) => {
                    let texts = ["missing", "unhealthy"].map(|how| format!("CSI plugin {} is {how}", volume.plugin_id));
                    needs.csi.push(CsiNeed { volume, texts });
                }
            }
        }
        needs
    }

    /// Calls `place` for each run of requests whose volumes are on the same nodes. Each call may scan all nodes.
    pub(super) fn by_volumes(
        &mut self,
        version: &GroupVersion<'_>,
        requests: Vec<PlacementRequest<'a>>,
        place: &mut dyn FnMut(&mut Self, &VolumeNeeds<'a>, Vec<PlacementRequest<'a>>),
    ) {
        let Some(spec) = version.job.task_groups.get(usize::from(version.position)) else { return };
        if !spec.has_csi_volumes() && !version.feasibility.rules.has_own_volumes {
            let needs = self.volume_needs(spec, None);
            return place(self, &needs, requests);
        }
        let is_contended =
            spec.volumes.values().any(|it| !it.per_alloc && it.csi_use().is_some_and(|it| it.is_exclusive()));
        // The slots of a node are counted by volume, which differs between such requests.
        let has_own_csi = spec.volumes.values().any(|it| it.per_alloc && it.csi_use().is_some());
        let mut requests = requests.into_iter().peekable();
        while let Some(first) = requests.next() {
            let needs = self.volume_needs(spec, Some(&first));
            let is_limited = || self.state.nodes().any(|node| needs.is_limited_on(node));
            let is_alone = needs.refusal.is_none() && (is_contended || has_own_csi && is_limited());
            let mut run = vec![first];
            while let Some(next) =
                requests.next_if(|next| !is_alone && needs.is_like(&self.volume_needs(spec, Some(next))))
            {
                run.push(next);
            }
            let before = self.placements.len();
            place(self, &needs, run);
            let placed = self.placements.iter().skip(before).map(|placement| placement.index);
            for ask in placed.flat_map(|index| spec.csi_volumes(&self.job.namespace, index)) {
                self.planned_volumes.entry(ask.key).or_default().insert(ask.usage);
            }
        }
    }
}
