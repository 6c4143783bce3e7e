//! Writing the records that are replicated from the authoritative region.

use orch_model::acl::{AclPolicy, AclRole, AclToken};
use orch_model::acl_login::{AuthMethod, BindingRule};
use orch_model::ids::{AclBindingRuleId, AclRoleId, AclTokenId};
use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::quota::Quota;
use orch_model::{Namespace, StateIndex};
use serde::{Deserialize, Serialize};

use super::{ChangeQuota, DeleteNamespace, DeleteNodePool, Reply, regions};
use crate::tx::Tx;

/// Apply changes of the authoritative region, which has validated them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicate {
    pub region: String,
    pub changes: Vec<ReplicatedChange>,
    /// That region's index, if no further changes up to it follow.
    pub completes: Option<StateIndex>,
}

/// Secrets are sealed with this region's keys. A namespace, pool or quota that is in use here is not deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicatedChange {
    PutPolicy(AclPolicy),
    DeletePolicy(String),
    PutRole(AclRole),
    DeleteRole(AclRoleId),
    PutToken(AclToken),
    DeleteToken(AclTokenId),
    PutMethod(Box<AuthMethod>),
    DeleteMethod(String),
    PutRule(BindingRule),
    DeleteRule(AclBindingRuleId),
    PutQuota(Quota),
    DeleteQuota(String),
    PutNamespace(NamespaceSpec),
    DeleteNamespace(Namespace),
    PutPool(NodePool),
    DeletePool(String),
}

impl Replicate {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.state.region(&self.region).is_none() {
            return regions::not_joined(&self.region);
        }
        self.changes.iter().for_each(|change| change.apply(tx));
        let Some(index) = self.completes else { return Reply::Done };
        regions::update(tx, &self.region, |region| (region.replicated, region.replication_error) = (Some(index), None))
    }
}

impl ReplicatedChange {
    fn apply(&self, tx: &mut Tx<'_>) {
        match self.clone() {
            Self::PutPolicy(policy) => tx.put_acl_policy(policy),
            Self::DeletePolicy(name) => tx.remove_acl_policy(&name),
            Self::PutRole(role) => tx.put_acl_role(role),
            Self::DeleteRole(id) => tx.remove_acl_role(&id),
            Self::PutToken(token) => {
                // Both regions may have been bootstrapped with one secret.
                let twin = tx.state.acl_token_with_secret(&token.secret_hash).map(|twin| twin.accessor);
                if let Some(twin) = twin.filter(|twin| *twin != token.accessor) {
                    tx.remove_acl_token(&twin);
                }
                tx.put_acl_token(token);
            }
            Self::DeleteToken(accessor) => tx.remove_acl_token(&accessor),
            Self::PutMethod(method) => tx.put_auth_method(*method),
            Self::DeleteMethod(name) => tx.remove_auth_method(&name),
            Self::PutRule(rule) => tx.put_binding_rule(rule),
            Self::DeleteRule(id) => tx.remove_binding_rule(&id),
            Self::PutQuota(quota) => tx.put_quota(quota),
            Self::DeleteQuota(name) => drop(ChangeQuota::Delete { name }.apply(tx)),
            Self::PutNamespace(namespace) => tx.put_namespace(namespace),
            Self::DeleteNamespace(name) => drop(DeleteNamespace { name }.apply(tx)),
            Self::PutPool(pool) => tx.put_node_pool(pool),
            Self::DeletePool(name) => drop(DeleteNodePool { name }.apply(tx)),
        }
    }
}
