//! Certificates that the servers give to nodes with ingress.

use std::collections::BTreeMap;
use std::fmt;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Time;

/// The certificates for services, and answers to certificate authorities.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct IngressSecrets {
    pub certificates: Vec<Certificate>,
    /// By namespace. They serve no host name that belongs to another.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub namespace_certificates: BTreeMap<String, Vec<Certificate>>,
    /// By the last part of the path that an authority asks for.
    pub http_challenges: BTreeMap<String, String>,
    /// By host name.
    pub tls_challenges: BTreeMap<String, Certificate>,
    /// Changes with them.
    pub version: u64,
}

/// Variables with certificates are below this path in the namespace `default`, with the items `certificate` and `key`.
pub const CERTIFICATES: &str = "ingress/certificates/";

/// Like [`CERTIFICATES`], for those of one namespace, whose name is the next part of the path.
pub const NAMESPACE_CERTIFICATES: &str = "ingress/namespaces/";

/// Variables with certificates that are being issued are below this path.
pub const ORDERS: &str = "ingress/orders/";

/// The names and dates of a certificate. Its signature is not verified.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct CertificateSummary {
    /// The host names for which it is valid.
    pub names: Vec<String>,
    /// The name of the CA that has signed it.
    pub issuer: String,
    /// The start of its validity.
    pub not_before: Time,
    /// The end of its validity.
    pub not_after: Time,
}

/// The answer to an ACME challenge, which proves to a CA that a host name is ours.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChallengeAnswer {
    pub host: String,
    pub token: String,
    /// The text that the CA has to read by HTTP or DNS.
    pub answer: String,
    /// The certificate that the CA has to see in a TLS handshake instead.
    pub certificate: Option<Certificate>,
}

/// A certificate with its key, in PEM.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Certificate {
    /// With the certificates of those who have signed it.
    pub certificate: String,
    pub key: String,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").finish_non_exhaustive()
    }
}
