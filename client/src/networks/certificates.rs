//! The relay's key and the certificates of this node's allocations in the mesh. They are kept on disk, so that links need no server.

use std::path::PathBuf;
use std::sync::Arc;

use orch_failure::OutageLog;
use orch_host::files::{self, Durability, Mode};
use orch_model::ids::Secret;
use orch_model::mesh::MeshIdentity;
use orch_model::{AllocId, Timestamp};
use orch_relay::{Credentials, IssuedCertificate};
use orch_tls::{AuthorityError, LEAF_LIFETIME, MeshTrust, generate_relay_key, relay_public_key};
use tokio::sync::watch;
use tracing::warn;

/// The file in the client's state directory.
pub(crate) const MESH_FILE: &str = "mesh.json";

#[derive(Debug)]
pub(crate) struct MeshCertificates {
    file: PathBuf,
    current: watch::Sender<Credentials>,
}

impl MeshCertificates {
    /// A damaged file counts as missing: the servers sign all certificates again, for a new key. Blocks.
    pub(super) fn open(file: PathBuf) -> Self {
        let saved = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, current: watch::Sender::new(saved.unwrap_or_default()) }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Credentials> {
        self.current.subscribe()
    }

    /// The public key of the relay. The key is generated at the first call, because most nodes never need one.
    pub(crate) fn public_key(&self) -> Result<Vec<u8>, AuthorityError> {
        if let Ok(public_key) = relay_public_key(self.current.borrow().key.reveal()) {
            return Ok(public_key);
        }
        let key = generate_relay_key()?;
        let public_key = relay_public_key(&key)?;
        self.current.send_replace(Credentials { key: Secret::new(key), ..Credentials::default() });
        Ok(public_key)
    }

    /// Whether `alloc` needs a certificate. `server` is the signing CA and the time, once a server has said them.
    pub(crate) fn is_due(&self, alloc: AllocId, identity: &MeshIdentity, server: Option<(&str, Timestamp)>) -> bool {
        let current = self.current.borrow();
        let Some(issued) = current.certificates.get(&alloc).filter(|issued| issued.identity == *identity) else {
            return true;
        };
        server.is_some_and(|(authority, now)| {
            // One from the future is from a wrong clock, and would live too long.
            let distance = now.since(issued.issued_at).max(issued.issued_at.since(now));
            issued.authority != authority || distance.to_std() >= LEAF_LIFETIME / 2
        })
    }

    /// Takes an answer of a server, and forgets the certificates of allocations that `is_kept` refuses.
    pub(super) fn update(
        &self,
        trust: MeshTrust,
        issued: Vec<(AllocId, IssuedCertificate)>,
        is_kept: impl Fn(&AllocId) -> bool,
    ) {
        self.current.send_if_modified(|current| {
            let is_new = !issued.is_empty() || current.trust.as_ref() != Some(&trust);
            current.trust = Some(trust);
            current.certificates.extend(issued.into_iter().map(|(alloc, certificate)| (alloc, Arc::new(certificate))));
            current.certificates.retain(|alloc, _| is_kept(alloc));
            is_new
        });
    }

    /// Advances the time by which the certificates of other nodes expire.
    pub(crate) fn set_server_time(&self, heard_at: u64) {
        self.current.send_modify(|current| current.trust.iter_mut().for_each(|trust| trust.heard_at = heard_at));
    }

    /// Saves each change. Never returns.
    pub(super) fn keep_on_disk(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.subscribe();
        let file = self.file.clone();
        async move {
            let mut outage = OutageLog::default();
            while changes.changed().await.is_ok() {
                let credentials = changes.borrow_and_update().clone();
                let file = file.clone();
                let saved = tokio::task::spawn_blocking(move || {
                    files::replace(&file, &serde_json::to_vec(&credentials)?, Mode::OwnerOnly, Durability::Synced)
                });
                let saved = saved.await.unwrap_or_else(|error| Err(error.into()));
                outage.record(&saved, |error| warn!(%error, "cannot save the certificates of the mesh"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_certificate_is_due_if_it_is_missing_half_expired_for_other_names_or_of_a_former_authority() {
        let certificates = MeshCertificates::open("/nonexistent".into());
        let alloc = AllocId::default();
        let identity = MeshIdentity::default();
        assert!(certificates.is_due(alloc, &identity, None));
        let issued_at = Timestamp(1).plus(LEAF_LIFETIME.into());
        let issued =
            IssuedCertificate { chain: "".into(), authority: "a".into(), identity: identity.clone(), issued_at };
        certificates.update(MeshTrust::default(), vec![(alloc, issued)], |_| true);
        let after_days = |days: u64| issued_at.plus(Duration::from_hours(24 * days).into());
        assert!(!certificates.is_due(alloc, &identity, None));
        assert!(certificates.is_due(alloc, &MeshIdentity::ingress(), None));
        assert!(certificates.is_due(alloc, &identity, Some(("a", Timestamp(1)))), "it is from the future");
        for (authority, days, is_due) in [("a", 14, false), ("a", 15, true), ("b", 0, true)] {
            assert_eq!(
                certificates.is_due(alloc, &identity, Some((authority, after_days(days)))),
                is_due,
                "{authority} {days}"
            );
        }
    }
}
