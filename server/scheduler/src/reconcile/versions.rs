//! Which update the job's current version requires of allocations of earlier ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::diff::{UpdateKind, update_kind};
use orch_model::{Allocation, Job};

use crate::renaming::group_after;

/// An allocation of a group, with the update that the job's current version requires.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupAlloc<'a> {
    pub(super) alloc: &'a Arc<Allocation>,
    /// Instance number, copied here because thousands of allocations are sorted by it.
    pub(super) instance: u32,
    pub(super) update: RequiredUpdate,
    /// Whether it is a canary; copied for the same reason.
    pub(super) canary: bool,
    /// Whether nothing is to be decided about it, so that later passes need not fetch it from memory again.
    pub(super) is_steady: bool,
}

/// The update that the job's current version requires of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequiredUpdate {
    /// None: it runs the current version.
    Current,
    /// It is updated while it runs.
    InPlace,
    /// It must be replaced, because the versions differ too much or because it has ended.
    Destructive,
}

/// Maps the groups of earlier versions of the job to the groups of the current version.
///
/// A group of a version is compared at most once, and only for an allocation that can hold a slot: a comparison is
/// costly, and a job that is deployed often has ended allocations of hundreds of versions.
#[derive(Default)]
pub(super) struct VersionMap {
    /// By version and index of the group in it. `None` if the current version lacks the group.
    groups: BTreeMap<(u64, u16), Option<MappedGroup>>,
}

/// What has become of a group of an earlier version.
struct MappedGroup {
    /// Its index in the current version.
    index: u16,
    /// `None` until the versions are compared.
    update: Option<RequiredUpdate>,
}

impl VersionMap {
    /// The index of the group of `job` that an allocation belongs to, and the update that it needs. `None` if it
    /// belongs to none, or to an earlier incarnation.
    pub(super) fn group_of(&mut self, job: &Job, alloc: &Allocation) -> Option<(u16, RequiredUpdate)> {
        if alloc.job.create_index != job.create_index {
            return None;
        }
        if alloc.job.version == job.version {
            return Some((alloc.group, RequiredUpdate::Current));
        }
        let group = self.groups.entry((alloc.job.version, alloc.group)).or_insert_with(|| map_group(job, alloc));
        let group = group.as_mut()?;
        if has_ended(alloc) {
            return Some((group.index, RequiredUpdate::Destructive));
        }
        Some((group.index, *group.update.get_or_insert_with(|| compare(job, alloc))))
    }
}

fn map_group(job: &Job, alloc: &Allocation) -> Option<MappedGroup> {
    let (at, _) = group_after(job, &alloc.job, alloc.group_name())?;
    Some(MappedGroup { index: u16::try_from(at).ok()?, update: None })
}

/// A failed allocation has not ended in this sense: it holds its slot until it is stopped.
fn has_ended(alloc: &Allocation) -> bool {
    alloc.desired.is_stop() || matches!(alloc.client_status, ClientStatus::Complete | ClientStatus::Lost)
}

fn compare(job: &Job, alloc: &Allocation) -> RequiredUpdate {
    match update_kind(&alloc.job, job, alloc.group_name()) {
        UpdateKind::None | UpdateKind::InPlace => RequiredUpdate::InPlace,
        UpdateKind::Destructive => RequiredUpdate::Destructive,
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::DesiredStatus;
    use orch_model::testing;

    use super::*;

    #[test]
    fn versions_are_compared_only_for_allocations_that_can_hold_a_slot() {
        let old = Arc::new(testing::job("web", 1));
        let new = Job { version: 1, ..testing::job("web", 2) };
        let alloc = |desired, client_status| Allocation { desired, client_status, ..testing::alloc(1, &old) };
        let ended = [
            alloc(DesiredStatus::Stop, ClientStatus::Running),
            alloc(DesiredStatus::Stop, ClientStatus::Failed),
            alloc(DesiredStatus::Run, ClientStatus::Complete),
            alloc(DesiredStatus::Run, ClientStatus::Lost),
        ];
        for status in [ClientStatus::Pending, ClientStatus::Running, ClientStatus::Unknown, ClientStatus::Failed] {
            let mut versions = VersionMap::default();
            for alloc in &ended {
                assert_eq!(versions.group_of(&new, alloc), Some((0, RequiredUpdate::Destructive)));
            }
            assert!(versions.groups.values().flatten().all(|group| group.update.is_none()));
            let holder = alloc(DesiredStatus::Run, status);
            assert_eq!(versions.group_of(&new, &holder), Some((0, RequiredUpdate::InPlace)), "{status:?}");
        }
    }
}
