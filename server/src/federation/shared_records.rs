//! The records that regions replicate from the authoritative one, and the changes that make two sets of them equal.

use std::collections::BTreeMap;

use orch_model::acl::{AclPolicy, AclRole, AclToken};
use orch_model::acl_login::{AuthMethod, BindingRule};
use orch_model::ids::Secret;
use orch_model::keyring::SealedRecord;
use orch_model::namespace::NamespaceSpec;
use orch_model::node_pool::NodePool;
use orch_model::quota::Quota;
use orch_model::{StateIndex, Timestamp};
use orch_state::commands::{DeleteNamespace, DeleteNodePool, ReplicatedChange};
use orch_state::{Scope, State, Table};
use serde::{Deserialize, Serialize};

use crate::keyring::{Keyring, KeyringError};

pub const SHARED_TABLES: [Scope; 8] = [
    Scope::Table(Table::AclPolicies),
    Scope::Table(Table::AclRoles),
    Scope::Table(Table::AclTokens),
    Scope::Table(Table::AuthMethods),
    Scope::Table(Table::BindingRules),
    Scope::Table(Table::Quotas),
    Scope::Table(Table::Namespaces),
    Scope::Table(Table::NodePools),
];

/// Records without the fields that differ between regions, and with their secrets in plain text.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SharedRecords {
    /// Index of the last write to one of [`SHARED_TABLES`].
    pub index: StateIndex,
    policies: Vec<AclPolicy>,
    roles: Vec<AclRole>,
    /// Only global ones that have not expired.
    tokens: Vec<SharedToken>,
    methods: Vec<SharedMethod>,
    rules: Vec<BindingRule>,
    quotas: Vec<Quota>,
    namespaces: Vec<NamespaceSpec>,
    pools: Vec<NodePool>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SharedToken {
    token: AclToken,
    secret: Secret<Vec<u8>>,
}

impl PartialEq for SharedToken {
    /// Ignores the sealed secret, for which the hash stands.
    fn eq(&self, other: &Self) -> bool {
        self.token == AclToken { secret: self.token.secret.clone(), ..other.token.clone() }
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SharedMethod {
    /// Without its sealed secret.
    method: AuthMethod,
    client_secret: Option<Secret<Vec<u8>>>,
}

/// A copy of a record with indexes of 0, and with other values for the named fields.
macro_rules! without_indexes {
    ($kind:ident, $record:expr $(, $field:ident: $value:expr)*) => {
        $kind { create_index: StateIndex(0), modify_index: StateIndex(0), $($field: $value,)* ..$kind::clone($record) }
    };
}

impl SharedRecords {
    pub fn index_of(state: &State) -> StateIndex {
        SHARED_TABLES.iter().map(|scope| state.scope_index(scope)).max().unwrap_or_default()
    }

    pub fn read(state: &State, keyring: &Keyring, now: Timestamp) -> Result<Self, KeyringError> {
        const NEVER: Timestamp = Timestamp::NONE;
        let open =
            |record: SealedRecord, sealed: &_| keyring.open_sealed(&record.seal_context(), sealed).map(Secret::new);
        let tokens = state.acl_tokens().filter(|token| token.global && !token.has_expired(now)).map(|token| {
            let secret = open(SealedRecord::AclToken(token.accessor), &token.secret)?;
            Ok(SharedToken { token: without_indexes!(AclToken, token), secret })
        });
        let methods = state.auth_methods().map(|method| {
            let mut method = without_indexes!(AuthMethod, method, create_time: NEVER, modify_time: NEVER);
            let sealed = method.config.client_secret.take();
            let client_secret = sealed.map(|sealed| open(SealedRecord::AuthMethod(method.name.clone()), &sealed));
            Ok(SharedMethod { method, client_secret: client_secret.transpose()? })
        });
        let rules = state.binding_rules();
        let pools = state.node_pools().filter(|pool| !NodePool::is_built_in(&pool.name));
        Ok(Self {
            index: Self::index_of(state),
            policies: state.acl_policies().map(|policy| without_indexes!(AclPolicy, policy)).collect(),
            roles: state.acl_roles().map(|role| without_indexes!(AclRole, role)).collect(),
            tokens: tokens.collect::<Result<_, KeyringError>>()?,
            methods: methods.collect::<Result<_, KeyringError>>()?,
            rules: rules
                .map(|rule| without_indexes!(BindingRule, rule, create_time: NEVER, modify_time: NEVER))
                .collect(),
            quotas: state.quotas().map(|quota| without_indexes!(Quota, quota, region: String::new())).collect(),
            namespaces: state.namespaces().map(|namespace| without_indexes!(NamespaceSpec, namespace)).collect(),
            pools: pools.map(|pool| without_indexes!(NodePool, pool)).collect(),
        })
    }

    /// The differences between this region's records (`self`) and the authoritative region's.
    pub fn compare<'a>(&'a self, wanted: &'a Self) -> Differences<'a> {
        Differences {
            policies: Difference::between(&self.policies, &wanted.policies, |policy| &policy.name),
            roles: Difference::between(&self.roles, &wanted.roles, |role| &role.id),
            tokens: Difference::between(&self.tokens, &wanted.tokens, |shared| &shared.token.accessor),
            methods: Difference::between(&self.methods, &wanted.methods, |shared| &shared.method.name),
            rules: Difference::between(&self.rules, &wanted.rules, |rule| &rule.id),
            quotas: Difference::between(&self.quotas, &wanted.quotas, |quota| &quota.name),
            namespaces: Difference::between(&self.namespaces, &wanted.namespaces, |namespace| &namespace.name),
            pools: Difference::between(&self.pools, &wanted.pools, |pool| &pool.name),
        }
    }
}

#[derive(Debug)]
struct Difference<'a, T> {
    /// New or changed records of the authoritative region.
    changed: Vec<&'a T>,
    /// Records that only this region has.
    surplus: Vec<&'a T>,
}

impl<'a, T: PartialEq> Difference<'a, T> {
    fn between<K: Ord>(own: &'a [T], wanted: &'a [T], key: fn(&T) -> &K) -> Self {
        let mut own: BTreeMap<&K, &T> = own.iter().map(|record| (key(record), record)).collect();
        let changed = wanted.iter().filter(|record| own.remove(key(record)) != Some(record)).collect();
        Self { changed, surplus: own.into_values().collect() }
    }
}

#[derive(Debug)]
pub struct Differences<'a> {
    policies: Difference<'a, AclPolicy>,
    roles: Difference<'a, AclRole>,
    tokens: Difference<'a, SharedToken>,
    methods: Difference<'a, SharedMethod>,
    rules: Difference<'a, BindingRule>,
    quotas: Difference<'a, Quota>,
    namespaces: Difference<'a, NamespaceSpec>,
    pools: Difference<'a, NodePool>,
}

