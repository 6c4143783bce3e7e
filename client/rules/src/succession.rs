//! What a new allocation waits for on its node, and whose sticky disk it takes over.
//!
//! The servers link an allocation to one predecessor, which may never have run, and after a purge to none.
//! So the node goes by the instance: no allocation starts while another of its name still stops.

use std::collections::BTreeSet;
use std::time::Duration;

use orch_model::allocation::AllocPort;
use orch_model::apps::DataStore;
use orch_model::{AllocId, Allocation};

use crate::disks::{holder_for, newer_than};
use crate::{DiskHolder, LocalAlloc, LocalAllocs};

/// How long the sticky disk of an allocation that the servers have forgotten waits for a successor.
pub const KEPT_FOR: Duration = Duration::from_secs(10 * 60);

/// The allocation whose data is taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreviousAlloc {
    /// The predecessor ran on this node and has ended.
    Local(AllocId),
    /// The predecessor ran on another node.
    Remote(AllocId),
    /// The data is with `local`, which has ended, unless `remote` has begun on another node. The servers find that out.
    Either { local: AllocId, remote: AllocId },
    /// The predecessor's data is in use, was garbage collected, or stays on another node.
    Unavailable(AllocId),
    /// The predecessor was removed with its job, which may have been another job of the same name.
    Trashed,
}

/// Whether an allocation must wait for another that still stops.
pub fn waits_for_previous(node: &impl LocalAllocs, alloc: &Allocation) -> bool {
    let is_replaced = |previous: &Allocation| previous.desired.is_stop() || previous.handed_over;
    let mut linked = linked_predecessors(node, alloc).into_iter().filter_map(|id| node.get(id));
    let is_in_the_way = |other: LocalAlloc<'_>| {
        let id = other.alloc.id;
        // After a reconnect, the replacement can arrive before the stop of the lost allocation.
        let may_end = other.removed || other.alloc.is_terminal() || node.is_outdated(id);
        // An increase must not wait for the requests of the instance that a decrease has removed.
        let is_finishing = || other.alloc.transition.finishes_requests && other.alloc.can_run_beside_successor();
        // Nor does a canary wait for an allocation that stops only when its own successor is ready.
        let runs_on = || !other.removed && (is_finishing() || node.runs_on(id));
        // Servers count the ports of lost and purged allocations as free.
        other.has_runner
            && may_end
            && id != alloc.id
            && (share_port(alloc, other.alloc) || succeeds(alloc, other.alloc) && !runs_on())
    };
    !alloc.is_terminal()
        && (linked.any(|previous| previous.has_runner && is_replaced(previous.alloc)) || node.all().any(is_in_the_way))
}

/// Whether `alloc` may have been waiting for `previous`.
pub fn follows(node: &impl LocalAllocs, alloc: &Allocation, previous: AllocId) -> bool {
    linked_predecessors(node, alloc).contains(&previous)
        || node.get(previous).is_some_and(|ended| succeeds(alloc, ended.alloc) || share_port(alloc, ended.alloc))
}

/// The allocation that `alloc` replaces, and those that were preempted for it, or for an earlier allocation of its instance
/// that never began and so has not waited for them.
fn linked_predecessors(node: &impl LocalAllocs, alloc: &Allocation) -> Vec<AllocId> {
    let mut linked: Vec<_> = alloc.predecessors().collect();
    if alloc.previous.and_then(|id| node.get(id)).is_none_or(|previous| previous.has_begun()) {
        return linked;
    }
    for other in node.all() {
        let is_earlier = other.alloc.create_index < alloc.create_index && other.alloc.is_same_instance(alloc);
        if is_earlier && !other.has_begun() {
            linked.extend(other.alloc.victims());
        }
    }
    linked
}

fn succeeds(alloc: &Allocation, other: &Allocation) -> bool {
    alloc.is_same_instance(other) || takes_data(alloc, other)
}

/// Whether `alloc` writes to the data of another group. The servers hand data over as soon as its writer is lost, which
/// may still run here.
fn takes_data(alloc: &Allocation, other: &Allocation) -> bool {
    if alloc.job_key() == other.job_key() && alloc.group_name() == other.group_name() {
        return false;
    }
    DataStore::any_overlap(&unclaimed_stores(alloc), &unclaimed_stores(other))
}

