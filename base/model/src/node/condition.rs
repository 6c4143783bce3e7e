//! Conditions: what is wrong with the machine of a node. None of them stops what runs there.

use serde::{Deserialize, Serialize};

/// Its text has no figure that changes, because each change travels to the servers and through their log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeCondition {
    pub kind: ConditionKind,
    /// A sentence without its full stop.
    pub text: String,
}

/// The worst comes first. The scheduler prefers nodes without a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConditionKind {
    /// A disk has no room or no inodes left. The node gets no new allocations.
    DiskFull,
    DiskLow,
    /// A disk of the agent or of a volume takes no writes.
    DiskReadOnly,
    /// The clock differs from the cluster's time.
    WrongClock,
    /// The host cannot enforce a limit of tasks.
    Unenforced,
    /// The machine has a route into the range of the mesh.
    MeshOverlap,
    /// A firewall or another program keeps connections from the mesh's port, or from a node port.
    MeshPortClosed,
    /// The ingress or the relay does not run.
    ProxyDown,
    /// The ingress or the relay cannot connect to an instance that is ready.
    Unreachable,
}

impl ConditionKind {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::DiskLow => "disk_low",
            Self::DiskReadOnly => "disk_read_only",
            Self::WrongClock => "wrong_clock",
            Self::Unenforced => "unenforced",
            Self::MeshOverlap => "mesh_overlap",
            Self::MeshPortClosed => "mesh_port_closed",
            Self::ProxyDown => "proxy_down",
            Self::Unreachable => "unreachable",
        }
    }

    /// Whether it harms only the mesh, so that it is no problem for other work.
    pub const fn is_of_mesh(self) -> bool {
        matches!(self, Self::MeshOverlap | Self::MeshPortClosed)
    }

    /// Whether the scheduler prefers other nodes.
    pub const fn affects_placement(self) -> bool {
        match self {
            Self::DiskFull | Self::DiskLow | Self::DiskReadOnly | Self::WrongClock | Self::Unenforced => true,
            Self::MeshOverlap | Self::MeshPortClosed | Self::ProxyDown | Self::Unreachable => false,
        }
    }
}

impl super::NodeDescription {
    pub fn mesh_conditions(&self) -> impl Iterator<Item = &NodeCondition> {
        self.conditions.iter().filter(|condition| condition.kind.is_of_mesh())
    }

    /// Whether `orch.features` lists `feature`.
    pub fn has_feature(&self, feature: &str) -> bool {
        self.attributes.get("orch.features").is_some_and(|listed| listed.split(',').any(|name| name == feature))
    }

    pub fn has_full_disk(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == ConditionKind::DiskFull)
    }
}
