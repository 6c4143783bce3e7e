//! Namespaces and node pools.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::Nanos;
use orch_model::StateIndex;
use orch_model::namespace::{NamespaceSpec, Permitted};
use orch_model::node_pool::NodePool as NodePoolSpec;

use crate::json::Blob;

/// A namespace.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Namespace {
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Name of its quota.
    pub quota: String,
    /// Task drivers and network modes that its jobs may use.
    pub capabilities: Option<NamespaceCapabilities>,
    /// Which pools its jobs may use.
    pub node_pool_configuration: Option<NamespacePools>,
    /// Which Vault clusters its jobs may use.
    pub vault_configuration: Option<NamespacePools>,
    /// Which Consul clusters its jobs may use.
    pub consul_configuration: Option<NamespacePools>,
    /// Metadata.
    pub meta: BTreeMap<String, String>,
    /// Claims in all identity tokens of its tasks, with variables such as `${job.id}`.
    pub required_extra_claims: BTreeMap<String, String>,
    /// Claims that `extra_claims` of an `identity` block can ask for.
    pub optional_extra_claims: BTreeMap<String, String>,
    /// Its part in the queue of waiting jobs; absent for the defaults.
    #[json(omit_empty)]
    pub queue: Option<NamespaceQueue>,
    /// Changes with its content. Servers set it, and ignore it in a request.
    #[json(omit_empty)]
    pub hash: Option<Blob>,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// The part of a namespace in the queue of waiting jobs.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamespaceQueue {
    /// Its claim to the cluster, relative to other namespaces that wait: from 1 to 10,000. 0 selects the default, 1.
    pub weight: u32,
    /// The most batch jobs that may wait. 0 selects the default, 100,000.
    pub max_waiting: u32,
}

/// Task drivers and network modes that jobs of a namespace may use.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamespaceCapabilities {
    /// Only these task drivers.
    pub enabled_task_drivers: Vec<String>,
    /// Not these task drivers.
    pub disabled_task_drivers: Vec<String>,
    /// Only these network modes.
    pub enabled_network_modes: Vec<String>,
    /// Not these network modes.
    pub disabled_network_modes: Vec<String>,
}

/// Which pools or clusters jobs of a namespace may use.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamespacePools {
    /// Default for jobs that name none.
    pub default: String,
    /// Only these.
    pub allowed: Vec<String>,
    /// Not these.
    pub denied: Vec<String>,
}

/// A pool of nodes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodePool {
    /// Its name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Metadata.
    pub meta: BTreeMap<String, String>,
    /// Settings that differ from the cluster's.
    pub scheduler_configuration: Option<NodePoolSchedulerConfiguration>,
    /// How long its nodes are kept while they are down; absent for the servers' `node_gc_threshold`.
    #[json(rename = "NodeGCThreshold", omit_empty)]
    pub node_gc_threshold: Option<Nanos>,
    /// Changes with its content. Servers set it, and ignore it in a request.
    #[json(omit_empty)]
    pub hash: Option<Blob>,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// Settings of a pool that differ from the cluster's.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodePoolSchedulerConfiguration {
    /// `binpack` or `spread`.
    pub scheduler_algorithm: String,
    /// Whether tasks may use memory up to `memory_max`.
    pub memory_oversubscription_enabled: Option<bool>,
}

impl Namespace {
    /// The built-in namespace.
    pub fn builtin() -> Self {
        let spec = NamespaceSpec::named(&orch_model::Namespace::DEFAULT.into());
        Self { create_index: 1, modify_index: 1, ..Self::of(&spec) }
    }
}

impl NodePool {
    /// Name of the pool that contains every node.
    pub const ALL: &'static str = NodePoolSpec::ALL;
    /// Name of the pool for nodes that configure none.
    pub const DEFAULT: &'static str = NodePoolSpec::DEFAULT;

    /// The pool `name`, with a description if it is built in.
    pub fn named(name: &str) -> Self {
        Self { create_index: 1, modify_index: 1, ..Self::of(&NodePoolSpec::named(name)) }
    }
}

