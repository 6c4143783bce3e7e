//! How an operator wants a connection to be verified.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::{HeaderMap, HeaderValue};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, ClientBuilder, Identity, Url};

use crate::{InvalidSettings, builder, cause, parse_url};

/// How the connection is verified.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// File with the CAs that may sign the server's certificate; by default the system's CAs.
    pub ca_file: Option<PathBuf>,
    /// Directory of CA files.
    pub ca_path: Option<PathBuf>,
    /// Certificate of the client, and its key.
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// The name in the server's certificate, if it is not that in the address.
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

/// A connection for requests.
#[derive(Debug)]
pub struct Endpoint {
    pub http: Client,
    pub url: Url,
    /// Headers that all requests need.
    pub headers: HeaderMap,
}

/// Reads the files of the settings, and builds the HTTP client. Sends nothing.
pub fn connect(address: &str, tls: &TlsSettings, timeout: Duration) -> Result<Endpoint, InvalidSettings> {
    connect_with(address, tls, timeout, |builder| builder)
}

/// Like [`connect`], with further settings of the HTTP client.
pub fn connect_with(
    address: &str,
    tls: &TlsSettings,
    timeout: Duration,
    prepare: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> Result<Endpoint, InvalidSettings> {
    let mut url = parse_url(address)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let mut headers = HeaderMap::new();
    let mut builder = builder(&url, timeout);
    let authorities = authorities(tls)?;
    if !authorities.is_empty() {
        builder = builder.tls_certs_only(authorities);
    }
    if let Some(identity) = client_certificate(tls)? {
        builder = builder.identity(identity);
    }
    if let Some(name) = &tls.server_name {
        let invalid = || InvalidSettings(format!("the server name {name:?} is not a name"));
        // The name in the URL is the one that the certificate is checked for. It resolves to the real host.
        let authority = url.port().map_or_else(|| host.clone(), |port| format!("{host}:{port}"));
        headers.insert(http::header::HOST, HeaderValue::try_from(authority).map_err(|_| invalid())?);
        url.set_host(Some(name)).map_err(|_| invalid())?;
        builder = builder.dns_resolver(ResolveTo(host));
    }
    if tls.skip_verify {
        builder = builder.tls_danger_accept_invalid_certs(true);
    }
    let http = prepare(builder)
        .build()
        .map_err(|error| InvalidSettings(format!("unusable TLS settings: {}", cause(&error))))?;
    Ok(Endpoint { http, url, headers })
}

/// Reads a file in PEM, without the byte order mark that some editors write.
fn read(path: &Path) -> Result<Vec<u8>, InvalidSettings> {
    let text = fs::read(path).map_err(|error| InvalidSettings(format!("cannot read {}: {error}", path.display())))?;
    Ok(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text).to_vec())
}

fn certificates(path: &Path) -> Result<Vec<Certificate>, InvalidSettings> {
    let found = Certificate::from_pem_bundle(&read(path)?).unwrap_or_default();
    if found.is_empty() {
        return Err(InvalidSettings(format!("{} has no certificates in PEM", path.display())));
    }
    Ok(found)
}

fn authorities(tls: &TlsSettings) -> Result<Vec<Certificate>, InvalidSettings> {
    let mut found = tls.ca_file.as_deref().map(certificates).transpose()?.unwrap_or_default();
    if let Some(directory) = &tls.ca_path {
        let failed = |error| InvalidSettings(format!("cannot read {}: {error}", directory.display()));
        for entry in fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.is_file() {
                found.extend(certificates(&path)?);
            }
        }
    }
    Ok(found)
}

fn client_certificate(tls: &TlsSettings) -> Result<Option<Identity>, InvalidSettings> {
    match (&tls.cert_file, &tls.key_file) {
        (Some(certificate), Some(key)) => {
            let pem = [read(certificate)?, b"\n".to_vec(), read(key)?].concat();
            let unusable = format!("{} and {} are no certificate and key in PEM", certificate.display(), key.display());
            Identity::from_pem(&pem).map(Some).map_err(|_| InvalidSettings(unusable))
        }
        (None, None) => Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            Err(InvalidSettings("the client's certificate and its key are needed together".into()))
        }
    }
}

/// Resolves every name to the addresses of one host.
struct ResolveTo(String);

impl Resolve for ResolveTo {
    fn resolve(&self, _: Name) -> Resolving {
        let host = self.0.trim_matches(['[', ']']).to_owned();
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((host, 0)).await?.collect();
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_settings_name_their_cause() {
        let refusal =
            |address: &str, tls: TlsSettings| connect(address, &tls, Duration::from_secs(1)).unwrap_err().to_string();
        let none = TlsSettings::default;
        let address = "https://127.0.0.1:1";
        assert!(refusal("vault:8200", none()).contains("must be a URL like https://"));
        let missing = TlsSettings { ca_file: Some("/none".into()), ..none() };
        assert!(refusal(address, missing).starts_with("cannot read /none: No such file"));
        let half = TlsSettings { cert_file: Some("/none".into()), ..none() };
        assert!(refusal(address, half).contains("are needed together"));
        let other = TlsSettings { ca_file: Some("/dev/null".into()), ..none() };
        assert_eq!(refusal(address, other), "/dev/null has no certificates in PEM");
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}-----BEGIN").unwrap();
        assert_eq!(read(file.path()).unwrap(), b"-----BEGIN");
    }

    #[test]
    fn a_server_name_replaces_the_host_in_the_url() {
        let tls = TlsSettings { server_name: Some("vault.internal".into()), ..TlsSettings::default() };
        let endpoint = connect("https://192.0.2.1:8200/x", &tls, Duration::from_secs(1)).unwrap();
        assert_eq!(endpoint.url.as_str(), "https://vault.internal:8200/x");
        assert_eq!(endpoint.headers["host"], "192.0.2.1:8200");
    }
}
