//! Makes a CA and certificates signed by it, for `orch tls`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::{Duration, SystemTime};

use aws_lc_rs::encoding::{AsDer as _, EcPrivateKeyRfc5915Der};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
};
use zeroize::Zeroizing;

use crate::files::{self, CertifiedIdentity, FileError};
use crate::inspect::{CertificateInfo, shown};

/// A certificate cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0} is not the certificate of an authority: use the one that `orch tls ca create` made")]
    NoAuthority(String),
    #[error("the authority expired on {0}: make a new one with `orch tls ca create`")]
    ExpiredAuthority(String),
    #[error("the authority may not sign for {name:?}, only for names below {}", permitted.join(", "))]
    NotPermitted { name: String, permitted: Vec<String> },
    #[error("{0:?} cannot be a name in a certificate")]
    InvalidName(String),
    #[error("cannot make the certificate")]
    Failed(#[source] rcgen::Error),
    #[error("cannot make a private key")]
    Key,
}

/// A certificate and its private key, as PEM.
#[derive(Debug)]
pub struct CreatedFiles {
    pub certificate: String,
    pub key: PrivateKeyText,
    /// The contents of the certificate.
    pub info: CertificateInfo,
}

/// A private key as `EC PRIVATE KEY`. It is wiped from memory, and not shown by `Debug`.
pub struct PrivateKeyText(Zeroizing<String>);

impl PrivateKeyText {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Debug for PrivateKeyText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PrivateKeyText")
    }
}

/// Attributes of a CA's subject name; empty attributes are left out.
#[derive(Debug, Clone, Default)]
pub struct Subject {
    /// Default: `Nomad Agent CA` and the serial number.
    pub common_name: String,
    pub country: String,
    pub postal_code: String,
    pub province: String,
    pub locality: String,
    pub street_address: String,
    pub organization: String,
    pub organizational_unit: String,
}

/// The parameters of a new CA.
#[derive(Debug, Clone)]
pub struct AuthorityRequest {
    pub subject: Subject,
    pub valid_for: Duration,
    /// Domains for which it may sign; empty for all.
    pub permitted_domains: Vec<String>,
}

/// A new certificate for agents or the command line.
#[derive(Debug, Clone)]
pub struct CertificateRequest {
    /// Such as `server.global.nomad`.
    pub common_name: String,
    /// Further names.
    pub dns_names: Vec<String>,
    pub ips: Vec<IpAddr>,
    pub valid_for: Duration,
}

/// Makes a CA.
pub fn authority(request: &AuthorityRequest, now: SystemTime) -> Result<CreatedFiles, CreateError> {
    let serial = serial_number()?;
    let mut params = params(serial, now, request.valid_for);
    params.distinguished_name = name_of(&request.subject, serial);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    if !request.permitted_domains.is_empty() {
        let permitted_subtrees = request.permitted_domains.iter().cloned().map(GeneralSubtree::DnsName).collect();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }
    let (pair, key) = new_key()?;
    let certificate = params.self_signed(&pair).map_err(CreateError::Failed)?;
    created(&certificate, key)
}

/// A CA that is loaded from files, and signs certificates.
#[derive(Debug)]
pub struct LocalAuthority {
    info: CertificateInfo,
    issuer: Issuer<'static, KeyPair>,
}

