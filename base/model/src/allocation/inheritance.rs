//! Where the data of an instance is: its sticky disk, and the host volumes that it writes to.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{AllocId, HostVolumeId, NodeId, StateIndex};

/// An allocation that has, or may have, the data of its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLocation {
    pub alloc: AllocId,
    pub node: NodeId,
    /// The generation of the data: allocations that are placed after this index follow it.
    pub since: StateIndex,
}

/// What the servers know about the data of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceData {
    /// The last allocation that is known to have begun.
    pub location: Option<DataLocation>,
    /// Later allocations, oldest first. Their nodes have not said yet whether they have begun.
    pub heirs: Vec<DataLocation>,
    /// The host volumes that were written at `location`, by name. A configured volume has no ID.
    pub volumes: BTreeMap<String, Option<HostVolumeId>>,
}

impl InstanceData {
    /// The allocations that may have the newest data, oldest first.
    pub fn candidates(&self) -> impl DoubleEndedIterator<Item = &DataLocation> {
        self.location.iter().chain(&self.heirs)
    }

    /// Whether an allocation of the instance may have the newest data. That includes one that has ended before it began: its
    /// node may have moved the disk to it already.
    pub fn may_be_with<J>(&self, alloc: &super::Allocation<J>) -> bool {
        let Some(oldest) = self.candidates().next() else { return false };
        alloc.create_index > oldest.since || self.candidates().any(|candidate| candidate.alloc == alloc.id)
    }
}

/// The data of an instance when a new allocation was placed for it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    pub data: InstanceData,
    /// The host volumes that have the name of one that the instance has written to, but not its data.
    pub other_volumes: Vec<String>,
}
