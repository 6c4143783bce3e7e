//! The trash of the nodes, which keeps the data of deleted host volumes and sticky disks for a while.

use orch_go_json::GoJson;

use crate::volume::HostVolume;

/// Data in the trash of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TrashEntry {
    /// The volume that a restore makes of it, with the ID of the entry. Its namespace is empty for the disk of an
    /// allocation that the node has no record of.
    pub volume: HostVolume,
    /// [`Self::DELETED`], [`Self::MOVED`] or [`Self::STICKY_DISK`].
    pub origin: String,
    /// The name of its node.
    pub node_name: String,
    /// The disk space that it takes, in bytes.
    pub bytes: u64,
    /// When it went into the trash, in nanoseconds since the epoch.
    pub trash_time: i64,
    /// When it is erased, unless the node needs the space earlier.
    pub expire_time: i64,
}

impl TrashEntry {
    /// The origin of a deleted volume.
    pub const DELETED: &'static str = "deleted";
    /// The origin of the copy that a move has left.
    pub const MOVED: &'static str = "moved";
    /// The origin of an allocation's sticky disk.
    pub const STICKY_DISK: &'static str = "sticky-disk";
}

/// Entries of the trash: those that were found, or those that were erased.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct TrashListing {
    /// Newest first.
    pub entries: Vec<TrashEntry>,
    /// Number of older entries that are left out of a long list.
    pub omitted: u64,
    /// IDs of the nodes that have not answered, or whose agent has no trash.
    pub silent_nodes: Vec<String>,
}

impl TrashListing {
    /// Length limit of `entries`.
    pub const MAX_ENTRIES: usize = 1000;

    /// Sorts the entries, and leaves out the oldest beyond [`Self::MAX_ENTRIES`].
    pub fn keep_newest(&mut self) {
        self.entries.sort_by_key(|entry| std::cmp::Reverse(entry.trash_time));
        self.omitted += self.entries.len().saturating_sub(Self::MAX_ENTRIES) as u64;
        self.entries.truncate(Self::MAX_ENTRIES);
    }
}

/// Request to make an entry of the trash a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TrashRestoreRequest {
    /// The entry's complete ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The name of the volume; empty for that of the entry.
    pub name: String,
}

/// The entries that a server asks a client for.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeTrashQuery {
    /// Their namespaces.
    pub namespaces: Vec<String>,
    /// Only entries with this name, or whose ID begins with it; empty for all.
    pub volume: String,
}

impl NodeTrashQuery {
    /// Among `namespaces`, this stands for all, also those that were deleted.
    pub const ALL_NAMESPACES: &str = "*";
}
