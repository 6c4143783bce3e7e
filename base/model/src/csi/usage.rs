//! How allocations use CSI volumes, and which uses exclude each other.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::VolumeKey;
use crate::ids::Namespace;
use crate::job::{TaskGroup, VolumeRequest};
use crate::volume::AttachmentMode;

/// How many allocations may use a CSI volume at a time, and how many of them may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CsiAccess {
    SingleNodeReaderOnly,
    #[default]
    SingleNodeWriter,
    MultiNodeReaderOnly,
    MultiNodeSingleWriter,
    MultiNodeMultiWriter,
}

impl CsiAccess {
    pub const ALL: [Self; 5] = [
        Self::SingleNodeReaderOnly,
        Self::SingleNodeWriter,
        Self::MultiNodeReaderOnly,
        Self::MultiNodeSingleWriter,
        Self::MultiNodeMultiWriter,
    ];

    /// The name in jobs and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SingleNodeReaderOnly => "single-node-reader-only",
            Self::SingleNodeWriter => "single-node-writer",
            Self::MultiNodeReaderOnly => "multi-node-reader-only",
            Self::MultiNodeSingleWriter => "multi-node-single-writer",
            Self::MultiNodeMultiWriter => "multi-node-multi-writer",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == text)
    }

    pub const fn is_read_only(self) -> bool {
        matches!(self, Self::SingleNodeReaderOnly | Self::MultiNodeReaderOnly)
    }

    const fn is_single_node(self) -> bool {
        matches!(self, Self::SingleNodeReaderOnly | Self::SingleNodeWriter)
    }

    /// The most writers at a time, where 2 stands for any number.
    const fn writers(self) -> u8 {
        match self {
            Self::SingleNodeReaderOnly | Self::MultiNodeReaderOnly => 0,
            Self::SingleNodeWriter | Self::MultiNodeSingleWriter => 1,
            Self::MultiNodeMultiWriter => 2,
        }
    }

    /// Whether a volume with this mode permits all that `asked` does.
    pub(super) const fn covers(self, asked: Self) -> bool {
        self.writers() >= asked.writers() && (asked.is_single_node() || !self.is_single_node())
    }
}

/// A combination of access and attachment mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct CsiCapability {
    pub access: CsiAccess,
    pub attachment: AttachmentMode,
}

impl fmt::Display for CsiCapability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {}", self.access.as_str(), self.attachment.as_str())
    }
}

/// The use of a volume by an allocation, or by all allocations of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct VolumeUse {
    pub capability: CsiCapability,
    pub writes: bool,
}

impl VolumeUse {
    /// Whether two uses cannot take place at the same time.
    pub fn excludes(self, other: Self) -> bool {
        let access = self.capability.access;
        self.capability != other.capability
            || access.is_single_node()
            || access.writers() == 1 && self.writes && other.writes
    }

    /// Whether only one allocation at a time can use a volume in this way.
    pub fn is_exclusive(self) -> bool {
        self.excludes(self)
    }
}

/// The request of an allocation for a CSI volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CsiAsk {
    pub key: VolumeKey,
    pub usage: VolumeUse,
}

impl VolumeRequest {
    /// `None` unless it is a valid request for a CSI volume.
    pub fn csi_use(&self) -> Option<VolumeUse> {
        if self.r#type != "csi" {
            return None;
        }
        let access = CsiAccess::parse(&self.access_mode)?;
        let attachment = self.attachment_mode.parse().ok()?;
        Some(VolumeUse { capability: CsiCapability { access, attachment }, writes: !self.read_only })
    }

    /// The CSI volume that instance `index` asks for.
    pub fn csi_ask(&self, namespace: &Namespace, index: u32) -> Option<CsiAsk> {
        let usage = self.csi_use()?;
        Some(CsiAsk { key: VolumeKey { namespace: namespace.clone(), id: self.source_for(index) }, usage })
    }
}

impl TaskGroup {
    /// The CSI volumes that instance `index` asks for.
    pub fn csi_volumes<'a>(&'a self, namespace: &'a Namespace, index: u32) -> impl Iterator<Item = CsiAsk> + 'a {
        self.volumes.values().filter_map(move |request| request.csi_ask(namespace, index))
    }

    pub fn has_csi_volumes(&self) -> bool {
        self.volumes.values().any(|request| request.r#type == "csi")
    }
}

#[cfg(test)]
mod tests {
    use super::CsiAccess::*;
    use super::*;

    fn using(access: CsiAccess, writes: bool) -> VolumeUse {
        VolumeUse { capability: CsiCapability { access, attachment: AttachmentMode::FileSystem }, writes }
    }

    #[test]
    fn the_access_mode_limits_users_and_writers() {
        for (first, second, is_excluded) in [
            (using(SingleNodeWriter, false), using(SingleNodeWriter, false), true),
            (using(MultiNodeSingleWriter, true), using(MultiNodeSingleWriter, true), true),
            (using(MultiNodeSingleWriter, true), using(MultiNodeSingleWriter, false), false),
            (using(MultiNodeReaderOnly, false), using(MultiNodeReaderOnly, false), false),
            (using(MultiNodeMultiWriter, true), using(MultiNodeMultiWriter, true), false),
            (using(MultiNodeMultiWriter, true), using(SingleNodeWriter, true), true),
        ] {
            assert_eq!((first.excludes(second), second.excludes(first)), (is_excluded, is_excluded), "{first:?}");
        }
    }

    #[test]
    fn a_job_may_ask_for_less_than_a_volume_offers() {
        let covered = |offered: CsiAccess| CsiAccess::ALL.map(|asked| u8::from(offered.covers(asked)));
        let expected = [[1, 0, 0, 0, 0], [1, 1, 0, 0, 0], [1, 0, 1, 0, 0], [1, 1, 1, 1, 0], [1, 1, 1, 1, 1]];
        assert_eq!(CsiAccess::ALL.map(covered), expected);
    }
}
