//! Claims that a namespace or the agents' configuration adds to the tokens of tasks.

use std::collections::BTreeMap;

use orch_model::Allocation;
use orch_model::job::{Task, WorkloadIdentity};
use orch_model::namespace::NamespaceSpec;
use orch_model::node::Node;

/// A task and where it runs, to which the templates of claims refer.
#[derive(Debug, Clone, Copy)]
pub struct Workload<'a> {
    pub alloc: &'a Allocation,
    pub task: &'a Task,
    pub node: Option<&'a Node>,
    pub region: &'a str,
}

impl Workload<'_> {
    /// The value of a variable such as `job.id`.
    fn variable(&self, name: &str) -> Option<String> {
        let Self { alloc, task, node, region } = self;
        let job = &alloc.job;
        let described = node.map(|node| &*node.described);
        let vault = |field: fn(&orch_model::job::Vault) -> &String| task.vault.as_ref().map(field).cloned();
        match name {
            "job.region" => Some((*region).to_owned()),
            "job.namespace" => Some(job.namespace.to_string()),
            "job.id" => Some(job.id.to_string()),
            "job.node_pool" => Some(job.node_pool.clone()),
            "group.name" => alloc.task_group().map(|group| group.name.clone()),
            "alloc.id" => Some(alloc.id.to_string()),
            "node.id" => node.map(|node| node.id.to_string()),
            "node.datacenter" => described.map(|node| node.datacenter.clone()),
            "node.pool" => described.map(|node| node.node_pool.clone()),
            "node.class" => described.map(|node| node.node_class.clone()),
            "task.name" => Some(task.name.clone()),
            "vault.cluster" => vault(|vault| &vault.cluster),
            "vault.namespace" => vault(|vault| &vault.namespace),
            "vault.role" => vault(|vault| &vault.role),
            _ => job.meta.get(name.strip_prefix("job.meta.")?).cloned(),
        }
    }

    /// Replaces `${job.id}` and others in `template`. Unknown ones stay.
    pub fn interpolate(&self, template: &str) -> String {
        let mut out = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once("${") {
            out.push_str(before);
            let Some((name, after)) = after.split_once('}') else { return out + "${" + after };
            match self.variable(name.trim()) {
                Some(value) => out.push_str(&value),
                None => out.extend(["${", name, "}"]),
            }
            rest = after;
        }
        out + rest
    }
}

/// The claims that `namespace` requires, and the optional ones that `identity` asks for.
pub fn extra_claims(
    namespace: &NamespaceSpec,
    identity: &WorkloadIdentity,
    workload: &Workload<'_>,
) -> BTreeMap<String, String> {
    let asked = namespace.optional_claims.iter().filter(|(name, _)| identity.extra_claims.contains(name));
    let all = asked.chain(&namespace.required_claims);
    all.map(|(name, template)| (name.clone(), workload.interpolate(template))).collect()
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::*;

    #[test]
    fn claims_are_filled_in_for_the_task() {
        let mut job = testing::job("web", 1);
        job.meta.insert("team".into(), "blue".into());
        let alloc = testing::alloc(1, &job.into());
        let task = &alloc.job.task_groups[0].tasks[0];
        let workload = Workload { alloc: &alloc, task, node: None, region: "eu" };
        let claims = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let namespace = NamespaceSpec {
            required_claims: claims(&[("owner", "${job.meta.team}/${job.id}@${job.region}"), ("raw", "${x.y} ${")]),
            optional_claims: claims(&[("dc", "${node.datacenter}"), ("task", "${ task.name }"), ("owner", "me")]),
            ..NamespaceSpec::default()
        };
        let identity =
            WorkloadIdentity { extra_claims: vec!["task".into(), "owner".into()], ..WorkloadIdentity::default() };
        let expected = claims(&[("owner", "blue/web@eu"), ("raw", "${x.y} ${"), ("task", &task.name)]);
        assert_eq!(extra_claims(&namespace, &identity, &workload), expected);
    }
}
