//! The identities of allocations in the mesh, and their certificates.
//!
//! Such a certificate has a SPIFFE ID, but neither a DNS name nor an `orch:` URI. So it passes for no agent, and the
//! certificate of an agent passes for no allocation.

use std::sync::Arc;
use std::time::SystemTime;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rcgen::{
    CertificateParams, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::der_parser::Oid;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::agent::TlsError;
use crate::authority::{Authority, AuthorityError, set_leaf_usage};
use crate::der::certificates;

const SCHEME: &str = "spiffe://";

/// The attribute of the subject that holds the claims.
const DESCRIPTION: [u64; 4] = [2, 5, 4, 13];

/// Characters that are escaped in a segment of a SPIFFE ID. The ID of a job may contain any.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// What the certificate of an allocation vouches for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadName {
    pub cluster: String,
    pub namespace: String,
    pub job: String,
    pub alloc: String,
    pub node: String,
    /// Its services, scopes and address, in a format that this crate does not read.
    pub claims: String,
}

impl WorkloadName {
    /// The contents of the allocation's certificate. The node is its organisational unit, because SPIFFE allows only one URI.
    fn params(&self, now: SystemTime) -> Result<CertificateParams, AuthorityError> {
        let [cluster, namespace, job, alloc] =
            [&self.cluster, &self.namespace, &self.job, &self.alloc].map(|part| utf8_percent_encode(part, ESCAPED));
        let id = format!("{SCHEME}{cluster}/ns/{namespace}/job/{job}/alloc/{alloc}");
        let mut params = CertificateParams::new(Vec::new())?;
        params.subject_alt_names.push(SanType::URI(id.try_into()?));
        params.distinguished_name.push(DnType::CommonName, &self.alloc);
        params.distinguished_name.push(DnType::OrganizationalUnitName, &self.node);
        params.distinguished_name.push(DnType::from_oid(&DESCRIPTION), &self.claims);
        // SPIFFE asks for the extension.
        params.is_ca = rcgen::IsCa::ExplicitNoCa;
        set_leaf_usage(&mut params, now);
        Ok(params)
    }

    /// Reads the name in a certificate; `None` if it is not an allocation's.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let names = certificate.subject_alternative_name().ok()??;
        let [GeneralName::URI(id)] = names.value.general_names.as_slice() else { return None };
        let segments: Vec<_> = id.strip_prefix(SCHEME)?.split('/').collect();
        let [cluster, "ns", namespace, "job", job, "alloc", alloc] = segments[..] else { return None };
        let [cluster, namespace, job, alloc] = [cluster, namespace, job, alloc]
            .map(|segment| percent_encoding::percent_decode_str(segment).decode_utf8_lossy().into_owned());
        let node = certificate.subject().iter_organizational_unit().next()?.as_str().ok()?.to_owned();
        let description = Oid::from(&DESCRIPTION).ok()?;
        let claims = certificate.subject().iter_by_oid(&description).next()?.as_str().ok()?.to_owned();
        Some(Self { cluster, namespace, job, alloc, node, claims })
    }
}

impl Authority {
    /// Issues a certificate, in PEM, for an allocation whose relay holds the private key of `public_key`.
    pub fn issue_for_workload(&self, name: &WorkloadName, public_key: &[u8]) -> Result<String, AuthorityError> {
        let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
        Ok(name.params(orch_host::clock::now())?.signed_by(&public_key, &self.issuer)?.pem())
    }
}

/// Generates the key with which a node's relay speaks for its allocations, in PEM.
pub fn generate_relay_key() -> Result<String, AuthorityError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// The public part (SubjectPublicKeyInfo) of a key in PEM.
pub fn relay_public_key(key: &str) -> Result<Vec<u8>, AuthorityError> {
    Ok(KeyPair::from_pem(key)?.subject_public_key_info())
}

/// The certificate of one of this node's allocations, with the relay's key.
#[derive(Debug, Clone)]
pub struct WorkloadCertificate {
    chain: Arc<str>,
    pub(crate) resolver: Arc<SingleCertAndKey>,
}

impl WorkloadCertificate {
    /// Both are in PEM. Fails if the certificate is for another key.
    pub fn new(key: &str, chain: Arc<str>) -> Result<Self, TlsError> {
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
        let certified = CertifiedKey::from_der(certificates(&chain)?, key, &crate::provider())?;
        Ok(Self { chain, resolver: Arc::new(certified.into()) })
    }

    /// The certificate, then its intermediate certificates, in PEM.
    pub fn chain(&self) -> &str {
        &self.chain
    }
}