impl Namespace {
    /// Converts a stored namespace.
    pub fn of(spec: &NamespaceSpec) -> Self {
        let NamespaceSpec { name, description, task_drivers, network_modes, meta, .. } = spec;
        let is_limited = *task_drivers != Permitted::default() || *network_modes != Permitted::default();
        let capabilities = NamespaceCapabilities {
            enabled_task_drivers: task_drivers.only.clone(),
            disabled_task_drivers: task_drivers.not.clone(),
            enabled_network_modes: network_modes.only.clone(),
            disabled_network_modes: network_modes.not.clone(),
        };
        Self {
            name: name.to_string(),
            description: description.clone(),
            capabilities: is_limited.then_some(capabilities),
            meta: meta.clone(),
            quota: spec.quota.clone(),
            queue: (!spec.queue.is_default())
                .then_some(NamespaceQueue { weight: spec.queue.weight, max_waiting: spec.queue.max_waiting }),
            required_extra_claims: spec.required_claims.clone(),
            optional_extra_claims: spec.optional_claims.clone(),
            hash: None,
            create_index: spec.create_index.0,
            modify_index: spec.modify_index.0,
            ..Self::default()
        }
    }

    /// Converts the namespace for storage. The error names a setting that would have no effect.
    pub fn to_model(&self) -> Result<NamespaceSpec, String> {
        let unsupported = [
            ("NodePoolConfiguration", self.node_pool_configuration.is_some()),
            ("VaultConfiguration", self.vault_configuration.is_some()),
            ("ConsulConfiguration", self.consul_configuration.is_some()),
        ];
        if let Some((field, _)) = unsupported.into_iter().find(|(_, is_set)| *is_set) {
            return Err(format!("{field} is not supported yet, and would have no effect: leave it out"));
        }
        let limits = self.capabilities.clone().unwrap_or_default();
        let NamespaceQueue { weight, max_waiting } = self.queue.clone().unwrap_or_default();
        let spec = NamespaceSpec {
            name: self.name.as_str().into(),
            description: self.description.clone(),
            task_drivers: Permitted { only: limits.enabled_task_drivers, not: limits.disabled_task_drivers },
            network_modes: Permitted { only: limits.enabled_network_modes, not: limits.disabled_network_modes },
            meta: self.meta.clone(),
            required_claims: self.required_extra_claims.clone(),
            optional_claims: self.optional_extra_claims.clone(),
            quota: self.quota.clone(),
            queue: orch_model::queue::NamespaceQueue { weight, max_waiting },
            create_index: StateIndex(self.create_index),
            modify_index: StateIndex(self.modify_index),
        };
        spec.check().map(|()| spec)
    }
}

impl NodePool {
    /// Converts a stored node pool.
    pub fn of(spec: &NodePoolSpec) -> Self {
        let NodePoolSpec {
            name,
            description,
            meta,
            algorithm,
            memory_oversubscription,
            node_gc_threshold,
            create_index,
            modify_index,
        } = spec;
        let settings = NodePoolSchedulerConfiguration {
            scheduler_algorithm: algorithm.map(|algorithm| algorithm.to_string()).unwrap_or_default(),
            memory_oversubscription_enabled: *memory_oversubscription,
        };
        let has_settings = algorithm.is_some() || memory_oversubscription.is_some();
        Self {
            name: name.clone(),
            description: description.clone(),
            meta: meta.clone(),
            scheduler_configuration: has_settings.then_some(settings),
            node_gc_threshold: *node_gc_threshold,
            hash: None,
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }

    /// Converts the node pool for storage. The error names an invalid setting.
    pub fn to_model(&self) -> Result<NodePoolSpec, String> {
        let settings = self.scheduler_configuration.clone().unwrap_or_default();
        let algorithm = match settings.scheduler_algorithm.as_str() {
            "" => None,
            name => Some(name.parse().map_err(|error: orch_model::operator::UnknownAlgorithm| error.to_string())?),
        };
        if self.node_gc_threshold.is_some_and(|threshold| threshold <= Nanos::ZERO) {
            return Err("node_gc_threshold must be positive".to_owned());
        }
        let spec = NodePoolSpec {
            node_gc_threshold: self.node_gc_threshold,
            name: self.name.clone(),
            description: self.description.clone(),
            meta: self.meta.clone(),
            algorithm,
            memory_oversubscription: settings.memory_oversubscription_enabled,
            create_index: StateIndex(self.create_index),
            modify_index: StateIndex(self.modify_index),
        };
        spec.check().map(|()| spec)
    }
}