impl LocalAuthority {
    /// Reads the certificate and the key of a CA.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, CreateError> {
        let identity = CertifiedIdentity::load(certificate, key)?;
        let info = identity.info().clone();
        if !info.is_ca {
            return Err(CreateError::NoAuthority(certificate.display().to_string()));
        }
        let pair = KeyPair::try_from(&files::private_key(key)?).map_err(CreateError::Failed)?;
        let issuer = Issuer::from_ca_cert_der(&identity.key.cert[0], pair).map_err(CreateError::Failed)?;
        Ok(Self { info, issuer })
    }

    /// Signs a certificate for a new key. The certificate expires no later than the CA.
    pub fn sign(&self, request: &CertificateRequest, now: SystemTime) -> Result<CreatedFiles, CreateError> {
        let mut names = vec![request.common_name.clone()];
        names.extend(request.dns_names.iter().cloned());
        let mut params = params(serial_number()?, now, request.valid_for);
        let end = SystemTime::from(self.info.not_after);
        if end <= now {
            return Err(CreateError::ExpiredAuthority(shown(self.info.not_after)));
        }
        params.not_after = params.not_after.min(end.into());
        for name in names {
            if !is_permitted(&name, &self.info.permitted_domains) {
                return Err(CreateError::NotPermitted { name, permitted: self.info.permitted_domains.clone() });
            }
            let name = name.as_str().try_into().map_err(|_| CreateError::InvalidName(name.clone()))?;
            params.subject_alt_names.push(SanType::DnsName(name));
        }
        params.subject_alt_names.extend(request.ips.iter().copied().map(SanType::IpAddress));
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, request.common_name.clone());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let (pair, key) = new_key()?;
        let certificate = params.signed_by(&pair, &self.issuer).map_err(CreateError::Failed)?;
        created(&certificate, key)
    }
}

/// The address that certificates of agents are valid for.
pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn is_permitted(name: &str, permitted: &[String]) -> bool {
    let is_below = |domain: &String| {
        let domain = domain.trim_start_matches('.');
        name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    permitted.is_empty() || permitted.iter().any(is_below)
}

fn params(serial: u128, now: SystemTime, valid_for: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.serial_number = Some(SerialNumber::from_slice(&serial.to_be_bytes()));
    params.not_before = now.into();
    params.not_after = (now + valid_for).into();
    params
}

fn name_of(subject: &Subject, serial: u128) -> DistinguishedName {
    let common_name = match subject.common_name.as_str() {
        "" => format!("Nomad Agent CA {serial}"),
        name => name.to_owned(),
    };
    // RFC 5280 gives these two no short name in rcgen.
    let postal_code = DnType::CustomDnType(vec![2, 5, 4, 17]);
    let street = DnType::CustomDnType(vec![2, 5, 4, 9]);
    let mut name = DistinguishedName::new();
    for (kind, value) in [
        (DnType::CountryName, &subject.country),
        (postal_code, &subject.postal_code),
        (DnType::StateOrProvinceName, &subject.province),
        (DnType::LocalityName, &subject.locality),
        (street, &subject.street_address),
        (DnType::OrganizationName, &subject.organization),
        (DnType::OrganizationalUnitName, &subject.organizational_unit),
        (DnType::CommonName, &common_name),
    ] {
        if !value.is_empty() {
            name.push(kind, value.clone());
        }
    }
    name
}

/// A random positive number with 16 bytes.
fn serial_number() -> Result<u128, CreateError> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| CreateError::Key)?;
    bytes[0] = bytes[0] & 0x3f | 0x40;
    Ok(u128::from_be_bytes(bytes))
}

/// A new P-256 key, for rcgen and as text.
fn new_key() -> Result<(KeyPair, PrivateKeyText), CreateError> {
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CreateError::Failed)?;
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pair.serialized_der());
    let key = key.map_err(|_| CreateError::Key)?;
    let der: EcPrivateKeyRfc5915Der<'_> = key.private_key().as_der().map_err(|_| CreateError::Key)?;
    let encoded = Zeroizing::new(STANDARD.encode(der.as_ref()));
    let mut text = Zeroizing::new(String::with_capacity(512));
    text.push_str("-----BEGIN EC PRIVATE KEY-----\n");
    let mut rest = encoded.as_str();
    while !rest.is_empty() {
        let (line, next) = rest.split_at(rest.len().min(64));
        text.push_str(line);
        text.push('\n');
        rest = next;
    }
    text.push_str("-----END EC PRIVATE KEY-----\n");
    Ok((pair, PrivateKeyText(text)))
}

fn created(certificate: &rcgen::Certificate, key: PrivateKeyText) -> Result<CreatedFiles, CreateError> {
    let info = CertificateInfo::of(certificate.der()).map_err(|_| CreateError::Key)?;
    Ok(CreatedFiles { certificate: certificate.pem(), key, info })
}
