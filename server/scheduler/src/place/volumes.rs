//! The volumes of new allocations: which nodes can provide them, and which requests can be placed together.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use orch_model::AllocId;
use orch_model::csi::{CsiAsk, CsiVolume, VolumeKey};
use orch_model::job::TaskGroup;
use orch_model::volume::VolumeAsk;
use orch_state::csi_fit::{NodeRefusal, VolumeRefusal, reaches};
use orch_state::fits::has_volume;
use orch_state::usage::RowId;
use orch_state::{NodeRow, State};

use super::{GroupVersion, Placer};
use crate::feasible::MISSING_VOLUMES;
use crate::obstacle::Obstacle;
use crate::reconcile::PlacementRequest;

/// Number of CSI profiles of nodes whose results are cached. Most clusters have one profile for each zone.
const CACHED_VERDICTS: usize = 16;

/// Whether a node limits its number of CSI volumes, or the position of a volume that it refuses.
type CsiVerdict = Result<bool, (usize, NodeRefusal)>;

/// The volumes that an allocation needs.
#[derive(Debug)]
pub(super) struct VolumeNeeds<'a> {
    state: &'a State,
    pub(super) host: Vec<VolumeAsk>,
    /// The rows that have the rarest of `host`, ascending. `None` if `host` is empty.
    pub(super) holders: Option<&'a [RowId]>,
    csi: Vec<CsiNeed<'a>>,
    /// By `csi_profile`: reading the plugins of each node would take most of a scan's time.
    verdicts: [Cell<Option<(u64, CsiVerdict)>>; CACHED_VERDICTS],
    /// Why no node can provide the volumes.
    refusal: Option<String>,
}

#[derive(Debug)]
struct CsiNeed<'a> {
    volume: &'a Arc<CsiVolume>,
    /// The reasons for nodes without the plugin, and with an unhealthy one.
    texts: OnceCell<[String; 2]>,
}

impl<'a> VolumeNeeds<'a> {
    pub(super) fn none(state: &'a State) -> Self {
        Self { state, host: Vec::new(), holders: None, csi: Vec::new(), verdicts: Default::default(), refusal: None }
    }

    /// As [`Self::unmet`], but does not read the volumes of a node that is not among the holders.
    #[inline]
    pub(super) fn unmet_at(&self, row_id: RowId, row: &NodeRow) -> Option<&str> {
        let lacks = self.holders.is_some_and(|holders| holders.binary_search(&row_id).is_err());
        if lacks { Some(MISSING_VOLUMES) } else { self.unmet(row) }
    }

    /// Why a node lacks one of the volumes, as the API names it.
    #[inline]
    pub(super) fn unmet(&self, row: &NodeRow) -> Option<&str> {
        if !self.host.iter().all(|ask| has_volume(row, ask).is_ok()) {
            return Some(MISSING_VOLUMES);
        }
        if self.has_csi() { self.unmet_csi(row) } else { None }
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.host.is_empty() && !self.has_csi()
    }

    #[inline]
    pub(super) const fn has_csi(&self) -> bool {
        !self.csi.is_empty() || self.refusal.is_some()
    }

    fn verdict(&self, row: &NodeRow) -> CsiVerdict {
        let slot = usize::try_from(row.csi_profile % CACHED_VERDICTS as u64).ok().and_then(|at| self.verdicts.get(at));
        if let Some((_, verdict)) = slot.and_then(Cell::get).filter(|(profile, _)| *profile == row.csi_profile) {
            return verdict;
        }
        let verdict = self.csi.iter().enumerate().try_fold(false, |is_limited, (position, need)| {
            let limit = row.node.as_deref().map_or(Err(NodeRefusal::NoPlugin), |node| reaches(node, need.volume));
            limit.map(|limit| is_limited || limit > 0).map_err(|refusal| (position, refusal))
        });
        slot.inspect(|slot| slot.set(Some((row.csi_profile, verdict))));
        verdict
    }

    fn unmet_csi(&self, row: &NodeRow) -> Option<&str> {
        self.refusal.as_deref().or_else(|| {
            let (position, refusal) = self.verdict(row).err()?;
            let CsiNeed { volume, texts } = self.csi.get(position)?;
            let [missing, unhealthy] = texts.get_or_init(|| {
                ["missing", "unhealthy"].map(|how| format!("CSI plugin {} is {how}", volume.plugin_id))
            });
            Some(match refusal {
                NodeRefusal::NoPlugin => missing.as_str(),
                NodeRefusal::Unhealthy => unhealthy.as_str(),
                NodeRefusal::Topology => "did not meet topology requirement",
            })
        })
    }

    /// Checks that a node can mount the CSI volumes beside those of its allocations and of `planned` ones.
    pub(super) fn csi_fits(
        &self,
        row: &NodeRow,
        planned: &[VolumeKey],
        leaving: Option<AllocId>,
    ) -> Result<(), Obstacle> {
        let is_limited = self.verdict(row).ok().filter(|_| self.refusal.is_none()).ok_or(Obstacle::CsiVolumes)?;
        let mut wanted = self.csi.iter().map(|need| &need.volume.key).chain(planned);
        let has_slots = !is_limited
            || row.node.as_deref().is_some_and(|node| self.state.has_volume_slots(node, &mut wanted, leaving));
        has_slots.then_some(()).ok_or(Obstacle::VolumeSlots)
    }

    /// The CSI volumes, if the node has a limit that they count against.
    pub(super) fn limited_on(&self, row: &NodeRow) -> Vec<VolumeKey> {
        let is_limited = self.has_csi() && self.verdict(row) == Ok(true);
        self.csi.iter().filter(|_| is_limited).map(|need| need.volume.key.clone()).collect()
    }

    /// Whether the same nodes can provide both sets of volumes.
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
        VolumeRefusal::SecondId => format!("CSI volume {id} is also registered under another ID"),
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
        let state = self.state;
        let index = request.map_or(0, |request| request.index);
        let host = state.volume_asks(&self.job.key(), spec, index);
        let holders = host.iter().map(|ask| state.usage().rows_with_volume(&ask.source)).min_by_key(|rows| rows.len());
        let mut needs = VolumeNeeds { host, holders, ..VolumeNeeds::none(state) };
        let previous = request.and_then(|request| request.previous).map(|previous| previous.id);
        for ask in spec.csi_volumes(&self.job.namespace, index) {
            let mut planned = self.planned_volumes.get(&ask.key).into_iter().flatten();
            match state.usable_volume(&ask, previous) {
                Err(refusal) => needs.refusal = Some(refusal_text(&ask, refusal)),
                Ok(_) if planned.any(|usage| usage.excludes(ask.usage)) => needs.refusal = Some(exhausted(&ask)),
                Ok(volume) => needs.csi.push(CsiNeed { volume, texts: OnceCell::new() }),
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
        let is_contended = spec
            .volumes
            .values()
            .any(|volume| !volume.per_alloc && volume.csi_use().is_some_and(|usage| usage.is_exclusive()));
        // The slots of a node are counted by volume, which differs between such requests.
        let has_own_csi = spec.volumes.values().any(|volume| volume.per_alloc && volume.csi_use().is_some());
        let mut requests = requests.into_iter().peekable();
        while let Some(first) = requests.next() {
            let needs = self.volume_needs(spec, Some(&first));
            let is_limited = || self.state.usage().rows().any(|(_, row)| needs.verdict(row) == Ok(true));
            let is_alone =
                needs.refusal.is_none() && (is_contended || has_own_csi && requests.peek().is_some() && is_limited());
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
