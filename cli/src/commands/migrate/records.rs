//! Copying namespaces, node pools, policies, roles and variables.

use orch_api::acl::AclRole;
use orch_api::client::VariableWritten;
use orch_api::{Namespace, NodePool, QueryOptions};
use serde::Serialize;
use serde_json::json;

use super::report::{Failure, Finding, Kind, Outcome, qualified};
use super::{Migration, existing, in_namespace};

/// Fields that each cluster sets for itself.
const BOOKKEEPING: [&str; 8] =
    ["CreateIndex", "CreateTime", "Hash", "ID", "Lock", "ModifyIndex", "ModifyTime", "RulesJSON"];

impl Migration<'_> {
    pub(super) async fn copy_namespaces(&mut self, namespaces: &[Namespace]) -> anyhow::Result<()> {
        for namespace in namespaces {
            let step = self.copy_namespace(namespace).await;
            self.report.add(Kind::Namespace, &namespace.name, step)?;
        }
        Ok(())
    }

    async fn copy_namespace(&self, namespace: &Namespace) -> Result<Finding, Failure> {
        if let Some((own, _)) = existing(self.target.namespace(&namespace.name, &QueryOptions::default()).await)? {
            return Ok(compare(namespace, &own));
        }
        if let Err(reason) = namespace.to_model() {
            return Ok(Finding::because(Outcome::Refused, reason));
        }
        if !self.args.dry_run {
            self.target.put_namespace(namespace).await?;
        }
        Ok(Finding::of(Outcome::Copied))
    }

    pub(super) async fn copy_node_pools(&mut self) -> anyhow::Result<()> {
        let pools = self.report.listed(Kind::NodePool, "*", self.source.node_pools().await)?;
        // The built-in pools cannot be changed.
        for pool in pools.iter().filter(|pool| ![NodePool::ALL, NodePool::DEFAULT].contains(&pool.name.as_str())) {
            let step = self.copy_node_pool(pool).await;
            self.report.add(Kind::NodePool, &pool.name, step)?;
        }
        Ok(())
    }

    async fn copy_node_pool(&self, pool: &NodePool) -> Result<Finding, Failure> {
        if let Some((own, _)) = existing(self.target.node_pool(&pool.name, &QueryOptions::default()).await)? {
            return Ok(compare(pool, &own));
        }
        if let Err(reason) = pool.to_model() {
            return Ok(Finding::because(Outcome::Refused, reason));
        }
        if !self.args.dry_run {
            self.target.put_node_pool(pool).await?;
        }
        Ok(Finding::of(Outcome::Copied))
    }

    pub(super) async fn copy_policies(&mut self) -> anyhow::Result<()> {
        for policy in self.report.listed(Kind::Policy, "*", self.source.policies().await)? {
            let step = self.copy_policy(&policy.name).await;
            self.report.add(Kind::Policy, &policy.name, step)?;
        }
        Ok(())
    }

    async fn copy_policy(&self, name: &str) -> Result<Finding, Failure> {
        let policy = self.source.policy(name).await?;
        if let Some(own) = existing(self.target.acl_policy(name).await)? {
            return Ok(compare(&policy, &own));
        }
        if name == "anonymous" {
            let note = "it would open orch to requests without a token: if you want that, use `orch acl policy apply`";
            return Ok(Finding::because(Outcome::Skipped, note));
        }
        if let Err(error) = orch_acl::Policy::parse(name, &policy.rules) {
            return Ok(Finding::because(Outcome::Refused, error.to_string()));
        }
        if !self.args.dry_run {
            self.target.put_acl_policy(&policy).await?;
        }
        Ok(Finding::of(Outcome::Copied))
    }

    pub(super) async fn copy_roles(&mut self) -> anyhow::Result<()> {
        for role in self.report.listed(Kind::Role, "*", self.source.roles().await)? {
            let name = role.name.clone();
            let step = self.copy_role(role).await;
            self.report.add(Kind::Role, &name, step)?;
        }
        Ok(())
    }

    async fn copy_role(&self, mut role: AclRole) -> Result<Finding, Failure> {
        role.policies.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(mut own) = existing(self.target.acl_role_named(&role.name).await)? {
            own.policies.sort_by(|a, b| a.name.cmp(&b.name));
            return Ok(compare(&role, &own));
        }
        // With orch's own policy of that name, the role would grant something else than in Nomad.
        let is_alike = |policy: &str| {
            matches!(self.report.outcome(Kind::Policy, policy), Some(Outcome::Copied | Outcome::Present))
        };
        if let Some(policy) = role.policies.iter().find(|policy| !is_alike(&policy.name)) {
            return Ok(Finding::because(Outcome::Refused, format!("its policy {:?} was not copied", policy.name)));
        }
        if !self.args.dry_run {
            // With an ID, the request would update a role.
            self.target.put_acl_role(&AclRole { id: String::new(), ..role }).await?;
        }
        Ok(Finding::of(Outcome::Copied))
    }

    pub(super) async fn copy_variables(&mut self, namespace: &str) -> anyhow::Result<()> {
        let list = self.source.variables(namespace).await;
        for variable in self.report.listed(Kind::Variable, &qualified("*", namespace), list)? {
            let step = self.copy_variable(namespace, &variable.path).await;
            self.report.add(Kind::Variable, &qualified(&variable.path, namespace), step)?;
        }
        Ok(())
    }

    async fn copy_variable(&self, namespace: &str, path: &str) -> Result<Finding, Failure> {
        let mut variable = self.source.variable(namespace, path).await?;
        if variable.items.is_empty() {
            return Ok(Finding::because(Outcome::Skipped, "it has no items, and only serves as a lock"));
        }
        if let Some((own, _)) = existing(self.target.variable(path, &in_namespace(namespace)).await)? {
            return Ok(compare(&variable, &own));
        }
        if self.report.outcome(Kind::Namespace, namespace) == Some(Outcome::Refused) {
            return Ok(Finding::because(Outcome::Refused, "its namespace was not copied"));
        }
        let lock = variable.lock.take();
        if !self.args.dry_run {
            let written = self.target.in_namespace(namespace).put_variable(&variable, Some(0)).await?;
            if let VariableWritten::Conflict(_) = written {
                return Ok(Finding::because(Outcome::Differs, "orch keeps its own, which was created just now"));
            }
        }
        Ok(match lock {
            Some(_) => Finding::because(Outcome::Copied, "without its lock, whose holder renews it in Nomad only"),
            None => Finding::of(Outcome::Copied),
        })
    }
}

/// Compares Nomad's record with the one that orch has under its name.
fn compare<T: Serialize>(of_nomad: &T, of_orch: &T) -> Finding {
    let of_nomad = json!(of_nomad);
    let of_orch = json!(of_orch);
    // Empty fields may be left out on either side.
    let fields =
        [&of_nomad, &of_orch].into_iter().filter_map(|record| record.as_object()).flat_map(|record| record.keys());
    let differs = |field: &&String| !BOOKKEEPING.contains(&field.as_str()) && of_nomad.get(field) != of_orch.get(field);
    let mut differing: Vec<String> = fields.filter(differs).cloned().collect();
    differing.sort();
    differing.dedup();
    Finding::existing(&differing)
}
