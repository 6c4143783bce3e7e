//! The time at which agents check each other's certificates. It never depends on a clock that may be wrong.
//!
//! - A certificate has expired only if the cluster's time is known to have passed its end. Until the servers have said
//!   what time it is, an agent only knows that it is later than when its own certificate was made.
//! - A certificate that begins in the future is valid: the cluster's CA has signed it, by a clock that was wrong.
//! - The servers of a cluster accept each other at any time: they need each other to find out what time it is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::{ArcSwap, ArcSwapOption};
use orch_host::clock::{self, Anchor};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier as _};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::authority::BACKDATED;
use crate::der::validity;
use crate::name::{AgentName, Role};
use crate::verifier::CheckServer;

/// A time that the cluster has reached.
#[derive(Debug, Default)]
pub(crate) struct AgentClock {
    known: ArcSwapOption<Anchor>,
    /// The raft ids of the members, if this agent is one.
    members: ArcSwap<BTreeSet<String>>,
    is_timeless: bool,
}

impl AgentClock {
    /// For certificates that prove a shared secret. Whoever has that can make one with any date.
    pub(crate) fn timeless() -> Self {
        Self { is_timeless: true, ..Self::default() }
    }

    pub(crate) fn set_members(&self, ids: BTreeSet<String>) {
        self.members.store(Arc::new(ids));
    }

    /// Starts from the agent's first certificate, unless the time is known.
    pub(crate) fn start_from(&self, leaf: &CertificateDer<'_>) {
        if self.known.load().is_some() {
            return;
        }
        let Some((begin, _)) = validity(leaf) else { return };
        let (made, machine) = (begin + BACKDATED, SystemTime::now());
        // The certificate may be from a clock that was ahead.
        self.set(if clock::is_plausible(machine) { made.min(machine) } else { made });
    }

    pub(crate) fn set(&self, time: SystemTime) {
        self.known.store(Some(Arc::new(Anchor::at(time))));
    }

    pub(crate) fn now(&self) -> SystemTime {
        let known = || self.known.load().as_deref().map(|anchor| anchor.now());
        clock::kept().or_else(known).unwrap_or_else(SystemTime::now)
    }

    fn time_to_check(&self, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> UnixTime {
        let begins =
            others.iter().chain([leaf]).filter_map(|certificate| validity(certificate)).map(|(begin, _)| begin);
        let server = AgentName::of(leaf).filter(|name| name.role == Role::Server).and_then(|name| name.id);
        let never_expires = self.is_timeless || server.is_some_and(|id| self.members.load().contains(&id));
        let time = begins.fold(if never_expires { SystemTime::UNIX_EPOCH } else { self.now() }, SystemTime::max);
        UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}

/// Checks certificates as `inner` does, at the time of `clock`.
#[derive(Debug)]
pub(crate) struct AtClusterTime<V: ?Sized> {
    pub(crate) inner: Arc<V>,
    pub(crate) clock: Arc<AgentClock>,
}

impl CheckServer for AtClusterTime<WebPkiServerVerifier> {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        _: UnixTime,
    ) -> Result<(), Error> {
        self.inner.verify_server_cert(leaf, others, name, ocsp, self.clock.time_to_check(leaf, others)).map(drop)
    }
}

impl ClientCertVerifier for AtClusterTime<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.inner.verify_client_cert(leaf, others, self.clock.time_to_check(leaf, others))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
