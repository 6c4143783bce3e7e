//! The version of a new allocation. Only a deployment in progress brings an unproven version to a further instance.

use std::sync::Arc;

use orch_model::serving::ServingVersion;
use orch_model::{AllocId, Allocation, Job};

use super::group::GroupReconciler;
use super::slots::Slot;
use super::versions::GroupAlloc;

/// The version of the job that a new allocation runs.
#[derive(Debug, Clone, Copy)]
pub enum PlacedVersion<'a> {
    /// The current one.
    Current,
    /// The current one, before its promotion.
    Canary,
    /// The current one is not proven or promoted yet, or its deployment is paused or has failed.
    Older(OlderVersion<'a>),
}

/// A group in an earlier version of its job.
#[derive(Debug, Clone, Copy)]
pub struct OlderVersion<'a> {
    pub job: &'a Job,
    /// Index of the group in `job`.
    pub group: u16,
    /// An allocation that has the version, which the job's history may lack. `None` for a serving version.
    pub model: Option<AllocId>,
}

impl<'a> PlacedVersion<'a> {
    pub const fn older(self) -> Option<OlderVersion<'a>> {
        match self {
            Self::Current | Self::Canary => None,
            Self::Older(older) => Some(older),
        }
    }

    /// The version of an allocation that does not run the current one.
    pub(super) fn like(alloc: &'a Allocation) -> Self {
        Self::Older(OlderVersion { job: &alloc.job, group: alloc.group, model: Some(alloc.id) })
    }
}

