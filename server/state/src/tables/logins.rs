//! The tables of logins: auth methods, binding rules and one-time tokens.

use std::sync::Arc;

use orch_model::acl_login::{AuthMethod, AuthMethodKind, BindingRule, OneTimeToken};
use orch_model::ids::AclBindingRuleId;
use orch_model::keyring::{Sealed, SealedRecord};
use uuid::Uuid;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn auth_method(&self, name: &str) -> Option<&Arc<AuthMethod>> {
        self.auth_methods.get(name)
    }

    /// All auth methods by name.
    pub fn auth_methods(&self) -> impl Iterator<Item = &Arc<AuthMethod>> {
        self.auth_methods.values()
    }

    /// The auth method for logins that name none.
    pub fn default_auth_method(&self, kind: AuthMethodKind) -> Option<&Arc<AuthMethod>> {
        self.auth_methods().find(|method| method.is_default && method.kind == kind)
    }

    /// A one-time token by the hash of its secret. It may have expired.
    pub fn one_time_token(&self, secret: &[u8; 32]) -> Option<&Arc<OneTimeToken>> {
        self.one_time_tokens.get(secret)
    }

    pub fn binding_rule(&self, id: &AclBindingRuleId) -> Option<&Arc<BindingRule>> {
        self.binding_rules.get(id)
    }

    /// All binding rules by ID.
    pub fn binding_rules(&self) -> impl Iterator<Item = &Arc<BindingRule>> {
        self.binding_rules.values()
    }
}

impl Tx<'_> {
    pub(crate) fn put_auth_method(&mut self, mut method: AuthMethod) {
        let old = self.state.auth_methods.get(&method.name);
        (method.create_index, method.create_time) =
            old.map_or((self.index, self.now), |old| (old.create_index, old.create_time));
        (method.modify_index, method.modify_time) = (self.index, self.now);
        self.digest.name(DigestTag::AuthMethod, &method.name, &[method.create_index.0]);
        self.state.auth_methods.insert(method.name.clone(), Arc::new(method));
        self.touch(Table::AuthMethods, None);
    }

    pub(super) fn reseal_auth_method(&mut self, name: &str, former: u64, secret: Sealed) {
        let Some(method) = self.state.auth_methods.get_mut(name) else { return };
        if method.config.client_secret.as_ref().is_some_and(|sealed| sealed.nonce() == former) {
            self.digest.name(DigestTag::AuthMethod, name, &[secret.nonce()]);
            Arc::make_mut(method).config.client_secret = Some(secret);
        }
    }

    /// Removes a method with its rules.
    pub(crate) fn remove_auth_method(&mut self, name: &str) {
        let rules: Vec<_> =
            self.state.binding_rules().filter(|rule| rule.auth_method == name).map(|rule| rule.id).collect();
        rules.iter().for_each(|id| self.remove_binding_rule(id));
        if self.state.auth_methods.remove(name).is_some() {
            self.digest.name(DigestTag::Gone, name, &[]);
            self.touch(Table::AuthMethods, None);
        }
    }

    pub(crate) fn put_binding_rule(&mut self, mut rule: BindingRule) {
        let old = self.state.binding_rules.get(&rule.id);
        (rule.create_index, rule.create_time) =
            old.map_or((self.index, self.now), |old| (old.create_index, old.create_time));
        (rule.modify_index, rule.modify_time) = (self.index, self.now);
        self.digest.id(DigestTag::BindingRule, rule.id.as_uuid(), &[rule.create_index.0]);
        self.state.binding_rules.insert(rule.id, Arc::new(rule));
        self.touch(Table::BindingRules, None);
    }

    pub(crate) fn remove_binding_rule(&mut self, id: &AclBindingRuleId) {
        if self.state.binding_rules.remove(id).is_some() {
            self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
            self.touch(Table::BindingRules, None);
        }
    }

    pub(crate) fn put_one_time_token(&mut self, token: OneTimeToken) {
        let expired = self.state.one_time_tokens.values().filter(|token| token.expires <= self.now);
        for secret in expired.map(|token| token.secret).collect::<Vec<_>>() {
            self.state.one_time_tokens.remove(&secret);
        }
        self.digest.id(DigestTag::OneTimeToken, id_of(&token), &[token.expires.0.cast_unsigned()]);
        self.state.one_time_tokens.insert(token.secret, Arc::new(token));
    }

    /// Removes a one-time token, and returns it unless it has expired.
    pub(crate) fn take_one_time_token(&mut self, secret: &[u8; 32]) -> Option<Arc<OneTimeToken>> {
        let token = self.state.one_time_tokens.remove(secret)?;
        self.digest.id(DigestTag::Gone, id_of(&token), &[]);
        Some(token).filter(|token| token.expires > self.now)
    }
}

fn id_of(token: &OneTimeToken) -> Uuid {
    let mut id = [0; 16];
    id.copy_from_slice(&token.secret[..16]);
    Uuid::from_bytes(id)
}

/// The encrypted values in the tables.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    let secret = |method: &AuthMethod| SealedRecord::AuthMethod(method.name.clone());
    state.auth_methods().filter_map(move |method| Some((method.config.client_secret.as_ref()?, secret(method))))
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.auth_methods().try_for_each(|method| writer.put(RecordTag::AuthMethod, &**method))?;
    state.binding_rules().try_for_each(|rule| writer.put(RecordTag::BindingRule, &**rule))?;
    state.one_time_tokens.values().try_for_each(|token| writer.put(RecordTag::OneTimeToken, &**token))
}

pub(crate) fn load_auth_method(loader: &mut SnapshotLoader, method: AuthMethod) {
    loader.state.auth_methods.insert(method.name.clone(), Arc::new(method));
}

pub(crate) fn load_binding_rule(loader: &mut SnapshotLoader, rule: BindingRule) {
    loader.state.binding_rules.insert(rule.id, Arc::new(rule));
}

pub(crate) fn load_one_time_token(loader: &mut SnapshotLoader, token: OneTimeToken) {
    loader.state.one_time_tokens.insert(token.secret, Arc::new(token));
}
