//! The tables of access control: policies, tokens and roles.

use std::sync::Arc;

use orch_model::acl::{AclPolicy, AclRole, AclToken, SecretHash};
use orch_model::ids::{AclRoleId, AclTokenId};
use orch_model::keyring::{Sealed, SealedRecord};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn acl_policy(&self, name: &str) -> Option<&Arc<AclPolicy>> {
        self.acl_policies.get(name)
    }

    /// All policies by name.
    pub fn acl_policies(&self) -> impl Iterator<Item = &Arc<AclPolicy>> {
        self.acl_policies.values()
    }

    pub fn acl_token(&self, accessor: &AclTokenId) -> Option<&Arc<AclToken>> {
        self.acl_tokens.get(accessor)
    }

    /// The token with this secret. It may have expired.
    pub fn acl_token_with_secret(&self, hash: &SecretHash) -> Option<&Arc<AclToken>> {
        self.acl_token(self.acl_secrets.get(hash)?)
    }

    /// All tokens by accessor.
    pub fn acl_tokens(&self) -> impl DoubleEndedIterator<Item = &Arc<AclToken>> {
        self.acl_tokens.values()
    }

    pub fn acl_role(&self, id: &AclRoleId) -> Option<&Arc<AclRole>> {
        self.acl_roles.get(id)
    }

    /// All roles by ID.
    pub fn acl_roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.acl_roles.values()
    }

    /// The policies of a token, including its roles' policies, by name. Missing policies grant nothing.
    pub fn policies_of_token<'a>(&'a self, token: &'a AclToken) -> Vec<&'a Arc<AclPolicy>> {
        let of_roles = token.roles.iter().filter_map(|id| self.acl_role(id)).flat_map(|role| &role.policies);
        let mut names: Vec<&String> = token.policies.iter().chain(of_roles).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter_map(|name| self.acl_policy(name)).collect()
    }
}

impl Tx<'_> {
    pub(crate) fn put_acl_policy(&mut self, mut policy: AclPolicy) {
        let old = self.state.acl_policies.get(&policy.name);
        policy.create_index = old.map_or(self.index, |old| old.create_index);
        policy.modify_index = self.index;
        self.digest.name(DigestTag::AclPolicy, &policy.name, &[policy.create_index.0]);
        self.state.acl_policies.insert(policy.name.clone(), Arc::new(policy));
        self.touch(Table::AclPolicies, None);
    }

    pub(crate) fn remove_acl_policy(&mut self, name: &str) {
        if self.state.acl_policies.remove(name).is_some() {
            self.digest.name(DigestTag::Gone, name, &[]);
            self.touch(Table::AclPolicies, None);
        }
    }

    pub(crate) fn put_acl_token(&mut self, mut token: AclToken) {
        let old = self.state.acl_tokens.get(&token.accessor);
        token.create_index = old.map_or(self.index, |old| old.create_index);
        token.modify_index = self.index;
        if let Some(replaced) = old.map(|old| old.secret_hash) {
            self.state.acl_secrets.remove(&replaced);
        }
        self.digest.id(DigestTag::AclToken, token.accessor.as_uuid(), &[token.create_index.0]);
        self.state.acl_secrets.insert(token.secret_hash, token.accessor);
        self.state.acl_tokens.insert(token.accessor, Arc::new(token));
        self.touch(Table::AclTokens, None);
    }

    /// Clients see no difference, so the index of the token stays.
    pub(super) fn reseal_acl_token(&mut self, accessor: &AclTokenId, former: u64, secret: Sealed) {
        if let Some(token) = self.state.acl_tokens.get_mut(accessor).filter(|token| token.secret.nonce() == former) {
            self.digest.id(DigestTag::AclToken, accessor.as_uuid(), &[secret.nonce()]);
            Arc::make_mut(token).secret = secret;
        }
    }

    pub(crate) fn remove_acl_token(&mut self, accessor: &AclTokenId) {
        if let Some(removed) = self.state.acl_tokens.remove(accessor) {
            self.state.acl_secrets.remove(&removed.secret_hash);
            self.digest.id(DigestTag::Gone, accessor.as_uuid(), &[]);
            self.touch(Table::AclTokens, None);
        }
    }

    pub(crate) fn put_acl_role(&mut self, mut role: AclRole) {
        let old = self.state.acl_roles.get(&role.id);
        role.create_index = old.map_or(self.index, |old| old.create_index);
        role.modify_index = self.index;
        self.digest.id(DigestTag::AclRole, role.id.as_uuid(), &[role.create_index.0]);
        self.state.acl_roles.insert(role.id, Arc::new(role));
        self.touch(Table::AclRoles, None);
    }

    pub(crate) fn remove_acl_role(&mut self, id: &AclRoleId) {
        if self.state.acl_roles.remove(id).is_some() {
            self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
            self.touch(Table::AclRoles, None);
        }
    }
}

/// The encrypted values in the tables.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.acl_tokens().map(|token| (&token.secret, SealedRecord::AclToken(token.accessor)))
}

/// Checks that each token is found by its secret.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for token in state.acl_tokens().filter(|token| state.acl_secrets.get(&token.secret_hash) != Some(&token.accessor)) {
        breaches.push(format!("ACL token {} is not found by its secret", token.accessor));
    }
    if state.acl_secrets.len() != state.acl_tokens.len() {
        breaches.push("there are secrets without an ACL token".to_owned());
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.acl_policies().try_for_each(|policy| writer.put(RecordTag::AclPolicy, &**policy))?;
    state.acl_roles().try_for_each(|role| writer.put(RecordTag::AclRole, &**role))?;
    state.acl_tokens().try_for_each(|token| writer.put(RecordTag::AclToken, &**token))
}

pub(crate) fn load_policy(loader: &mut SnapshotLoader, policy: AclPolicy) {
    loader.state.acl_policies.insert(policy.name.clone(), Arc::new(policy));
}

pub(crate) fn load_role(loader: &mut SnapshotLoader, role: AclRole) {
    loader.state.acl_roles.insert(role.id, Arc::new(role));
}

pub(crate) fn load_token(loader: &mut SnapshotLoader, token: AclToken) {
    loader.state.acl_secrets.insert(token.secret_hash, token.accessor);
    loader.state.acl_tokens.insert(token.accessor, Arc::new(token));
}
