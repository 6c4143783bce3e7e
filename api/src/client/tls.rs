//! Connections to `https://` addresses, and what to do when one fails.

use std::fmt;
use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ClientConfig};

use super::{Address, InvalidAddress};

/// How a client connects to an `https://` address: which agents it trusts, and its own certificate.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// The client speaks HTTP/1.1, whatever protocols `config` offers.
    pub fn new(mut config: ClientConfig) -> Self {
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self { config: Arc::new(config), server_name: None }
    }

    /// Expects `name` in the agent's certificate instead of the host of its address.
    pub fn with_server_name(self, name: &str) -> Result<Self, InvalidAddress> {
        let name = ServerName::try_from(name.to_owned()).map_err(|_| InvalidAddress::Malformed(name.to_owned()))?;
        Ok(Self { server_name: Some(name), ..self })
    }

    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned()).map_err(|_| {
                io::Error::new(io::ErrorKind::InvalidInput, "no certificate can be valid for this name")
            })?,
        };
        TlsConnector::from(self.config.clone()).connect(name, stream).await
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

/// The failure of a connection to an `https://` address, as the source of [`super::Error::Unreachable`].
#[derive(Debug)]
pub(super) struct HttpsFailure {
    address: Address,
    source: io::Error,
}

impl HttpsFailure {
    pub(super) fn wrap(address: &Address, source: io::Error) -> io::Error {
        io::Error::new(source.kind(), Self { address: address.clone(), source })
    }

    /// Finds the failure in the source of an error.
    pub(super) fn of(source: &io::Error) -> Option<&Self> {
        source.get_ref()?.downcast_ref()
    }

    /// Whether TLS failed, rather than the connection below it.
    pub(super) fn is_tls(&self) -> bool {
        tls_error(&self.source).is_some()
    }
}

impl fmt::Display for HttpsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.address.host();
        match tls_error(&self.source) {
            Some(error) => write!(f, "cannot connect to the agent at https://{host}: {}", advice(error)),
            None => write!(
                f,
                "cannot reach an agent at https://{host}: {} (is it running? set ORCH_ADDR or -address)",
                self.source
            ),
        }
    }
}

impl std::error::Error for HttpsFailure {}

/// The error of TLS that an error of a stream contains.
fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Finds an error of TLS among the causes of `error`: a refusal of the client's certificate arrives after the handshake.
pub(super) fn refusal_in(error: &(dyn std::error::Error + 'static)) -> Option<io::Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(tls) = error.downcast_ref::<io::Error>().and_then(tls_error) {
            return Some(io::Error::new(io::ErrorKind::ConnectionRefused, tls.clone()));
        }
        cause = error.source();
    }
    None
}

/// Which check failed, and the remedy.
fn advice(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(error) => certificate_advice(error),
        rustls::Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => {
                "it accepts only clients with a certificate: name yours with -client-cert and -client-key, or with \
                 ORCH_CLIENT_CERT and ORCH_CLIENT_KEY"
                    .to_owned()
            }
            AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => NOTHING_IN_COMMON.to_owned(),
            AlertDescription::NoApplicationProtocol => {
                "this is not the port of the API, but perhaps the one for other agents: the API's is 4646 by default"
                    .to_owned()
            }
            AlertDescription::UnknownCA => {
                "it does not know the authority that signed your client certificate: get one from the authority in its \
                 `ca_file`"
                    .to_owned()
            }
            alert => {
                format!("it refused your client certificate ({alert:?}): get a new one, and name it with -client-cert")
            }
        },
        rustls::Error::PeerIncompatible(_) => NOTHING_IN_COMMON.to_owned(),
        rustls::Error::InvalidMessage(_) => "it does not speak TLS: use http:// instead of https://".to_owned(),
        error => error.to_string(),
    }
}

const NOTHING_IN_COMMON: &str = "it supports no TLS version and cipher suite of this client: change `tls_min_version` or \
                                 `tls_cipher_suites` in its configuration";

fn certificate_advice(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => {
            "its certificate was signed by an authority that this machine does not know: name the authority's file with \
             -ca-cert or ORCH_CACERT. On a server, `orch tls ca show` prints the cluster's own"
                .to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired: replace it, or check the clock of this machine".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet: check the clock of this machine".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| plain_name(name)).collect();
            format!(
                "its certificate is for {}, not for {}: use one of its names in the address, or choose one with \
                 -tls-server-name",
                if names.is_empty() { "no name".to_owned() } else { names.join(", ") },
                expected.to_str()
            )
        }
        // The type of this cause is not public.
        CertificateError::Other(cause) if format!("{cause:?}").contains("CaUsedAsEndEntity") => {
            "its certificate is self-signed: name a copy of it with -ca-cert or ORCH_CACERT".to_owned()
        }
        error => format!("its certificate is invalid: {error}"),
    }
}

/// The name in a text such as `DnsName("localhost")`.
fn plain_name(text: &str) -> &str {
    let inner = text.split_once('(').map_or(text, |(_, inner)| inner);
    inner.trim_end_matches(')').trim_matches('"')
}
