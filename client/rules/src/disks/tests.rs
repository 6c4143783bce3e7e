use orch_model::allocation::{ClientStatus, DataLocation, Inheritance, TaskState};
use orch_model::{AllocId, testing};

use super::*;
use crate::succession::{PreviousAlloc, previous_data};

/// A node whose allocations have ended.
struct Node {
    allocs: Vec<Arc<Allocation>>,
    with_files: Vec<u32>,
    /// The allocation that the servers have forgotten.
    kept: Option<u32>,
}

/// An allocation of `db[0]` that was placed at the index `number`, and has begun.
fn alloc(number: u32) -> Allocation {
    let mut job = testing::job("db", 1);
    job.task_groups[0].ephemeral_disk.get_or_insert_default().migrate = true;
    let tasks = [TaskState { restarts: 1, ..TaskState::default() }].into();
    let create_index = StateIndex(number.into());
    Allocation {
        create_index,
        tasks,
        node_id: testing::node(HERE).build().id,
        ..testing::alloc(number.into(), &job.into())
    }
}

fn not_begun(number: u32) -> Allocation {
    Allocation { tasks: Arc::default(), ..alloc(number) }
}

const HERE: u32 = 1;
const THERE: u32 = 2;

fn at(number: u32, node: u32) -> DataLocation {
    DataLocation { alloc: alloc(number).id, node: testing::node(node).build().id, since: StateIndex(number.into()) }
}

impl Node {
    fn new(allocs: impl IntoIterator<Item = Allocation>, with_files: &[u32]) -> Self {
        Self { allocs: allocs.into_iter().map(Arc::new).collect(), with_files: with_files.to_vec(), kept: None }
    }

    /// Where a new allocation gets its disk from, if the servers know this location and these heirs.
    fn source(&self, location: DataLocation, heirs: &[DataLocation]) -> Option<PreviousAlloc> {
        let data = InstanceData { location: Some(location), heirs: heirs.to_vec(), ..InstanceData::default() };
        let inherits = Some(Arc::new(Inheritance { data, ..Inheritance::default() }));
        previous_data(self, &Allocation { inherits, ..not_begun(9) })
    }
}

impl LocalAllocs for Node {
    fn get(&self, id: AllocId) -> Option<LocalAlloc<'_>> {
        self.all().find(|local| local.alloc.id == id)
    }

    fn all(&self) -> impl ExactSizeIterator<Item = LocalAlloc<'_>> {
        self.allocs.iter().map(|alloc| LocalAlloc {
            alloc,
            tasks: &alloc.tasks,
            status: ClientStatus::Complete,
            has_runner: false,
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
        self.kept.is_some_and(|kept| alloc(kept).id == id)
    }

    fn has_data(&self, holder: &Allocation) -> bool {
        self.with_files.iter().any(|number| alloc(*number).id == holder.id)
    }

    fn has_trashed_disk(&self, _: &Allocation) -> bool {
        false
    }
}

fn local(number: u32) -> Option<PreviousAlloc> {
    Some(PreviousAlloc::Local(alloc(number).id))
}

fn remote(number: u32) -> Option<PreviousAlloc> {
    Some(PreviousAlloc::Remote(alloc(number).id))
}

#[test]
fn a_successor_that_never_began_passes_the_disk_on_only_if_it_has_got_it() {
    for with_files in [1, 2] {
        let node = Node::new([alloc(1), not_begun(2)], &[with_files]);
        assert_eq!(node.source(at(1, HERE), &[]), local(with_files));

        let asked = alloc(1);
        let sender = sender_of_disk(&asked, node.allocs.iter().map(Arc::as_ref), &|alloc| node.has_data(alloc));
        assert_eq!(sender.id, alloc(with_files).id);
    }
}

#[test]
fn a_copy_that_a_migration_has_left_behind_is_not_taken_for_the_disk() {
    let node = Node::new([alloc(1)], &[1]);
    assert_eq!(node.source(at(2, THERE), &[]), remote(2));
    let either = PreviousAlloc::Either { local: alloc(1).id, remote: alloc(2).id };
    assert_eq!(node.source(at(1, HERE), &[at(2, THERE)]), Some(either), "it may have begun");
}

#[test]
fn the_disk_of_a_replacement_is_outdated_once_the_original_has_returned() {
    let node = Node::new([alloc(2)], &[2]);
    assert_eq!(node.source(DataLocation { since: StateIndex(5), ..at(1, THERE) }, &[]), remote(1));
}

#[test]
fn after_a_backup_was_loaded_the_disk_comes_from_the_allocation_that_it_lacks() {
    let node = Node { kept: Some(2), ..Node::new([alloc(1), alloc(2)], &[2]) };
    assert_eq!(node.source(at(1, HERE), &[]), local(2));
    assert_eq!(node.source(at(1, THERE), &[]), local(2));
}
