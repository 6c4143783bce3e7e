//! TLS versions and cipher suites by the names that Nomad's configuration uses.

use rustls::crypto::aws_lc_rs::cipher_suite as known;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

/// The oldest accepted version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MinVersion {
    #[default]
    Tls12,
    Tls13,
}

impl MinVersion {
    /// Reads `tls12` and so on. The second value is a warning.
    pub fn parse(name: &str) -> Result<(Self, Option<String>), String> {
        match name {
            "tls12" => Ok((Self::Tls12, None)),
            "tls13" => Ok((Self::Tls13, None)),
            "tls10" | "tls11" => Ok((Self::Tls12, Some(format!("{name} is insecure and not supported: using tls12")))),
            _ => Err(format!("must be tls12 or tls13, not {name:?}")),
        }
    }

    pub(crate) fn versions(self) -> &'static [&'static SupportedProtocolVersion] {
        static TLS13: [&SupportedProtocolVersion; 1] = [&version::TLS13];
        match self {
            Self::Tls12 => rustls::ALL_VERSIONS,
            Self::Tls13 => &TLS13,
        }
    }
}

/// Cipher suites of TLS 1.2. The suites of TLS 1.3 cannot be configured, as in Nomad.
const SUITES: [(&str, SupportedCipherSuite); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", known::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", known::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", known::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", known::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", known::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", known::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
];

/// The accepted cipher suites.
#[derive(Debug, Clone, PartialEq)]
pub struct CipherSuites(Vec<SupportedCipherSuite>);

impl Default for CipherSuites {
    /// All supported suites.
    fn default() -> Self {
        Self(known_suites().to_vec())
    }
}

impl CipherSuites {
    /// Reads comma-separated names. The second value is a warning that names the suites that do not exist here.
    pub fn parse(names: &str) -> Result<(Self, Option<String>), String> {
        let mut chosen = Vec::new();
        let mut dropped = Vec::new();
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match SUITES.iter().find(|(known, _)| name.trim_end_matches("_SHA256") == known.trim_end_matches("_SHA256"))
            {
                Some((_, suite)) => chosen.push(*suite),
                None if is_outdated(name) => dropped.push(name),
                None => return Err(format!("has no cipher suite {name:?}: choose from {}", all_names())),
            }
        }
        if chosen.is_empty() {
            return Err(format!("leaves no cipher suite that is secure: choose from {}", all_names()));
        }
        let of_tls13 = known_suites().iter().filter(|suite| suite.tls13().is_some()).copied();
        let warning = (!dropped.is_empty()).then(|| format!("{} are insecure and not supported", dropped.join(", ")));
        Ok((Self(of_tls13.chain(chosen).collect()), warning))
    }

    pub(crate) fn to_vec(&self) -> Vec<SupportedCipherSuite> {
        self.0.clone()
    }
}

fn known_suites() -> &'static [SupportedCipherSuite] {
    rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES
}

/// Suites without forward secrecy, or with CBC.
fn is_outdated(name: &str) -> bool {
    name.starts_with("TLS_RSA_WITH_") || (name.starts_with("TLS_ECDHE_") && name.contains("_CBC_"))
}

fn all_names() -> String {
    SUITES.map(|(name, _)| name).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_versions_and_suites_cause_a_warning_and_unknown_ones_an_error() {
        assert_eq!(MinVersion::parse("tls13"), Ok((MinVersion::Tls13, None)));
        let (version, warning) = MinVersion::parse("tls10").unwrap();
        assert!(version == MinVersion::Tls12 && warning.unwrap().contains("insecure"));
        assert!(MinVersion::parse("1.2").is_err());

        let names = "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        let (suites, warning) = CipherSuites::parse(names).unwrap();
        assert_eq!(suites.0.iter().filter(|suite| suite.tls13().is_none()).count(), 1);
        assert_eq!(suites.0.iter().filter(|suite| suite.tls13().is_some()).count(), 3);
        assert_eq!(warning.unwrap(), "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA are insecure and not supported");
        assert!(CipherSuites::parse("TLS_RSA_WITH_AES_128_GCM_SHA256").unwrap_err().contains("leaves no cipher suite"));
        assert!(CipherSuites::parse("AES").unwrap_err().contains("has no cipher suite \"AES\""));
    }

    #[test]
    fn every_suite_of_tls_1_2_has_a_name() {
        let of_tls12 = known_suites().iter().filter(|suite| suite.tls13().is_none());
        assert!(of_tls12.clone().count() == SUITES.len());
        assert!(of_tls12.into_iter().all(|suite| SUITES.iter().any(|(_, named)| named == suite)));
    }
}
