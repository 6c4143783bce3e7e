//! Describes certificates.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

/// The properties of a certificate that people look for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Serial number in decimal.
    pub serial: String,
    pub common_name: String,
    /// Common name of the CA that signed it.
    pub issuer: String,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// Names for which it is valid.
    pub dns_names: Vec<String>,
    /// Addresses for which it is valid.
    pub ips: Vec<IpAddr>,
    /// Whether it may sign other certificates.
    pub is_ca: bool,
    /// Domains to which the certificates that it signs are limited.
    pub permitted_domains: Vec<String>,
}

impl CertificateInfo {
    /// Reads the first certificate of a chain in PEM.
    pub fn of_pem(pem: &str) -> Option<Self> {
        Self::of(crate::der::certificates(pem).ok()?.first()?).ok()
    }

    /// Reads a certificate in DER. The error says what is wrong with it.
    pub fn of(der: &[u8]) -> Result<Self, String> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        let mut info = Self {
            serial: certificate.serial.to_string(),
            common_name: common_name(certificate.subject()),
            issuer: common_name(certificate.issuer()),
            not_before: timestamp(certificate.validity().not_before),
            not_after: timestamp(certificate.validity().not_after),
            dns_names: Vec::new(),
            ips: Vec::new(),
            is_ca: certificate.is_ca(),
            permitted_domains: Vec::new(),
        };
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(names) => {
                    info.dns_names.extend(names.general_names.iter().filter_map(dns_name));
                    info.ips.extend(names.general_names.iter().filter_map(ip));
                }
                ParsedExtension::NameConstraints(limits) => {
                    let permitted = limits.permitted_subtrees.iter().flatten();
                    info.permitted_domains.extend(permitted.filter_map(|subtree| dns_name(&subtree.base)));
                }
                _ => {}
            }
        }
        Ok(info)
    }
}

/// A date for people.
pub fn shown(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

fn common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next().and_then(|name| name.as_str().ok());
    first.map_or_else(|| name.to_string(), str::to_owned)
}

/// Dates outside of jiff's range end at its limits.
fn timestamp(time: ASN1Time) -> Timestamp {
    let seconds = time.timestamp();
    Timestamp::from_second(seconds).unwrap_or(if seconds < 0 { Timestamp::MIN } else { Timestamp::MAX })
}

fn dns_name(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
}

fn ip(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else { return None };
    let v4 = <[u8; 4]>::try_from(*bytes).map(|bytes| Ipv4Addr::from(bytes).into());
    v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(|bytes| Ipv6Addr::from(bytes).into())).ok()
}
