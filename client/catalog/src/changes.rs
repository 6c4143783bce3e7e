//! Subscriptions to services, and the updates that servers send for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::mesh::MeshRecord;
use orch_model::service::{HeldHost, NamespaceServices, ServiceRegistration};
use serde::{Deserialize, Serialize};

/// The services that a node follows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FollowedServices {
    /// By name in lower case, with the [version](ServiceChange::version) that the node has; 0 for none.
    pub names: BTreeMap<String, u64>,
    /// Whether the node follows the list of all services.
    pub list: bool,
}

/// Changes in the services that a node follows.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedServices {
    /// By name in lower case.
    pub services: BTreeMap<String, ServiceChange>,
    /// The list of all services, if that has changed.
    pub list: Option<Vec<NamespaceServices>>,
    /// The holders of all host names, if they have changed.
    pub held_hosts: Option<Vec<HeldHost>>,
}

/// A change of the services with one name, in all namespaces.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceChange {
    /// Changes with the instances.
    pub version: u64,
    /// IDs of the allocations whose instances have changed or ended; `None` if all instances are replaced.
    pub replaced_allocs: Option<BTreeSet<String>>,
    /// New instances.
    pub instances: Vec<ServiceRegistration>,
    /// Whether no job has the service any more, so that it will get no instances.
    pub is_withdrawn: bool,
    /// The namespaces other than `default` in which a stored job declares the service; `None` if they have not changed.
    pub declared_in: Option<Arc<BTreeSet<String>>>,
    /// In place of instances, if the name is a topic of the mesh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh_record: Option<Arc<MeshRecord>>,
}

impl ChangedServices {
    /// Replaces all instances of one service.
    pub fn of(name: &str, version: u64, instances: Vec<ServiceRegistration>) -> Self {
        let change = ServiceChange { version, instances, ..ServiceChange::default() };
        Self { services: [(name.to_owned(), change)].into(), ..Self::default() }
    }
}
