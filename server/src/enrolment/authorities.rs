//! Creates and rotates the built-in CA. Former CAs cross-sign their successor.

use std::iter::once;

use orch_model::enrolment::{CertificateAuthority, FormerAuthority};
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::{StateIndex, Timestamp};
use orch_state::commands::CreateAuthority;
use orch_state::{Command, State};
use orch_tls::{Authority, AuthorityError, KnownAuthorities, Membership, root_hash};
use tracing::info;
use uuid::Uuid;

use crate::consensus::{Consensus, ConsensusError};
use crate::keyring::{Keyring, KeyringError};

/// Associated data (AAD) for sealing the CA's private key.
fn context() -> Vec<u8> {
    SealedRecord::CertificateAuthority(StateIndex(0)).seal_context()
}

/// A CA cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum UnusableAuthority {
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error(transparent)]
    Certificate(#[from] AuthorityError),
}

/// Generates a CA without predecessors, and seals its private key.
pub fn create(keyring: &Keyring) -> Result<CertificateAuthority, UnusableAuthority> {
    // A part of the name, because two roots with one name cannot be told apart.
    let id = Uuid::new_v4().simple().to_string();
    let authority = Authority::generate(&id[..8])?;
    Ok(CertificateAuthority {
        certificate: authority.root().to_owned(),
        key: keyring.seal(&context(), &authority.key())?,
        predecessors: Vec::new(),
        created_at: Timestamp::default(),
        create_index: StateIndex(0),
    })
}

/// Creates the first CA of the cluster. If several servers do so, the first one counts.
pub async fn establish(keyring: &Keyring, consensus: &dyn Consensus) -> Result<(), ConsensusError> {
    let authority = create(keyring).map_err(|error| ConsensusError::Internal(error.to_string()))?;
    consensus.propose(Command::CreateAuthority(CreateAuthority { authority })).await?;
    info!("created the certificate authority of the cluster");
    Ok(())
}

/// Makes the successor of `current`. Each former CA whose key this server can use cross-signs it.
pub fn rotate(keyring: &Keyring, current: &CertificateAuthority) -> Result<CertificateAuthority, UnusableAuthority> {
    // Without a cross-signature of the current CA, its agents would not accept the next CA.
    open(keyring, &current.certificate, &current.key)?;
    let next = create(keyring)?;
    let former =
        FormerAuthority { certificate: current.certificate.clone(), key: current.key.clone(), cross_signed: None };
    let unsigned = |former: &FormerAuthority| FormerAuthority { cross_signed: None, ..former.clone() };
    let predecessors: Vec<_> = current.predecessors.iter().map(unsigned).chain(once(former)).collect();
    let predecessors = cross_sign(keyring, &next.certificate, &predecessors);
    Ok(CertificateAuthority { predecessors, ..next })
}

/// Cross-signs `certificate` with each former CA that has not signed it yet, if this server can use that CA's key.
pub fn cross_sign(keyring: &Keyring, certificate: &str, predecessors: &[FormerAuthority]) -> Vec<FormerAuthority> {
    let sign = |former: &FormerAuthority| {
        if former.cross_signed.is_some() {
            return former.clone();
        }
        let signed = open(keyring, &former.certificate, &former.key)
            .and_then(|authority| Ok(authority.cross_sign(certificate)?));
        FormerAuthority { cross_signed: signed.ok(), ..former.clone() }
    };
    predecessors.iter().map(sign).collect()
}

/// Restores a CA by decrypting its private key.
pub fn open(keyring: &Keyring, certificate: &str, key: &Sealed) -> Result<Authority, UnusableAuthority> {
    Ok(Authority::restore(certificate, &keyring.open_sealed(&context(), key)?)?)
}

/// The intermediate chain that agents present in the handshake, so that peers that trust only a former CA accept them.
pub fn intermediates(authority: &CertificateAuthority) -> String {
    let vouching = authority.predecessors.iter().filter_map(|former| Some((former, former.cross_signed.as_ref()?)));
    vouching.flat_map(|(former, signed)| [signed.as_str(), former.certificate.as_str()]).collect()
}

/// The certificates of all valid CAs.
pub fn roots(state: &State) -> String {
    state.certificate_authorities().map(|authority| authority.certificate.as_str()).collect()
}

/// The CAs that `state` knows.
pub fn list_known(state: &State) -> KnownAuthorities {
    let predecessors = state.certificate_authorities().flat_map(|authority| &authority.predecessors);
    KnownAuthorities {
        valid: state.certificate_authorities().filter_map(|authority| root_hash(&authority.certificate)).collect(),
        former: predecessors.filter_map(|former| root_hash(&former.certificate)).collect(),
    }
}

/// Whether a server needs a new certificate, because the CAs have changed since its certificate was issued.
pub fn is_outdated(membership: &Membership, state: &State) -> bool {
    let Some(newest) = state.certificate_authority() else { return false };
    let is_complete = membership.roots != roots(state) || membership.chain.ends_with(&intermediates(newest));
    !is_complete || membership.is_outdated(&list_known(state))
}
