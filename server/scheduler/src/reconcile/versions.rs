//! Which update the job's current version requires of allocations of earlier ones.

use std::sync::Arc;

use orch_model::diff::{UpdateKind, update_kind};
use orch_model::{Allocation, Job};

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
    /// It must be replaced.
    Destructive,
}

/// Maps the groups of earlier versions of the job to those of the current one. Each version is compared once.
#[derive(Default)]
pub(super) struct VersionMap {
    compared: Vec<(u64, Vec<Option<GroupMapping>>)>,
}

/// The index of the group in the current version, and the update that its allocations need.
type GroupMapping = (u16, RequiredUpdate);

impl VersionMap {
    /// The group of `job` that an allocation belongs to; `None` if it belongs to none, or to an earlier incarnation.
    pub(super) fn group_of(&mut self, job: &Job, alloc: &Allocation) -> Option<GroupMapping> {
        if alloc.job.create_index != job.create_index {
            return None;
        }
        if alloc.job.version == job.version {
            return Some((alloc.group, RequiredUpdate::Current));
        }
        let at = match self.compared.iter().position(|(version, _)| *version == alloc.job.version) {
            Some(at) => at,
            None => {
                let groups =
                    alloc.job.task_groups.iter().map(|group| map_group(&alloc.job, job, &group.name)).collect();
                self.compared.push((alloc.job.version, groups));
                self.compared.len() - 1
            }
        };
        self.compared.get(at)?.1.get(usize::from(alloc.group)).copied()?
    }
}

fn map_group(old: &Job, new: &Job, group: &str) -> Option<GroupMapping> {
    let at = new.task_groups.iter().position(|candidate| candidate.name == group)?;
    let update = match update_kind(old, new, group) {
        UpdateKind::None | UpdateKind::InPlace => RequiredUpdate::InPlace,
        UpdateKind::Destructive => RequiredUpdate::Destructive,
    };
    Some((u16::try_from(at).ok()?, update))
}
