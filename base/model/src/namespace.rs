//! Namespaces, which divide the jobs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{Namespace, StateIndex};
use crate::job::Job;
use crate::job::mesh_options::MESH_MODE;
use crate::naming::{check_description, check_name};
use crate::queue::NamespaceQueue;

/// A namespace, with rules for its jobs. Names of jobs and volumes are unique per namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceSpec {
    pub name: Namespace,
    pub description: String,
    /// Task drivers that its jobs may use.
    pub task_drivers: Permitted,
    /// Network modes that its jobs may use.
    pub network_modes: Permitted,
    /// Metadata.
    pub meta: BTreeMap<String, String>,
    /// Claims that all identity tokens of its tasks contain, with variables such as `${job.id}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub required_claims: BTreeMap<String, String>,
    /// Claims that `extra_claims` of an `identity` block can ask for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub optional_claims: BTreeMap<String, String>,
    /// The quota that limits its jobs, variables and volumes; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub quota: String,
    /// Its part in the queue. Needs rules 11.
    #[serde(skip_serializing_if = "NamespaceQueue::is_default")]
    pub queue: NamespaceQueue,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// A filter for names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Permitted {
    /// Allowed names; empty for all.
    pub only: Vec<String>,
    /// Denied names.
    pub not: Vec<String>,
}

impl Permitted {
    pub fn permits(&self, name: &str) -> bool {
        let names = |list: &[String]| list.iter().any(|listed| listed == name);
        (self.only.is_empty() || names(&self.only)) && !names(&self.not)
    }
}

impl NamespaceSpec {
    /// A namespace without rules.
    pub fn named(name: &Namespace) -> Self {
        let description = if name.as_str() == Namespace::DEFAULT { "Default shared namespace" } else { "" };
        Self { name: name.clone(), description: description.to_owned(), ..Self::default() }
    }

    /// Validates name, description and weight.
    pub fn check(&self) -> Result<(), String> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
        check_name("namespace", self.name.as_str(), is_plain, "letters, digits and -")?;
        if self.queue.weight > NamespaceQueue::MAX_WEIGHT {
            return Err(format!("the weight of a namespace must be at most {}", NamespaceQueue::MAX_WEIGHT));
        }
        check_description(&self.description)
    }

    /// Warnings about claims that the identities of a job ask for and that the namespace does not define.
    pub fn unknown_claims(&self, job: &Job) -> Vec<String> {
        let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
        let identities = tasks.flat_map(|task| task.identity.iter().chain(&task.identities));
        let mut unknown: Vec<_> = identities.flat_map(|identity| &identity.extra_claims).collect();
        unknown.retain(|name| {
            ![&self.optional_claims, &self.required_claims].iter().any(|claims| claims.contains_key(*name))
        });
        unknown.sort_unstable();
        unknown.dedup();
        let warning =
            |name| format!("`extra_claims` has no effect: namespace {:?} defines no claim {name:?}", self.name);
        unknown.into_iter().map(warning).collect()
    }

    /// The rules of the namespace that a job violates, one message each.
    pub fn refusals(&self, job: &Job) -> Vec<String> {
        let mut refusals = Vec::new();
        for group in &job.task_groups {
            for task in group.tasks.iter().filter(|task| !self.task_drivers.permits(&task.driver)) {
                let name = &self.name;
                let driver = &task.driver;
                refusals.push(format!("task {:?}: driver {driver:?} is not allowed in namespace {name:?}", task.name));
            }
            for network in &group.networks {
                let mode = if network.mode.is_empty() { "host" } else { &network.mode };
                if !self.permits_network(mode) {
                    let name = &self.name;
                    refusals.push(format!(
                        "group {:?}: namespace {name:?} does not permit the network mode {mode:?}",
                        group.name
                    ));
                }
            }
        }
        refusals
    }

    /// `mesh` includes a bridge, so disabling `bridge` disables both.
    fn permits_network(&self, mode: &str) -> bool {
        let has_disabled_part = mode == MESH_MODE && self.network_modes.not.iter().any(|other| other == "bridge");
        self.network_modes.permits(mode) && !has_disabled_part
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::job;

    #[test]
    fn names_are_short_and_plain() {
        let namespace = |name: &str| NamespaceSpec::named(&name.into()).check();
        assert!(namespace("team-1").is_ok());
        for bad in ["", "a_b", "a b", "größe", &"x".repeat(129)] {
            assert!(namespace(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn violated_rules_of_a_namespace_are_reported() {
        let mut spec = NamespaceSpec::named(&"apps".into());
        assert_eq!(spec.refusals(&job("web", 1)), Vec::<String>::new());
        spec.task_drivers.not = vec!["mock_driver".into()];
        assert!(spec.refusals(&job("web", 1))[0].contains("driver \"mock_driver\" is not allowed"));
        spec.task_drivers = Permitted { only: vec!["docker".into()], not: Vec::new() };
        assert_eq!(spec.refusals(&job("web", 1)).len(), 1);
        spec.task_drivers.only.push("mock_driver".into());
        assert_eq!(spec.refusals(&job("web", 1)), Vec::<String>::new());
    }

    #[test]
    fn a_namespace_that_forbids_bridges_forbids_the_mesh() {
        let mut spec = NamespaceSpec::named(&"apps".into());
        assert!(spec.permits_network(MESH_MODE));
        spec.network_modes.not = vec!["bridge".into()];
        assert!(!spec.permits_network(MESH_MODE));
    }
}
