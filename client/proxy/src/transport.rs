//! The HTTP clients for instances, with the operator's TLS settings that Traefik calls a `serversTransport`.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use serde::{Deserialize, Serialize};

use crate::connect::Encryption;
use crate::{http1, http2};

/// TLS settings for the instances of services that name them in their tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transport {
    skips_verification: bool,
    /// Certificates of the trusted CAs in DER; empty for the system's CAs. The proxy cannot read the operator's files.
    authorities: Vec<Vec<u8>>,
    /// The name that instances are asked for and must prove; their address without one.
    server_name: Option<String>,
}

impl Transport {
    /// Accepts certificates of the CAs in a PEM file, or of the system's.
    ///
    /// # Errors
    /// The reason why the file cannot be used.
    pub fn verified(ca_file: Option<&Path>) -> Result<Self, orch_tls::FileError> {
        let certificates = ca_file.map(orch_tls::files::certificates).transpose()?.unwrap_or_default();
        Ok(Self {
            authorities: certificates.iter().map(|certificate| certificate.to_vec()).collect(),
            ..Self::default()
        })
    }

    /// Accepts any certificate.
    pub fn unverified() -> Self {
        Self { skips_verification: true, ..Self::default() }
    }

    /// Asks instances for this name; `None` if it is no host name.
    pub fn with_server_name(self, name: &str) -> Option<Self> {
        ServerName::try_from(name).is_ok().then(|| Self { server_name: Some(name.to_owned()), ..self })
    }

    /// New clients with these settings. Connections are never shared between transports.
    pub fn clients(&self) -> Clients {
        let mut config = if self.skips_verification {
            orch_tls::trust::unverified()
        } else {
            orch_tls::trust::verified(self.authorities.iter().cloned().map(CertificateDer::from).collect())
        };
        let name = self.server_name.clone().and_then(|name| ServerName::try_from(name).ok());
        let http1 = http1::Client::new(Some(Encryption { config: Arc::new(config.clone()), name: name.clone() }));
        config.alpn_protocols = vec![b"h2".to_vec()];
        Clients { http1, http2: Arc::new(http2::Pool::new(Some(Encryption { config: Arc::new(config), name }))) }
    }
}

/// The connections of one thread to instances, without encryption or with one transport.
#[derive(Debug)]
pub struct Clients {
    pub http1: http1::Client,
    pub http2: Arc<http2::Pool>,
}

impl Clients {
    pub fn plain() -> Self {
        Self { http1: http1::Client::new(None), http2: Arc::new(http2::Pool::new(None)) }
    }
}
