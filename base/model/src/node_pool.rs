//! Node pools, which divide the nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::StateIndex;
use crate::naming::{check_description, check_name};
use crate::operator::Algorithm;
use crate::time::Nanos;

/// A pool of nodes. Each job runs in one pool.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePool {
    pub name: String,
    pub description: String,
    pub meta: BTreeMap<String, String>,
    /// Scheduler algorithm; `None` for the cluster's algorithm.
    pub algorithm: Option<Algorithm>,
    /// Whether memory oversubscription is enabled; `None` for the setting of the cluster.
    pub memory_oversubscription: Option<bool>,
    /// How long nodes that are down are kept; `None` for the servers' `node_gc_threshold`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_gc_threshold: Option<Nanos>,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

impl NodePool {
    /// The pool that contains all nodes.
    pub const ALL: &'static str = "all";
    /// The pool of the nodes and jobs that name no pool.
    pub const DEFAULT: &'static str = "default";

    /// Whether the pool always exists.
    pub fn is_built_in(name: &str) -> bool {
        [Self::ALL, Self::DEFAULT].contains(&name)
    }

    /// A pool with the settings of the cluster.
    pub fn named(name: &str) -> Self {
        let description = match name {
            Self::ALL => "Node pool with all nodes in the cluster.",
            Self::DEFAULT => "Default node pool.",
            _ => "",
        };
        Self { name: name.to_owned(), description: description.to_owned(), ..Self::default() }
    }

    /// Validates name and description.
    pub fn check(&self) -> Result<(), String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        check_name("node pool", &self.name, is_plain, "letters, digits, - and _")?;
        check_description(&self.description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_plain_and_descriptions_are_short() {
        assert!(NodePool::named("gpu_a-1").check().is_ok());
        assert!(NodePool::named("a/b").check().is_err());
        let talkative = NodePool { description: "x".repeat(257), ..NodePool::named("gpu") };
        assert!(talkative.check().unwrap_err().contains("257"));
    }
}
