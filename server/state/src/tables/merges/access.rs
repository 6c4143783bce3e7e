//! Revocations outlast a restore: of certificates, tokens and one-time tokens.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::enrolment::{AgentId, EnrolledAgent};

use super::Present;
use crate::tx::Tx;

/// The agents of this cluster keep their certificates. Clients that only the backup knows are enrolled anew, by their keys.
pub(crate) fn enrolment(tx: &mut Tx<'_>, present: &Present) {
    tx.state.authorities = present.state.authorities.clone();
    tx.state.join_tokens = present.state.join_tokens.clone();
    let saved = std::mem::replace(&mut tx.state.enrolled, present.state.enrolled.clone());
    for (id, agent) in saved.into_iter().filter(|(id, _)| matches!(id, AgentId::Client(_))) {
        let agent = || Arc::new(EnrolledAgent { authority: StateIndex(0), ..(*agent).clone() });
        tx.state.enrolled.entry(id).or_insert_with(agent);
    }
}

/// The present tokens stay, with the policies and roles that were created since. The backup's policies and roles
/// return.
pub(crate) fn acl(tx: &mut Tx<'_>, present: &Present) {
    if !present.keeps_tokens {
        return;
    }
    let present = &present.state;
    tx.state.acl_tokens = present.acl_tokens.clone();
    tx.state.acl_secrets = present.acl_secrets.clone();
    for (name, policy) in &present.acl_policies {
        tx.state.acl_policies.entry(name.clone()).or_insert_with(|| Arc::clone(policy));
    }
    for role in present.acl_roles() {
        if tx.state.acl_role(&role.id).is_some() {
            continue;
        }
        // Names are unique, and the tokens refer to the present role.
        let namesake = tx.state.acl_roles().find(|saved| saved.name == role.name).map(|saved| saved.id);
        if let Some(namesake) = namesake {
            tx.state.acl_roles.remove(&namesake);
        }
        tx.state.acl_roles.insert(role.id, Arc::clone(role));
    }
}

/// A one-time token that was used does not return.
pub(crate) fn logins(tx: &mut Tx<'_>, present: &Present) {
    if present.keeps_tokens {
        tx.state.one_time_tokens = present.state.one_time_tokens.clone();
    }
}
