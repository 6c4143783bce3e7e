//! Certificates of agents: the built-in CA, and which agents may have a certificate.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::enrolment::{
    AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, FormerAuthority, JoinToken,
};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::tx::Tx;

/// Create the built-in CA. Ignored if the cluster has a CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateAuthority {
    pub authority: CertificateAuthority,
}

impl CreateAuthority {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.state.certificate_authority().is_none() {
            tx.add_authority(CertificateAuthority { created_at: tx.now, ..self.authority.clone() });
        }
        Reply::Done
    }
}

/// Change the built-in CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeAuthority {
    /// Issue certificates from a new CA. The former CA stays valid until it is retired.
    Replace {
        /// Its indexes are ignored.
        authority: Box<CertificateAuthority>,
        /// Create index of the CA that the proposer knows. The command is rejected if another CA is the newest.
        former: StateIndex,
    },
    /// Store the certificates with which the predecessors of a CA have cross-signed it.
    CrossSign { authority: StateIndex, predecessors: Vec<FormerAuthority> },
    /// Accept certificates of this CA only. Ignored if this CA is not the newest.
    RetireOthers { authority: StateIndex },
}

impl ChangeAuthority {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let newest = tx.state.certificate_authority().cloned();
        match self {
            Self::Replace { authority, former } => match newest {
                Some(newest) if newest.create_index == *former => {
                    tx.add_authority(CertificateAuthority { created_at: tx.now, ..(**authority).clone() });
                    Reply::Done
                }
                Some(newest) if newest.certificate == authority.certificate => Reply::Done,
                Some(_) | None => Reply::conflict("the certificate authority was replaced in the meantime: try again"),
            },
            Self::CrossSign { authority, predecessors } => {
                if let Some(newest) = newest.filter(|newest| newest.create_index == *authority) {
                    tx.put_authority(CertificateAuthority { predecessors: predecessors.clone(), ..(*newest).clone() });
                }
                Reply::Done
            }
            Self::RetireOthers { authority } => {
                if newest.is_some_and(|newest| newest.create_index == *authority) {
                    tx.retire_other_authorities(*authority);
                }
                Reply::Done
            }
        }
    }
}

/// Create a token with which agents join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateJoinToken {
    pub token: JoinToken,
}

impl CreateJoinToken {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        tx.remove_expired_join_tokens();
        tx.put_join_token(self.token.clone());
        Reply::Done
    }
}

/// Admit an agent, whose key gets a certificate.
///
/// Rejected if the agent is known by another key or revoked, or if its token does not admit it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolAgent {
    pub agent: EnrolledAgent,
    /// Whether the agent may replace its key, because it has proven who it is in another way.
    pub replaces_key: bool,
    /// The hash of the secret of its join token; `None` if it needs none.
    pub join_token: Option<[u8; 32]>,
}

impl EnrolAgent {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let agent = &self.agent;
        let known = tx.state.enrolled_agent(agent.id);
        match known {
            Some(known) if known.is_revoked => {
                return Reply::forbidden(format!(
                    "the certificate of {} is revoked: `orch node revoke -undo` admits it again",
                    agent.id
                ));
            }
            Some(known) if known.key == agent.key => {
                // Otherwise the reply to an earlier request was lost.
                let authority = agent.authority.max(known.authority);
                let has_joined = agent.has_joined || known.has_joined;
                if (authority, has_joined) != (known.authority, known.has_joined) {
                    tx.put_enrolled_agent(EnrolledAgent { authority, has_joined, ..(**known).clone() });
                }
                return Reply::Done;
            }
            Some(known) if !self.replaces_key && !self.has_token_for(known, tx) => {
                return Reply::forbidden(format!(
                    "{id} is known by another key: restore the directory `tls` in its data directory, or let it join \
                     with a token of `orch node join-token{role} -name={name:?}`",
                    id = agent.id,
                    role = if matches!(agent.id, AgentId::Server(_)) { " -server" } else { "" },
                    name = known.name,
                ));
            }
            // The proposer may not have known yet that the cluster is secured.
            None if tx.state.is_closed() && self.join_token.is_none() && !self.replaces_key => {
                return Reply::forbidden(
                    "the cluster is closed, so a new agent needs a token to join: `orch node join-token` makes one",
                );
            }
            Some(_) | None => {}
        }
        // Only another token changes the node pool.
        let node_pool = known.map(|known| known.node_pool.clone()).unwrap_or_default();
        let mut agent = EnrolledAgent { enrolled_at: tx.now, node_pool, ..agent.clone() };
        if let Some(secret) = &self.join_token {
            let command = match agent.id {
                AgentId::Server(_) => "`orch node join-token -server`",
                AgentId::Client(_) => "`orch node join-token`",
            };
            let Some(token) = tx.state.join_token(secret) else {
                return Reply::forbidden(format!("the join token is unknown or has expired: {command} makes another"));
            };
            if let Some(reason) = token.refuses(&self.agent, tx.now) {
                let is_other_role = token.for_servers != matches!(agent.id, AgentId::Server(_));
                let both = if is_other_role || token.client_uses.is_some() {
                    "; with `-server -client`, for an agent that is both"
                } else {
                    ""
                };
                return Reply::forbidden(format!("the join token {reason}: {command} makes another{both}"));
            }
            let token = token.used_by(agent.id);
            agent.node_pool =
                if matches!(agent.id, AgentId::Client(_)) { token.node_pool.clone() } else { String::new() };
            tx.put_join_token(token);
        }
        tx.put_enrolled_agent(agent);
        Reply::Done
    }

    /// Whether the join token was made for the agent `known`. A token for any agent only admits new agents.
    fn has_token_for(&self, known: &EnrolledAgent, tx: &Tx<'_>) -> bool {
        let token = self.join_token.as_ref().and_then(|secret| tx.state.join_token(secret));
        token.is_some_and(|token| !token.agent_name.is_empty() && token.agent_name == known.name)
    }
}

/// Refuse the connections of an agent from now on, or admit it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeAgent {
    pub id: AgentId,
    pub is_revoked: bool,
}

impl RevokeAgent {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(agent) = tx.state.enrolled_agent(self.id) else {
            return Reply::not_found(format!("{} has no certificate", self.id));
        };
        if agent.is_revoked != self.is_revoked {
            let agent = EnrolledAgent { is_revoked: self.is_revoked, ..(**agent).clone() };
            tx.put_enrolled_agent(agent);
        }
        Reply::Done
    }
}

/// Refuse agents without a certificate. A lower requirement than the present one is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequireCertificates {
    pub required: CertificatesRequired,
}

impl RequireCertificates {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let meta = Arc::make_mut(&mut tx.state.meta);
        meta.certificates = meta.certificates.max(self.required);
        tx.touch(crate::scope::Table::Enrolment, None);
        Reply::Done
    }
}
