//! Policies as written: rules for namespaces, node pools, host volumes and the cluster.

use std::fmt;

use serde::Serialize;

use crate::capability::{
    Capability, CapabilitySet, HostVolumeCapability, Level, NamespaceCapability, NodePoolCapability,
    OperatorCapability, VariableCapability,
};

/// The rules of a policy. It serializes to `RulesJSON` in the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Policy {
    pub namespaces: Vec<NamespaceRule>,
    pub node_pools: Vec<NamedRule<NodePoolCapability>>,
    pub host_volumes: Vec<NamedRule<HostVolumeCapability>>,
    pub agent: Option<LevelRule>,
    pub node: Option<LevelRule>,
    pub operator: Option<OperatorRule>,
    pub quota: Option<LevelRule>,
    pub plugin: Option<LevelRule>,
}

/// A `namespace` block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NamespaceRule {
    /// Name or glob.
    pub name: String,
    /// Includes the capabilities that `policy` implies.
    pub capabilities: CapabilitySet<NamespaceCapability>,
    pub variables: Option<VariableRules>,
}

/// A `variables` block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VariableRules {
    pub paths: Vec<PathRule>,
}

/// A `path` block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PathRule {
    /// Path or glob.
    pub path_spec: String,
    pub capabilities: CapabilitySet<VariableCapability>,
}

/// A `node_pool` or `host_volume` block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NamedRule<C: Capability> {
    /// Name or glob.
    pub name: String,
    /// Includes the capabilities that `policy` implies.
    pub capabilities: CapabilitySet<C>,
}

/// An `agent`, `node`, `quota` or `plugin` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LevelRule {
    pub policy: Level,
}

/// An `operator` block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OperatorRule {
    pub policy: Option<Level>,
    /// Includes the capabilities that `policy` implies.
    pub capabilities: CapabilitySet<OperatorCapability>,
}

/// The mistakes in the text of a policy, each with its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyError(pub(crate) String);

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PolicyError {}