impl<'s, 'a> GroupReconciler<'s, 'a> {
    pub(super) fn serving(&self) -> Option<&'s ServingVersion> {
        self.input.serving.of_group(&self.group.name)
    }

    /// The newest allocation that was healthy under the group's former name, while the renaming is not complete.
    pub(super) fn find_before_renaming(&self, members: &[GroupAlloc<'a>]) -> Option<&'a Arc<Allocation>> {
        if self.serving().is_some() || self.pace.deployment().is_none() {
            return None;
        }
        let allocs = members.iter().map(|member| member.alloc);
        let proven = allocs.filter(|alloc| alloc.group_name() != self.group.name && alloc.is_healthy());
        proven.max_by_key(|alloc| alloc.job.version)
    }

    /// The version to which the instances of a renamed group return.
    fn version_before_renaming(&self) -> Option<PlacedVersion<'a>> {
        // No record says which instances have mounted their data under the new name, and may have migrated it.
        if self.group.writes_data() {
            return None;
        }
        self.before_renaming.map(|alloc| PlacedVersion::like(alloc))
    }

    /// The serving version of an instance; `None` if the group has none.
    pub(super) fn serving_version(&self, instance: u32) -> Option<PlacedVersion<'a>> {
        let Some(serving) = self.serving() else { return self.version_before_renaming() };
        let version = serving.of_instance(self.strategy.id_of(instance)?);
        if version == self.job.version {
            return Some(PlacedVersion::Current);
        }
        let job = (self.input.earlier_version)(version)?;
        let group = job.task_groups.iter().position(|group| group.name == self.group.name)?;
        Some(PlacedVersion::Older(OlderVersion { job, group: u16::try_from(group).ok()?, model: None }))
    }

    /// The version for the successor of an allocation.
    pub(super) fn version_after(&self, previous: &'a Arc<Allocation>) -> PlacedVersion<'a> {
        let is_current = previous.job.version == self.job.version;
        if self.canaries.is_some() && self.pace.is_member(previous) && previous.canary && !self.pace.has_failed() {
            return PlacedVersion::Canary;
        }
        let is_in_progress = self.canaries.is_none() && !self.pace.is_held() && !self.waits_for_proof();
        // An instance keeps the new version until that has failed, unless the old one has still been doing its work.
        let keeps_version = is_in_progress || (is_current && !self.pace.has_failed());
        if keeps_version && !(self.input.has_lost_stand_in)(previous) {
            return PlacedVersion::Current;
        }
        let own = if is_current { PlacedVersion::Current } else { PlacedVersion::like(previous) };
        let Some(serving) = self.serving_version(self.strategy.instance_of(previous)) else {
            return self.version_without_serving(own);
        };
        // The servers may not know yet that a task has started on the data.
        if previous.job.version > self.number_of(serving) && previous.may_mount_data() {
            return own;
        }
        serving
    }

    /// Whether old instances keep their version while a deployment runs, because the new one has not worked anywhere yet, has
    /// failed somewhere, or has no room. Only the steps of the deployment spread that.
    pub(super) fn waits_for_proof(&self) -> bool {
        // A rollout over a fleet counts its failures by itself.
        if self.keeps_nodes || self.strategy.count().is_none() {
            return false;
        }
        if self.serving().is_none() && self.before_renaming.is_none() {
            return false;
        }
        let Some(rollout) = self.pace.deployment().and_then(|active| active.groups.get(&self.group.name)) else {
            return false;
        };
        let is_unproven = rollout.placed > 0 && (rollout.healthy == 0 || rollout.unhealthy > 0);
        is_unproven || self.input.without_room.contains(&self.group.name)
    }

    /// The version for the successor of an allocation with the version `own`, in a group without a serving version.
    fn version_without_serving(&self, own: PlacedVersion<'a>) -> PlacedVersion<'a> {
        match (own, self.canaries) {
            (PlacedVersion::Older(_), Some(phase)) => phase.older.map_or(own, |older| PlacedVersion::like(older)),
            (PlacedVersion::Older(_), None) if self.job.has_serving_version(self.group) => own,
            (PlacedVersion::Older(_) | PlacedVersion::Current | PlacedVersion::Canary, _) => PlacedVersion::Current,
        }
    }

    /// The version for an instance without a predecessor; `None` if it has to wait.
    pub(super) fn version_of_fresh(&self, instance: u32) -> Option<PlacedVersion<'a>> {
        let serving = self.serving_version(instance);
        if self.pace.has_failed() && serving.is_some() {
            return serving;
        }
        let Some(phase) = self.canaries else { return Some(PlacedVersion::Current) };
        let newest = phase.older?;
        let version = serving.unwrap_or_else(|| PlacedVersion::like(newest));
        let count = newest.task_group().and_then(|group| u32::try_from(group.count).ok()).unwrap_or_default();
        // An autoscaler adds instances for the load, which does not wait for a promotion.
        let is_needed = self.strategy.count().is_none() || instance < count || self.group.is_autoscaled();
        // Nor does a user who scales a group whose new version was given up.
        let is_needed = is_needed || self.gate().skip().is_some();
        is_needed.then_some(version)
    }

    /// Whether a vacant instance stays vacant, because the deployment is paused or has failed.
    pub(super) fn holds_back(&self, slot: Option<&Slot<'a>>) -> bool {
        if !self.pace.is_held() || self.canaries.is_some() || slot.is_some_and(Slot::was_displaced) {
            return false;
        }
        !self.pace.has_failed() || (self.serving().is_none() && self.version_before_renaming().is_none())
    }

    /// Whether a failed allocation is replaced at once, because the serving version must do the work of its instance.
    pub(super) fn returns_to_serving(&self, failed: &'a Arc<Allocation>) -> bool {
        // A node that has gone back by itself runs the older version already.
        let is_given_up = self.pace.has_failed()
            && self.policy().is_some_and(|policy| policy.is_enabled())
            && !(self.input.has_stand_in)(failed);
        (is_given_up || (self.input.has_lost_stand_in)(failed))
            && self.number_of(self.version_after(failed)) < failed.job.version
    }

    pub(super) fn number_of(&self, version: PlacedVersion<'_>) -> u64 {
        version.older().map_or(self.job.version, |older| older.job.version)
    }
}
