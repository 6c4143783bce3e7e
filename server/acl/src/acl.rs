//! The merged permissions of an identity.

use std::collections::BTreeSet;

use crate::capability::{
    CapabilitySet, HostVolumeCapability, Level, NamespaceCapability, NodePoolCapability, OperatorCapability,
    VariableCapability,
};
use crate::policy::{LevelRule, Policy};
use crate::rules::Rules;
use crate::workload::Workload;

/// What an identity may do: the merged rules of its policies.
#[derive(Debug, Clone, Default)]
pub struct Acl {
    /// Everything is allowed.
    is_management: bool,
    namespaces: Rules<NamespaceCapability>,
    /// By namespace and path, with a NUL in between.
    variables: Rules<VariableCapability>,
    node_pools: Rules<NodePoolCapability>,
    host_volumes: Rules<HostVolumeCapability>,
    agent: Option<Level>,
    node: Option<Level>,
    operator: Option<Level>,
    operator_capabilities: CapabilitySet<OperatorCapability>,
    quota: Option<Level>,
    plugin: Option<Level>,
    /// The task that this is the identity of, if it is one.
    workload: Option<Workload>,
    /// The variables that name the job of that task as a reader, as keys like those of `variables`.
    shared_variables: BTreeSet<String>,
}

impl Acl {
    /// Permission for everything, as management tokens have.
    pub fn management() -> Self {
        Self { is_management: true, ..Self::default() }
    }

