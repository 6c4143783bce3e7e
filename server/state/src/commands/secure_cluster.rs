//! Securing a cluster that needed no tokens.

use std::sync::Arc;

use orch_model::acl::{AclToken, OWNER};
use orch_model::enrolment::{AgentId, CertificateAuthority, EnrolledAgent};
use orch_model::ids::RaftId;
use orch_model::keyring::RootKey;
use orch_model::{RootKeyId, StateIndex};
use serde::{Deserialize, Serialize};

use super::acl::create_token;
use super::{ChangeRootKeys, FormerKey, Reply};
use crate::rules::RULES_WITH_OWNER;
use crate::state::State;
use crate::tx::Tx;

/// Secure the cluster: from now on, requests and new agents need a token.
///
/// The built-in CA and the root key are replaced, because anybody could have obtained the former keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseCluster {
    /// A management token.
    pub token: AclToken,
    pub authority: Box<CertificateAuthority>,
    pub root_key: RootKey,
    /// The CA and the root key that the proposer knows. The command is rejected if either has been replaced.
    pub former: (StateIndex, RootKeyId),
    /// The servers of the cluster. Anybody could get a certificate for others, which are revoked.
    pub servers: Vec<RaftId>,
}

impl State {
    /// Whether requests and new agents need a token, whatever the configuration of the agents says.
    pub fn is_closed(&self) -> bool {
        self.meta.is_closed
    }
}

impl CloseCluster {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.state.is_closed() {
            let is_repeated = tx.state.acl_token(&self.token.accessor).is_some();
            let message =
                "the cluster is closed already: `orch acl token create -type=management` makes further tokens";
            return if is_repeated { Reply::Done } else { Reply::invalid(message) };
        }
        let authority = tx.state.certificate_authority().map(|authority| authority.create_index);
        let key = tx.state.active_root_key().map(|key| key.id);
        if authority.zip(key) != Some(self.former) {
            return Reply::conflict("certificate authority or root key were replaced in the meantime: try again");
        }
        let created = create_token(tx, &self.token);
        if created != Reply::Done {
            return created;
        }
        if tx.rules >= RULES_WITH_OWNER && tx.state.acl_token(&OWNER).is_some() {
            tx.remove_acl_token(&OWNER);
        }
        let is_stranger = |agent: &&Arc<EnrolledAgent>| {
            matches!(agent.id, AgentId::Server(id) if !self.servers.contains(&id)) && !agent.is_revoked
        };
        let strangers: Vec<_> = tx.state.enrolled_agents().filter(is_stranger).map(Arc::clone).collect();
        for agent in strangers {
            tx.put_enrolled_agent(EnrolledAgent { is_revoked: true, ..(*agent).clone() });
        }
        tx.add_authority(CertificateAuthority { created_at: tx.now, ..(*self.authority).clone() });
        let former = FormerKey { id: Some(self.former.1), rekey: true };
        let replaced = ChangeRootKeys::Add { key: self.root_key.clone(), former }.apply(tx);
        let meta = Arc::make_mut(&mut tx.state.meta);
        meta.is_closed = true;
        meta.acl_bootstrapped = meta.acl_bootstrapped.or(Some(tx.index));
        replaced
    }
}