impl Differences<'_> {
    /// Kinds and names of the records that operators have made in this region only. Clients make node pools, too.
    pub fn own_records(&self) -> Vec<String> {
        let named = |kind: &str, name: &str| format!("{kind} {name:?}");
        let mut names: Vec<_> = self.policies.surplus.iter().map(|policy| named("policy", &policy.name)).collect();
        names.extend(self.roles.surplus.iter().map(|role| named("role", &role.name)));
        names.extend(self.methods.surplus.iter().map(|shared| named("auth method", &shared.method.name)));
        names.extend(self.rules.surplus.iter().map(|rule| named("binding rule", &rule.id.to_string())));
        names.extend(self.quotas.surplus.iter().map(|quota| named("quota", &quota.name)));
        names.extend(self.namespaces.surplus.iter().map(|namespace| named("namespace", namespace.name.as_str())));
        names
    }

    /// Changes that make this region's own global tokens local, in place of deleting them.
    pub fn keep_own_tokens(&mut self) -> Vec<ReplicatedChange> {
        let own = self.tokens.surplus.drain(..);
        own.map(|shared| ReplicatedChange::PutToken(AclToken { global: false, ..shared.token.clone() })).collect()
    }

    /// The changes for `region`, whose state is `state`. Revocations come first.
    pub fn changes(
        &self,
        region: &str,
        state: &State,
        keyring: &Keyring,
    ) -> Result<Vec<ReplicatedChange>, KeyringError> {
        use ReplicatedChange as Change;
        let seal =
            |record: SealedRecord, secret: &Secret<Vec<u8>>| keyring.seal(&record.seal_context(), secret.reveal());
        let mut changes: Vec<_> =
            self.tokens.surplus.iter().map(|surplus| Change::DeleteToken(surplus.token.accessor)).collect();
        changes.extend(self.rules.surplus.iter().map(|rule| Change::DeleteRule(rule.id)));
        changes.extend(self.methods.surplus.iter().map(|shared| Change::DeleteMethod(shared.method.name.clone())));
        changes.extend(self.policies.changed.iter().copied().cloned().map(Change::PutPolicy));
        changes.extend(self.roles.changed.iter().copied().cloned().map(Change::PutRole));
        for SharedToken { token, secret } in &self.tokens.changed {
            let secret = seal(SealedRecord::AclToken(token.accessor), secret)?;
            changes.push(Change::PutToken(AclToken { secret, ..token.clone() }));
        }
        for SharedMethod { method, client_secret } in &self.methods.changed {
            let sealed =
                client_secret.as_ref().map(|secret| seal(SealedRecord::AuthMethod(method.name.clone()), secret));
            let mut method = Box::new(method.clone());
            method.config.client_secret = sealed.transpose()?;
            changes.push(Change::PutMethod(method));
        }
        changes.extend(self.rules.changed.iter().copied().cloned().map(Change::PutRule));
        // After the tokens that named them: a policy may deny.
        changes.extend(self.roles.surplus.iter().map(|role| Change::DeleteRole(role.id)));
        changes.extend(self.policies.surplus.iter().map(|policy| Change::DeletePolicy(policy.name.clone())));
        let quotas = self.quotas.changed.iter().map(|quota| Quota { region: region.to_owned(), ..Quota::clone(quota) });
        changes.extend(quotas.map(Change::PutQuota));
        changes.extend(self.namespaces.changed.iter().copied().cloned().map(Change::PutNamespace));
        changes.extend(self.pools.changed.iter().copied().cloned().map(Change::PutPool));
        changes.extend(self.unused(state));
        Ok(changes)
    }

    /// Deletions of the surplus namespaces, pools and quotas that nothing uses. Each round would log the others again.
    fn unused(&self, state: &State) -> impl Iterator<Item = ReplicatedChange> {
        let namespaces =
            self.namespaces.surplus.iter().map(|namespace| DeleteNamespace { name: namespace.name.clone() });
        let namespaces = namespaces.filter(|namespace| namespace.rejection(state).is_none());
        let pools = self.pools.surplus.iter().map(|pool| DeleteNodePool { name: pool.name.clone() });
        let pools = pools.filter(|pool| pool.rejection(state).is_none());
        let quotas = self
            .quotas
            .surplus
            .iter()
            .filter(|quota| state.namespaces().all(|namespace| namespace.quota != quota.name));
        namespaces
            .map(|namespace| ReplicatedChange::DeleteNamespace(namespace.name))
            .chain(pools.map(|pool| ReplicatedChange::DeletePool(pool.name)))
            .chain(quotas.map(|quota| ReplicatedChange::DeleteQuota(quota.name.clone())))
    }
}
