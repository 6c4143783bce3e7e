//! Objects that differ between two states. What both share is skipped, so this takes time for the differences alone.

use std::fmt::Debug;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_model::acl::{AclPolicy, AclRole, AclToken};
use orch_model::apps::App;
use orch_model::csi::CsiVolume;
use orch_model::mesh::{Intention, StandaloneService};
use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::variable::Variable;
use orch_model::volume::VolumeClaim;
use orch_model::{Allocation, Deployment, Evaluation, HostVolume, Namespace, Node};

use crate::row::{JobRow, ServiceRow};
use crate::state::State;

/// An object as it was and as it is. One of them is missing if it was created or deleted.
#[derive(Debug)]
pub struct Difference<'a, T> {
    pub old: Option<&'a Arc<T>>,
    pub new: Option<&'a Arc<T>>,
}

fn between<'a, K: Ord + Clone + Debug, T: PartialEq>(
    old: &'a OrdMap<K, Arc<T>>,
    new: &'a OrdMap<K, Arc<T>>,
) -> impl Iterator<Item = Difference<'a, T>> {
    old.diff(new).map(|difference| match difference {
        DiffItem::Add(_, new) => Difference { old: None, new: Some(new) },
        DiffItem::Update { old: (_, old), new: (_, new) } => Difference { old: Some(old), new: Some(new) },
        DiffItem::Remove(_, old) => Difference { old: Some(old), new: None },
    })
}

/// The catalogue of services at one time. Unlike a whole state, it keeps no old allocations in memory.
#[derive(Debug, Clone, Default)]
pub struct ServiceTable(OrdMap<(Namespace, String), Arc<ServiceRow>>);

impl ServiceTable {
    /// Namespaces and lower-case names of the services whose instances differ from those in `old`.
    pub fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a (Namespace, String)> {
        old.0.diff(&self.0).map(|difference| match difference {
            DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } | DiffItem::Remove(key, _) => key,
        })
    }
}

impl State {
    pub fn service_table(&self) -> ServiceTable {
        ServiceTable(self.services.clone())
    }

    /// Jobs that differ from those in `old`.
    pub fn changed_jobs<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, JobRow>> {
        between(&old.jobs, &self.jobs)
    }

    /// Evaluations that differ from those in `old`.
    pub fn changed_evals<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Evaluation>> {
        between(&old.evals, &self.evals)
    }

    /// Allocations that differ from those in `old`.
    pub fn changed_allocs<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Allocation>> {
        between(&old.allocs, &self.allocs)
    }

    /// Deployments that differ from those in `old`.
    pub fn changed_deployments<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Deployment>> {
        between(&old.deployments, &self.deployments)
    }

    /// Nodes that differ from those in `old`.
    pub fn changed_nodes<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Node>> {
        between(&old.nodes, &self.nodes)
    }

    /// Node pools that differ from those in `old`.
    pub fn changed_node_pools<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, NodePool>> {
        between(&old.node_pools, &self.node_pools)
    }

    /// Namespaces that differ from those in `old`.
    pub fn changed_namespaces<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, NamespaceSpec>> {
        between(&old.namespaces, &self.namespaces)
    }

    /// Dynamic host volumes that differ from those in `old`.
    pub fn changed_host_volumes<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, HostVolume>> {
        between(&old.host_volumes, &self.host_volumes)
    }

    /// CSI volumes that differ from those in `old`.
    pub fn changed_csi_volumes<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, CsiVolume>> {
        between(&old.csi_volumes, &self.csi_volumes)
    }

    /// Claims on volumes that differ from those in `old`.
    pub fn changed_volume_claims<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, VolumeClaim>> {
        between(&old.volume_claims, &self.volume_claims)
    }

    /// Intentions that differ from those in `old`.
    pub fn changed_intentions<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Intention>> {
        between(&old.intentions, &self.intentions)
    }

    /// Standalone services that differ from those in `old`.
    pub fn changed_standalone_services<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = Difference<'a, StandaloneService>> {
        between(&old.standalone.by_name, &self.standalone.by_name)
    }

    /// Applications that differ from those in `old`.
    pub fn changed_apps<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, App>> {
        between(&old.apps, &self.apps)
    }

    /// Variables that differ from those in `old`.
    pub fn changed_variables<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, Variable>> {
        between(&old.variables, &self.variables)
    }

    /// ACL policies that differ from those in `old`.
    pub fn changed_acl_policies<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, AclPolicy>> {
        between(&old.acl_policies, &self.acl_policies)
    }

    /// ACL roles that differ from those in `old`.
    pub fn changed_acl_roles<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, AclRole>> {
        between(&old.acl_roles, &self.acl_roles)
    }

    /// ACL tokens that differ from those in `old`.
    pub fn changed_acl_tokens<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Difference<'a, AclToken>> {
        between(&old.acl_tokens, &self.acl_tokens)
    }
}