/// Those for which no [claim](crate::writers) makes a second writer wait.
fn unclaimed_stores(alloc: &Allocation) -> BTreeSet<DataStore> {
    let requests = alloc.task_group().into_iter().flat_map(|group| group.volumes.values());
    let shared: Vec<&str> = requests.filter(|it| !it.access_mode.is_empty()).map(|it| it.source.as_str()).collect();
    let is_unclaimed = |store: &DataStore| match store {
        DataStore::Path(_) | DataStore::EngineVolume(_) => true,
        DataStore::HostVolume(_, name) => shared.contains(&name.as_str()),
        DataStore::CsiVolume(..) => false,
    };
    alloc.data_uses().map(|used| used.store).filter(is_unclaimed).collect()
}

fn share_port(alloc: &Allocation, other: &Allocation) -> bool {
    let is_held =
        |port: &AllocPort| other.ports.iter().any(|held| (held.address, held.value) == (port.address, port.value));
    alloc.ports.iter().any(|port| !port.ignore_collision && is_held(port))
}

/// Where `alloc` gets its data from, if its ephemeral disk is sticky and it is not the first of its instance.
pub fn previous_data(node: &impl LocalAllocs, alloc: &Allocation) -> Option<PreviousAlloc> {
    if !alloc.has_sticky_disk() || alloc.is_terminal() {
        return None;
    }
    match holder_for(node, alloc) {
        DiskHolder::Local(holder) => Some(local_data(node, node.get(holder.id)?, alloc)),
        DiskHolder::Unknown(_) if was_here(alloc) && node.has_trashed_disk(alloc) => Some(PreviousAlloc::Trashed),
        DiskHolder::Unknown(id) if alloc.has_migrating_disk() && !was_here(alloc) => Some(PreviousAlloc::Remote(id)),
        DiskHolder::Unknown(id) => Some(PreviousAlloc::Unavailable(id)),
        DiskHolder::Nobody => node.has_trashed_disk(alloc).then_some(PreviousAlloc::Trashed),
    }
}

/// Where `alloc` gets its data from, if `holder` has had the disk last on this node.
fn local_data(node: &impl LocalAllocs, holder: LocalAlloc<'_>, alloc: &Allocation) -> PreviousAlloc {
    let local = holder.alloc.id;
    let is_going = holder.collected || (holder.removed && !node.is_kept(local));
    let is_usable = !holder.has_runner && !is_going;
    match newer_than(holder.alloc, alloc) {
        Some(remote) if is_usable => PreviousAlloc::Either { local, remote },
        Some(remote) => PreviousAlloc::Remote(remote),
        None if is_usable => PreviousAlloc::Local(local),
        None if is_going && node.has_trashed_disk(alloc) => PreviousAlloc::Trashed,
        None => PreviousAlloc::Unavailable(local),
    }
}

/// Whether the servers know of no data of the instance on another node.
fn was_here(alloc: &Allocation) -> bool {
    let Some(inheritance) = &alloc.inherits else { return false };
    inheritance.data.candidates().all(|candidate| candidate.node == alloc.node_id)
}

/// Whether an allocation of the node that has not begun will take over the sticky disk of `alloc`.
pub fn has_heir(node: &impl LocalAllocs, alloc: &Allocation) -> bool {
    let is_heir = |other: LocalAlloc<'_>| {
        !other.removed
            && !other.alloc.is_terminal()
            && other.alloc.is_same_instance(alloc)
            && !other.status.is_terminal()
            && !other.has_begun()
            && matches!(holder_for(node, other.alloc), DiskHolder::Local(holder) if holder.id == alloc.id)
    };
    alloc.has_sticky_disk() && node.all().any(is_heir)
}

