//! The rules of access control. Tokens, certificates and the active key are facts.

use orch_model::acl::{AclPolicy, AclRole};
use orch_model::acl_login::{AuthMethod, BindingRule};
use orch_model::keyring::{RootKey, RootKeyState};
use orch_model::mesh::{Intention, StandaloneService};

use crate::state::State;
use crate::tx::Tx;

/// The policies and roles of the backup return. Newer ones stay, because present tokens may need them.
pub(super) fn acl(tx: &mut Tx<'_>, backup: &State) {
    for saved in backup.acl_policies() {
        if tx.state.acl_policy(&saved.name) != Some(saved) {
            tx.put_acl_policy(AclPolicy::clone(saved));
        }
    }
    for saved in backup.acl_roles() {
        // Names are unique, and the tokens refer to the present role.
        let has_namesake = tx.state.acl_roles().any(|own| own.name == saved.name && own.id != saved.id);
        if !has_namesake && tx.state.acl_role(&saved.id) != Some(saved) {
            tx.put_acl_role(AclRole::clone(saved));
        }
    }
}

pub(super) fn logins(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    for own in present.auth_methods().filter(|own| backup.auth_method(&own.name).is_none()) {
        tx.remove_auth_method(&own.name);
    }
    for own in present.binding_rules().filter(|own| backup.binding_rule(&own.id).is_none()) {
        tx.remove_binding_rule(&own.id);
    }
    for saved in backup.auth_methods().filter(|saved| present.auth_method(&saved.name) != Some(saved)) {
        tx.put_auth_method(AuthMethod::clone(saved));
    }
    for saved in backup.binding_rules().filter(|saved| present.binding_rule(&saved.id) != Some(saved)) {
        tx.put_binding_rule(BindingRule::clone(saved));
    }
}

pub(super) fn intentions(tx: &mut Tx<'_>, backup: &State) {
    for key in tx.state.intentions.clone().keys() {
        if !backup.intentions.contains_key(key) {
            tx.remove_intention(key);
        }
    }
    for saved in backup.intentions() {
        tx.put_intention(Intention::clone(saved));
    }
    // The isolation stays, and the backup's upstreams had needed no intentions.
    if tx.state.mesh_settings().isolates_namespaces && !backup.mesh_settings().isolates_namespaces {
        tx.allow_present_upstreams();
    }
}

pub(super) fn standalone_services(tx: &mut Tx<'_>, backup: &State) {
    // First all that may have a node port which the backup gives to another.
    for present in tx.state.standalone.by_name.clone().values() {
        if backup.standalone_service(&present.key()).is_none_or(|saved| saved.ports != present.ports) {
            tx.remove_standalone_service(&present.key());
        }
    }
    for saved in backup.standalone_services() {
        tx.put_standalone_service(StandaloneService::clone(saved));
    }
}

/// The restored secrets need the keys of the backup. Such a key may have been replaced because it was stolen, so the leader
/// encrypts its secrets again with the active one.
pub(super) fn root_keys(tx: &mut Tx<'_>, backup: &State) {
    for saved in backup.root_keys() {
        let own = tx.state.root_key(&saved.id);
        if own.is_none_or(|own| own.state == RootKeyState::Inactive) {
            tx.put_root_key(RootKey { state: RootKeyState::Rekeying, ..RootKey::clone(own.unwrap_or(saved)) });
        }
    }
}