    /// The permissions of `policies` together.
    pub fn new<'a>(policies: impl IntoIterator<Item = &'a Policy>) -> Self {
        let mut acl = Self::default();
        for policy in policies {
            acl.add(policy);
        }
        acl
    }

    /// Adds what each workload may do besides the policies that are attached to it: read its own variables.
    #[must_use]
    pub fn of_workload(self, workload: Workload) -> Self {
        Self { workload: Some(workload), ..self }
    }

    /// Lets the workload read the variables of its namespace at these paths, unless a policy says `deny`.
    #[must_use]
    pub fn with_shared_variables<'a>(mut self, paths: impl Iterator<Item = &'a str>) -> Self {
        if let Some(workload) = &self.workload {
            self.shared_variables.extend(paths.map(|path| variable_key(&workload.namespace, path)));
        }
        self
    }

    fn add(&mut self, policy: &Policy) {
        let Policy { namespaces, node_pools, host_volumes, agent, node, operator, quota, plugin } = policy;
        for rule in namespaces {
            self.namespaces.add(&rule.name, rule.capabilities);
            for path in rule.variables.iter().flat_map(|variables| &variables.paths) {
                self.variables.add(&variable_key(&rule.name, &path.path_spec), path.capabilities);
            }
        }
        for rule in node_pools {
            self.node_pools.add(&rule.name, rule.capabilities);
        }
        for rule in host_volumes {
            self.host_volumes.add(&rule.name, rule.capabilities);
        }
        let level = |rule: &Option<LevelRule>| rule.map(|rule| rule.policy);
        self.agent = self.agent.max(level(agent));
        self.node = self.node.max(level(node));
        self.quota = self.quota.max(level(quota));
        self.plugin = self.plugin.max(level(plugin));
        if let Some(rule) = operator {
            self.operator = self.operator.max(rule.policy);
            self.operator_capabilities.merge(rule.capabilities);
        }
    }

    /// Whether everything is allowed.
    pub fn is_management(&self) -> bool {
        self.is_management
    }

    /// Whether one of `any` is granted in a namespace.
    pub fn allows(&self, namespace: &str, any: &[NamespaceCapability]) -> bool {
        self.is_management || self.namespaces.of(namespace).grants(any)
    }

    /// Whether one of `any` is granted in some namespace, so that a list over all namespaces may have items.
    pub fn allows_somewhere(&self, any: &[NamespaceCapability]) -> bool {
        self.is_management || self.namespaces.all().any(|granted| granted.grants(any))
    }

    /// Whether anything is granted in a namespace, so that its name is no secret.
    pub fn knows_namespace(&self, namespace: &str) -> bool {
        self.is_management || self.namespaces.of(namespace).grants_something()
    }

    /// Whether anything is granted in some namespace.
    pub fn knows_some_namespace(&self) -> bool {
        self.is_management || self.namespaces.all().any(CapabilitySet::grants_something)
    }

    /// Whether a capability for the variable at `path` is granted.
    ///
    /// A workload reads its own variables whatever globs say; only an exact rule takes them from it.
    pub fn allows_variable(&self, namespace: &str, path: &str, capability: VariableCapability) -> bool {
        if self.is_management {
            return true;
        }
        let key = variable_key(namespace, path);
        let is_shared = self.shared_variables.contains(&key) && Workload::OWN_VARIABLES.contains(&capability);
        if is_shared && !self.denies_variable(namespace, path) {
            return true;
        }
        if let Some(exact) = self.variables.exact(&key) {
            return exact.grants(&[capability]);
        }
        let is_own = self.workload.as_ref().is_some_and(|workload| workload.owns(namespace, path));
        if is_own && Workload::OWN_VARIABLES.contains(&capability) {
            return true;
        }
        self.variables.closest(&key).unwrap_or_default().grants(&[capability])
    }

    /// Whether the rule that applies to a variable says `deny`.
    pub fn denies_variable(&self, namespace: &str, path: &str) -> bool {
        let key = variable_key(namespace, path);
        self.variables.exact(&key).or_else(|| self.variables.closest(&key)).is_some_and(|granted| granted.is_denied())
    }

    /// Whether a capability is granted for some variable, so that a list may have items.
    pub fn allows_some_variable(&self, capability: VariableCapability) -> bool {
        let is_workloads = self.workload.is_some() && Workload::OWN_VARIABLES.contains(&capability);
        self.is_management || is_workloads || self.variables.all().any(|granted| granted.grants(&[capability]))
    }

    pub fn allows_node_pool(&self, pool: &str, capability: NodePoolCapability) -> bool {
        self.is_management || self.node_pools.of(pool).grants(&[capability])
    }

    /// Whether a capability is granted for some node pool.
    pub fn allows_some_node_pool(&self, capability: NodePoolCapability) -> bool {
        self.is_management || self.node_pools.all().any(|granted| granted.grants(&[capability]))
    }

    /// Whether jobs may mount a host volume, read-only or not.
    pub fn allows_host_volume(&self, volume: &str, is_read_only: bool) -> bool {
        use HostVolumeCapability::{MountReadOnly, MountReadWrite};
        let any: &[_] = if is_read_only { &[MountReadOnly, MountReadWrite] } else { &[MountReadWrite] };
        self.is_management || self.host_volumes.of(volume).grants(any)
    }

    pub fn allows_agent(&self, level: Level) -> bool {
        self.is_management || includes(self.agent, level)
    }

    pub fn allows_node(&self, level: Level) -> bool {
        self.is_management || includes(self.node, level)
    }

    pub fn allows_operator(&self, level: Level) -> bool {
        self.is_management || includes(self.operator, level)
    }

    pub fn allows_operation(&self, capability: OperatorCapability) -> bool {
        let is_denied = self.operator == Some(Level::Deny);
        self.is_management || !is_denied && self.operator_capabilities.grants(&[capability])
    }

    pub fn allows_quota(&self, level: Level) -> bool {
        self.is_management || includes(self.quota, level)
    }

    pub fn allows_plugin(&self, level: Level) -> bool {
        self.is_management || includes(self.plugin, level)
    }
}

fn includes(granted: Option<Level>, needed: Level) -> bool {
    granted.is_some_and(|granted| granted.includes(needed))
}

/// The text that rules for variables are matched with.
fn variable_key(namespace: &str, path: &str) -> String {
    format!("{namespace}\0{path}")
}

#[cfg(test)]
mod tests;