/// Whether the disk of an allocation that is missing from the servers' inventory stays for [`KEPT_FOR`]. After a restore,
/// the successor that needs it is placed only once the node has reported.
pub fn is_worth_keeping(forgotten: LocalAlloc<'_>) -> bool {
    forgotten.alloc.has_sticky_disk() && !forgotten.collected && !forgotten.alloc.canary
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::{ClientStatus, TaskState};
    use orch_model::{StateIndex, testing};

    use super::*;

    /// A node after a restore: the servers know allocation 1, and have forgotten allocation 2. Both have run.
    struct Restored {
        allocs: [Arc<Allocation>; 2],
        with_data: u32,
        is_stopping: bool,
    }

    fn alloc(number: u32) -> Allocation {
        let mut job = testing::job("db", 1);
        job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = true;
        let tasks = [TaskState { restarts: 1, ..TaskState::default() }].into();
        Allocation { create_index: StateIndex(number.into()), tasks, ..testing::alloc(number.into(), &job.into()) }
    }

    impl LocalAllocs for Restored {
        fn get(&self, id: AllocId) -> Option<LocalAlloc<'_>> {
            self.all().find(|local| local.alloc.id == id)
        }

        fn all(&self) -> impl ExactSizeIterator<Item = LocalAlloc<'_>> {
            self.allocs.iter().map(|alloc| LocalAlloc {
                alloc,
                tasks: &alloc.tasks,
                status: ClientStatus::Complete,
                has_runner: self.is_stopping,
                removed: self.is_kept(alloc.id),
                collected: false,
            })
        }

        fn is_outdated(&self, _: AllocId) -> bool {
            false
        }

        fn runs_on(&self, _: AllocId) -> bool {
            false
        }

        fn is_kept(&self, id: AllocId) -> bool {
            id == alloc(2).id
        }

        fn has_data(&self, holder: &Allocation) -> bool {
            holder.id == alloc(self.with_data).id
        }

        fn has_trashed_disk(&self, _: &Allocation) -> bool {
            false
        }
    }

    #[test]
    fn after_a_restore_the_disk_comes_from_the_allocation_that_has_it() {
        let elsewhere = 7;
        for (linked, with_data) in [(1, 2), (1, 1), (elsewhere, 2)] {
            let node = Restored { allocs: [alloc(1).into(), alloc(2).into()], with_data, is_stopping: false };
            let found = previous_data(&node, &Allocation { previous: Some(alloc(linked).id), ..alloc(9) });
            assert!(
                matches!(found, Some(PreviousAlloc::Local(id)) if id == alloc(with_data).id),
                "{linked}: {found:?}"
            );
        }
    }

    #[test]
    fn an_old_allocation_that_a_restore_has_run_again_passes_its_disk_on() {
        let revived = Allocation { create_index: StateIndex(0), ..alloc(2) };
        let node = Restored { allocs: [alloc(1).into(), revived.into()], with_data: 2, is_stopping: false };
        let found = previous_data(&node, &Allocation { previous: Some(alloc(1).id), ..alloc(9) });
        assert_eq!(found, Some(PreviousAlloc::Local(alloc(2).id)));
    }

    #[test]
    fn a_failed_allocation_does_not_run_again_once_its_disk_has_passed_on() {
        for (previous, may_run) in [(None, true), (Some(alloc(1).id), false)] {
            let node = Restored {
                allocs: [alloc(1).into(), Allocation { previous, ..alloc(2) }.into()],
                with_data: 2,
                is_stopping: false,
            };
            let failed = LocalAlloc { status: ClientStatus::Failed, ..node.get(alloc(1).id).unwrap() };
            assert_eq!(crate::offline::may_retry(&node, failed), may_run);
        }
    }

    #[test]
    fn a_writer_of_a_path_waits_for_that_of_another_job_which_still_stops() {
        let writer = |number: u32, id: &str, path: &str| {
            let mut job = testing::job(id, 1);
            let task = &mut job.task_groups[0].tasks[0];
            task.driver = "docker".into();
            task.config.insert("volumes".into(), vec![format!("{path}:/data")].into());
            testing::alloc(number.into(), &job.into())
        };
        let allocs = [writer(1, "running", "/srv/files").into(), writer(2, "forgotten", "/srv/db").into()];
        let node = Restored { allocs, with_data: 0, is_stopping: true };
        for (path, waits) in [("/srv/db", true), ("/srv/db/wal", true), ("/srv/db2", false), ("/srv/files", false)] {
            assert_eq!(waits_for_previous(&node, &writer(3, "new", path)), waits, "{path}");
        }
        assert!(follows(&node, &writer(3, "new", "/srv/db"), alloc(2).id));
    }
}
