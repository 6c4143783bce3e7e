//! The parts of the state that blocking queries wait for.

use orch_model::csi::VolumeKey;
use orch_model::{AllocId, DeploymentId, EvalId, HostVolumeId, JobKey, Namespace, NodeId};

pub use crate::table_list::Table;

/// A part of the state. A change wakes the blocking queries of its scopes, and no others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    Table(Table),
    /// Rows of a table in a namespace.
    Namespace(Table, Namespace),
    /// Rows of a table that belong to a job; with [`Table::Jobs`], the job itself.
    Job(Table, JobKey),
    /// Allocations on a node; with [`Table::Nodes`], the node itself.
    Node(Table, NodeId),
    Eval(EvalId),
    Alloc(AllocId),
    Deployment(DeploymentId),
    /// A dynamic host volume.
    HostVolume(HostVolumeId),
    /// A CSI volume, with its users and attachments.
    CsiVolume(VolumeKey),
    /// The variable at a path.
    Variable(Namespace, String),
    /// The instances of a service, whose name is in lower case.
    Service(Namespace, String),
}

impl Scope {
    /// The instances of a service.
    pub fn service(namespace: &Namespace, name: &str) -> Self {
        Self::Service(namespace.clone(), name.to_ascii_lowercase())
    }
}
