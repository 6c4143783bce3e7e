//! The rules by which a node starts allocations and hands their data on.
//!
//! They are pure functions, so the nodes of the simulation decide with the same code as the client agent.

pub mod disks;
pub mod offline;
pub mod reports;
pub mod rules_10;
pub mod succession;
pub mod writers;

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, TaskState};
use orch_model::{AllocId, Allocation};

/// Where the sticky disk of an instance is.
#[derive(Debug, Clone)]
pub enum DiskHolder {
    Local(Arc<Allocation>),
    /// This node does not have the allocation.
    Unknown(AllocId),
    /// No allocation of the instance has begun.
    Nobody,
}

/// An allocation as its node knows it.
#[derive(Debug, Clone, Copy)]
pub struct LocalAlloc<'a> {
    /// The last record that the servers have sent.
    pub alloc: &'a Arc<Allocation>,
    /// The latest states of its tasks.
    pub tasks: &'a Arc<[TaskState]>,
    pub status: ClientStatus,
    /// Whether its tasks are being prepared, run, or are stopping.
    pub has_runner: bool,
    /// Whether the servers have removed it.
    pub removed: bool,
    /// Whether garbage collection has removed its directory.
    pub collected: bool,
}

impl LocalAlloc<'_> {
    pub fn has_begun(&self) -> bool {
        self.tasks.iter().any(TaskState::has_begun)
    }
}

/// The allocations of a node.
pub trait LocalAllocs {
    fn get(&self, id: AllocId) -> Option<LocalAlloc<'_>>;

    fn all(&self) -> impl ExactSizeIterator<Item = LocalAlloc<'_>>;

    /// Whether the servers have announced a newer record of the allocation, which has not arrived yet.
    fn is_outdated(&self, id: AllocId) -> bool;

    /// Whether the allocation stops only when its own successor is ready.
    fn runs_on(&self, id: AllocId) -> bool;

    /// Whether the servers have forgotten the allocation, and its sticky disk waits for a successor.
    fn is_kept(&self, id: AllocId) -> bool;

    /// Whether the allocation's directory has files that a successor would take over.
    fn has_data(&self, alloc: &Allocation) -> bool;

    /// Whether the trash has a sticky disk of the allocation's instance.
    fn has_trashed_disk(&self, alloc: &Allocation) -> bool;
}
