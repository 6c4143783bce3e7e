//! The room on a disk, and when it counts as short.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::sys::statvfs::statvfs;

/// A file system. As in `df`, the space that is reserved for root counts neither as used nor as free.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskRoom {
    pub device: u64,
    /// In bytes.
    pub size: u64,
    pub free: u64,
    /// 0 if the file system has no fixed number.
    pub inodes: u64,
    pub free_inodes: u64,
}

/// The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    NoRoom,
    NoInodes,
    LittleRoom,
    FewInodes,
}

impl Shortage {
    /// The words that follow "The disk".
    pub const fn predicate(self) -> &'static str {
        match self {
            Self::NoRoom => "is full",
            Self::NoInodes => "has no inodes left",
            Self::LittleRoom => "is nearly full",
            Self::FewInodes => "has few inodes left",
        }
    }

    pub const fn is_full(self) -> bool {
        matches!(self, Self::NoRoom | Self::NoInodes)
    }
}

impl DiskRoom {
    /// The file system of `path`; `None` if that is missing. Blocks.
    pub fn of(path: &Path) -> Option<Self> {
        let stats = statvfs(path).ok()?;
        let used = stats.blocks().saturating_sub(stats.blocks_free());
        Some(Self {
            device: path.metadata().ok()?.dev(),
            size: used.saturating_add(stats.blocks_available()).saturating_mul(stats.fragment_size()),
            free: stats.blocks_available().saturating_mul(stats.fragment_size()),
            inodes: stats.files(),
            free_inodes: stats.files_available(),
        })
    }

    /// What the disk lacks. The shortage `before` lasts until there is half as much again as its limit.
    pub fn shortage(self, before: Option<Shortage>) -> Option<Shortage> {
        // Each limit is a share of a small disk, and a fixed amount on a large one.
        let limits = [
            (Shortage::NoRoom, self.free, (self.size / 20).min(64 << 20)),
            (Shortage::NoInodes, self.free_inodes, (self.inodes / 50).min(1_000)),
            (Shortage::LittleRoom, self.free, (self.size / 10).min(2 << 30)),
            (Shortage::FewInodes, self.free_inodes, (self.inodes / 10).min(100_000)),
        ];
        let is_short = |(shortage, left, limit): &(Shortage, u64, u64)| {
            *left < if before == Some(*shortage) { limit + limit / 2 } else { *limit }
        };
        limits.into_iter().find(is_short).map(|(shortage, ..)| shortage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_short_of_room_or_inodes_and_stays_so_near_the_limit() {
        let disk = |free_mib: u64, free_inodes| DiskRoom {
            size: 100 << 30,
            free: free_mib << 20,
            inodes: 6_000_000,
            free_inodes,
            ..DiskRoom::default()
        };
        assert_eq!(disk(5_000, 5_000_000).shortage(None), None);
        assert_eq!(disk(70, 5_000_000).shortage(None), Some(Shortage::LittleRoom));
        assert_eq!(disk(60, 5_000_000).shortage(None), Some(Shortage::NoRoom));
        assert_eq!(disk(70, 5_000_000).shortage(Some(Shortage::NoRoom)), Some(Shortage::NoRoom));
        assert_eq!(disk(70, 10).shortage(None), Some(Shortage::NoInodes));
        assert_eq!(disk(5_000, 50_000).shortage(None), Some(Shortage::FewInodes));
        assert_eq!(DiskRoom { inodes: 0, ..disk(5_000, 0) }.shortage(None), None, "Btrfs counts no inodes");
    }
}
