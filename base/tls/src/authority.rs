//! The built-in certificate authority (CA), which issues the certificates of agents and of allocations in the mesh.

use std::time::{Duration, SystemTime};

use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SanType, SubjectPublicKeyInfo,
};

use crate::der::{certificates, public_key};
use crate::inspect::CertificateInfo;
use crate::name::AgentName;

/// Validity of a CA's root certificate.
const ROOT_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Validity of the certificate of an agent or an allocation. It is renewed long before its end.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// Certificates begin before they are made, because clocks differ.
pub(crate) const BACKDATED: Duration = Duration::from_secs(3600);

/// Length of the PKCS#8 document of an Ed25519 key in front of its 32 secret bytes.
const ED25519_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("the name of the agent cannot stand in a certificate: {0}")]
    Name(String),
    #[error("the certificate of an authority is damaged")]
    Damaged,
}

/// A CA: its certificate and its private key.
pub struct Authority {
    root: String,
    pub(crate) issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authority")
    }
}

impl Authority {
    /// Generates a CA. `id` distinguishes it from the cluster's other CAs: two roots must not have the same name.
    pub fn generate(id: &str) -> Result<Self, AuthorityError> {
        Self::with_key(id, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
    }

    /// Derives a CA from `secret`: every holder of the secret gets the same CA.
    ///
    /// Servers with the same secret thus recognise each other before they have a cluster.
    pub fn derive(secret: &[u8]) -> Result<Self, AuthorityError> {
        let mut pkcs8 = [0; 48];
        pkcs8[..16].copy_from_slice(&ED25519_PREFIX);
        let key = Salt::new(HKDF_SHA256, b"orch agents").extract(secret);
        let derived = key.expand(&[b"certificate authority"], HKDF_SHA256).and_then(|key| key.fill(&mut pkcs8[16..]));
        // Fails only for outputs that are longer than the hash allows.
        derived.map_err(|_| AuthorityError::Certificate(rcgen::Error::KeyGenerationUnavailable))?;
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.as_slice().into(), &PKCS_ED25519)?;
        Self::with_key("shared secret", key)
    }

    fn with_key(id: &str, key: KeyPair) -> Result<Self, AuthorityError> {
        let params = authority_params(&format!("orch cluster {id}"))?;
        let root = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), root })
    }

    /// Restores a CA from its certificate and its key ([`Self::key`]).
    pub fn restore(root: &str, key: &[u8]) -> Result<Self, AuthorityError> {
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key.into(), &PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { issuer: Issuer::from_ca_cert_pem(root, key)?, root: root.to_owned() })
    }

    /// The CA's certificate, in PEM.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The private key as a PKCS#8 document.
    pub fn key(&self) -> Vec<u8> {
        self.issuer.key().serialize_der()
    }

    /// Cross-signs the CA whose certificate is `other` (PEM). Returns the cross-signed certificate.
    ///
    /// Agents that trust only this CA accept certificates of the other CA if the chain includes the cross-signed one.
    pub fn cross_sign(&self, other: &str) -> Result<String, AuthorityError> {
        let other =
            certificates(other).ok().and_then(|found| found.into_iter().next()).ok_or(AuthorityError::Damaged)?;
        let name = CertificateInfo::of(&other).map_err(|_| AuthorityError::Damaged)?.common_name;
        let key = SubjectPublicKeyInfo::from_der(&public_key(&other).ok_or(AuthorityError::Damaged)?)?;
        let mut params = authority_params(&name)?;
        // RFC 5280 requires it of all but self-signed certificates, and strict verifiers such as Python's check that.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&key, &self.issuer)?.pem())
    }

    /// Issues a certificate, in PEM, for the agent that holds the private key of `public_key` (SubjectPublicKeyInfo).
    pub fn issue(&self, name: &AgentName, public_key: &[u8]) -> Result<String, AuthorityError> {
        self.issue_for_hosts(name, &[], public_key)
    }

    /// As [`Self::issue`], for a certificate that is also valid for `hosts`: addresses and DNS names.
    pub fn issue_for_hosts(
        &self,
        name: &AgentName,
        hosts: &[String],
        public_key: &[u8],
    ) -> Result<String, AuthorityError> {
        let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
        let mut params = leaf_params(name, orch_host::clock::now())?;
        params.subject_alt_names.extend(CertificateParams::new(hosts)?.subject_alt_names);
        Ok(params.signed_by(&public_key, &self.issuer)?.pem())
    }
}

/// When the CA with this certificate (PEM) expires.
pub fn authority_end(root: &str) -> Option<SystemTime> {
    Some(crate::der::validity(certificates(root).ok()?.first()?)?.1)
}

fn authority_params(common_name: &str) -> Result<CertificateParams, AuthorityError> {
    let now = orch_host::clock::now();
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    // Whatever this clock shows, the CA must be valid for the certificates that it issues after a correction.
    params.not_before = SystemTime::UNIX_EPOCH.into();
    params.not_after = (now.max(orch_host::clock::earliest()) + ROOT_LIFETIME).into();
    Ok(params)
}

/// The contents of an agent's certificate. None of them come from the agent's request.
pub(crate) fn leaf_params(name: &AgentName, now: SystemTime) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::new(vec![name.host()])?;
    let uri = name.uri().try_into().map_err(|_| AuthorityError::Name(name.uri()))?;
    params.subject_alt_names.push(SanType::URI(uri));
    params.distinguished_name.push(DnType::CommonName, name.host());
    set_leaf_usage(&mut params, now);
    Ok(params)
}

/// Makes a certificate valid for both ends of a connection, for [`LEAF_LIFETIME`].
pub(crate) fn set_leaf_usage(params: &mut CertificateParams, now: SystemTime) {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    // A board without a battery starts at the beginning of 1970, and no certificate can begin before that.
    params.not_before = (now - BACKDATED).max(SystemTime::UNIX_EPOCH).into();
    params.not_after = (now + LEAF_LIFETIME).into();
}
