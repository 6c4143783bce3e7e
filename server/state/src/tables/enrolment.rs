//! The built-in CAs of the cluster, and the agents that have a certificate.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::enrolment::{
    AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, FormerAuthority, JoinToken,
};
use orch_model::keyring::{Sealed, SealedRecord};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

/// The most predecessors of a CA. Agents present the cross-signatures in each handshake, whose size is limited.
const KEPT_PREDECESSORS: usize = 16;

impl State {
    /// The CA that issues certificates; `None` until the cluster has one.
    pub fn certificate_authority(&self) -> Option<&Arc<CertificateAuthority>> {
        self.authorities.get_max().map(|(_, newest)| newest)
    }

    /// All CAs whose certificates are valid, the oldest first.
    pub fn certificate_authorities(&self) -> impl Iterator<Item = &Arc<CertificateAuthority>> {
        self.authorities.values()
    }

    pub fn enrolled_agent(&self, id: AgentId) -> Option<&Arc<EnrolledAgent>> {
        self.enrolled.get(&id)
    }

    /// All agents that have a certificate, servers first.
    pub fn enrolled_agents(&self) -> impl Iterator<Item = &Arc<EnrolledAgent>> {
        self.enrolled.values()
    }

    /// A join token by the hash of its secret.
    pub fn join_token(&self, secret: &[u8; 32]) -> Option<&Arc<JoinToken>> {
        self.join_tokens.get(secret)
    }

    /// The agents that must have a certificate to connect.
    pub fn certificates_required(&self) -> CertificatesRequired {
        self.meta.certificates
    }
}

impl Tx<'_> {
    pub(crate) fn put_join_token(&mut self, token: JoinToken) {
        self.digest.number(DigestTag::Enrolment, &[u64::from(token.uses), token.expires_at.0.cast_unsigned()]);
        self.state.join_tokens.insert(token.secret, Arc::new(token));
        self.touch(Table::Enrolment, None);
    }

    pub(crate) fn remove_expired_join_tokens(&mut self) {
        let now = self.now;
        let valid = self.state.join_tokens.iter().filter(|(_, token)| token.expires_at > now);
        self.state.join_tokens = valid.map(|(secret, token)| (*secret, Arc::clone(token))).collect();
    }

    pub(crate) fn add_authority(&mut self, authority: CertificateAuthority) {
        self.put_authority(CertificateAuthority { create_index: self.index, ..authority });
    }

    pub(crate) fn put_authority(&mut self, mut authority: CertificateAuthority) {
        let surplus = authority.predecessors.len().saturating_sub(KEPT_PREDECESSORS);
        authority.predecessors.drain(..surplus);
        let index = authority.create_index;
        self.digest.number(DigestTag::Enrolment, &[index.0, authority.predecessors.len() as u64]);
        self.state.authorities.insert(index, Arc::new(authority));
        self.touch(Table::Enrolment, None);
    }

    /// Adds predecessors of the newest CA, the oldest first. Known predecessors are skipped.
    pub(crate) fn add_predecessors(&mut self, former: impl Iterator<Item = FormerAuthority>) {
        let Some(newest) = self.state.certificate_authority() else { return };
        let mut newest = CertificateAuthority::clone(newest);
        let known: Vec<_> = newest.predecessors.iter().map(|former| former.certificate.clone()).collect();
        let added = former.filter(|former| !known.contains(&former.certificate));
        newest.predecessors.extend(added);
        self.put_authority(newest);
    }

    /// Retires all CAs except `kept`.
    pub(crate) fn retire_other_authorities(&mut self, kept: StateIndex) {
        self.digest.number(DigestTag::Enrolment, &[kept.0]);
        self.state.authorities =
            self.state.authorities.get(&kept).map(|authority| (kept, Arc::clone(authority))).into_iter().collect();
        self.touch(Table::Enrolment, None);
    }

    /// Removes the CAs with these indexes, whose keys are lost.
    pub(crate) fn remove_authorities(&mut self, indexes: &[StateIndex]) {
        for index in indexes {
            self.digest.number(DigestTag::Enrolment, &[index.0]);
            self.state.authorities.remove(index);
            self.touch(Table::Enrolment, None);
        }
    }

    pub(super) fn reseal_authority(&mut self, index: StateIndex, former: u64, key: Sealed) {
        if let Some(authority) =
            self.state.authorities.get_mut(&index).filter(|authority| authority.key.nonce() == former)
        {
            self.digest.number(DigestTag::Enrolment, &[index.0, key.nonce()]);
            Arc::make_mut(authority).key = key;
        }
    }

    pub(super) fn reseal_former_authority(&mut self, successor: StateIndex, position: usize, former: u64, key: Sealed) {
        let Some(authority) = self.state.authorities.get_mut(&successor) else { return };
        let predecessor = Arc::make_mut(authority).predecessors.get_mut(position);
        if let Some(predecessor) = predecessor.filter(|predecessor| predecessor.key.nonce() == former) {
            self.digest.number(DigestTag::Enrolment, &[successor.0, key.nonce()]);
            predecessor.key = key;
        }
    }

    pub(crate) fn put_enrolled_agent(&mut self, mut agent: EnrolledAgent) {
        let old = self.state.enrolled.get(&agent.id);
        agent.create_index = old.map_or(self.index, |old| old.create_index);
        agent.modify_index = self.index;
        let fields = [agent.create_index.0, u64::from(agent.is_revoked), agent.authority.0];
        self.digest.name(DigestTag::Enrolment, &agent.id.to_string(), &fields);
        self.state.enrolled.insert(agent.id, Arc::new(agent));
        self.touch(Table::Enrolment, None);
    }
}

/// The sealed private keys of the CAs and their predecessors.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.authorities.iter().flat_map(|(index, authority)| {
        let record = |position| SealedRecord::FormerAuthority { successor: *index, position };
        let former = authority.predecessors.iter().enumerate().map(move |(at, former)| (&former.key, record(at)));
        std::iter::once((&authority.key, SealedRecord::CertificateAuthority(*index))).chain(former)
    })
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.authorities.values().try_for_each(|authority| writer.put(RecordTag::Authority, &**authority))?;
    state.enrolled.values().try_for_each(|agent| writer.put(RecordTag::EnrolledAgent, &**agent))?;
    state.join_tokens.values().try_for_each(|token| writer.put(RecordTag::JoinToken, &**token))
}

pub(crate) fn load_authority(loader: &mut SnapshotLoader, authority: CertificateAuthority) {
    loader.state.authorities.insert(authority.create_index, Arc::new(authority));
}

pub(crate) fn load_agent(loader: &mut SnapshotLoader, agent: EnrolledAgent) {
    loader.state.enrolled.insert(agent.id, Arc::new(agent));
}

pub(crate) fn load_join_token(loader: &mut SnapshotLoader, token: JoinToken) {
    loader.state.join_tokens.insert(token.secret, Arc::new(token));
}
