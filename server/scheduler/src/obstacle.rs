//! Reasons why a feasible node cannot take another allocation.

use orch_model::plan::Misfit;

use crate::feasible::{DISTINCT_HOSTS, MISSING_VOLUMES, NO_VALUE};
use crate::memo::Feasibility;

/// Why a feasible node cannot take another allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// Another allocation is there, and `distinct_hosts` forbids a second one.
    DistinctHosts,
    /// A value of a distinct property has its maximum of `used` allocations. `property` and `value` are indexes.
    DistinctProperty {
        property: u16,
        value: u32,
        used: u32,
    },
    /// A host volume is missing, or another allocation uses it exclusively.
    Volumes,
    /// A CSI volume is missing, taken, or out of the node's reach.
    CsiVolumes,
    /// The node's CSI plugin has its maximum of volumes.
    VolumeSlots,
    Exhausted(Misfit),
    /// A disk of the node is full, whatever is reserved of it.
    FullDisk,
    /// The free room is reserved for a job that is first in line.
    Reserved,
    /// The free room is kept for the replacement of a service's instance.
    KeptRoom,
    /// The job, or other children of its parent, fail there and work elsewhere.
    Avoided,
    /// No port of the dynamic range is free.
    NoDynamicPort,
    /// The node has no address on the requested network.
    NoAddress,
}

impl Obstacle {
    /// Whether explanations count the node as filtered, not as exhausted.
    pub(crate) const fn is_filter(self) -> bool {
        match self {
            Self::DistinctHosts | Self::DistinctProperty { .. } | Self::Volumes | Self::CsiVolumes => true,
            Self::Avoided => true,
            Self::Exhausted(_) | Self::FullDisk | Self::VolumeSlots | Self::NoDynamicPort | Self::NoAddress => false,
            Self::Reserved | Self::KeptRoom => false,
        }
    }

    /// What would have to change, in words that follow "it would fit on 3 nodes".
    pub(crate) fn remedy(self, feasibility: &Feasibility) -> String {
        match self {
            Self::DistinctHosts => "without distinct_hosts".to_owned(),
            Self::DistinctProperty { property, .. } => {
                let name =
                    feasibility.rules.properties.get(usize::from(property)).map_or("", |rule| rule.text.as_str());
                format!("without distinct_property on {name}")
            }
            Self::Volumes => "if they had the requested host volumes, and those were free".to_owned(),
            Self::CsiVolumes => "if they could use the requested CSI volumes".to_owned(),
            Self::VolumeSlots => "if their CSI plugin took more volumes".to_owned(),
            Self::FullDisk => "if their disks were not full".to_owned(),
            Self::Reserved => "if no job ahead in the queue had reserved the room".to_owned(),
            Self::KeptRoom => "if no service kept the room for its replacement".to_owned(),
            Self::Avoided => "if the job had not failed there again and again".to_owned(),
            Self::NoDynamicPort => "if more dynamic ports were free".to_owned(),
            Self::NoAddress => "if they had an address on the requested network".to_owned(),
            Self::Exhausted(misfit) => match misfit {
                Misfit::Cores => "if more cores were free".to_owned(),
                Misfit::Devices => "if more devices were free".to_owned(),
                Misfit::Port(port) => format!("if port {port} were free"),
                Misfit::MaxAllocs => "if they could run more allocations".to_owned(),
                Misfit::NodeGone
                | Misfit::NodeNotReady
                | Misfit::Cpu
                | Misfit::Memory
                | Misfit::Disk
                | Misfit::Volume
                | Misfit::Quota
                | Misfit::IdTaken
                | Misfit::VersionGone => format!("if this changed: {}", misfit.dimension()),
            },
        }
    }

    /// The obstacle as the API names it.
    pub(crate) fn text(self, feasibility: &Feasibility) -> String {
        match self {
            Self::DistinctHosts => DISTINCT_HOSTS.to_owned(),
            Self::DistinctProperty { property, value, used } => {
                let property = usize::from(property);
                let name = feasibility.rules.properties.get(property).map_or("", |rule| rule.text.as_str());
                let values = feasibility.inputs.property_values.get(property);
                match values.and_then(|values| values.get(value as usize)).filter(|_| value != NO_VALUE) {
                    Some(value) => format!("distinct_property: {name}={value} used by {used} allocs"),
                    None => format!("missing property {name:?}"),
                }
            }
            Self::Volumes => MISSING_VOLUMES.to_owned(),
            Self::CsiVolumes => "missing compatible CSI volumes".to_owned(),
            Self::VolumeSlots => "CSI plugin has the maximum number of volumes".to_owned(),
            Self::Exhausted(misfit) => misfit.dimension(),
            Self::FullDisk => "disk: a disk of the node is full".to_owned(),
            Self::Reserved => "room is reserved for a job ahead in the queue".to_owned(),
            Self::KeptRoom => "room is kept for the replacement of a service".to_owned(),
            Self::Avoided => "avoided after repeated failures".to_owned(),
            Self::NoDynamicPort => "network: dynamic port selection failed".to_owned(),
            Self::NoAddress => "network: no addresses available".to_owned(),
        }
    }
}
