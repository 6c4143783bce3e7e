//! Builds the HTTPS settings of the API from the `tls` block.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_tls::suites::{CipherSuites, MinVersion};
use orch_tls::{CertificateSource, HttpsFiles, MAX_HOSTS, RpcFiles};

use crate::merged::MergedSettings;

const DEFAULT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTPS settings of the API.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpsConfig {
    /// Certificate, key and what clients must present.
    pub files: HttpsFiles,
    /// Whether `tls.http` asks for it. If not, other machines may use plain HTTP where no token is needed.
    pub is_required: bool,
    /// Time that a client has for the TLS handshake; `None` is no limit. Default 5 s.
    pub handshake_timeout: Option<Duration>,
}

/// `None` if the API is served as plain HTTP. Without files, the built-in CA issues a certificate for `hosts`.
///
/// Without `tls.http`, a port that other machines reach speaks HTTPS as well as HTTP.
pub(crate) fn build(merged: &mut MergedSettings, listen: &[SocketAddr], hosts: Vec<String>) -> Option<HttpsConfig> {
    let verify = merged.bool("tls.verify_https_client").unwrap_or(false);
    let configured = merged.bool("tls.http");
    let is_required = configured == Some(true);
    if verify && !is_required {
        merged.reject(
            "tls.verify_https_client",
            "needs `http = true` in the same block: plain HTTP has no client certificates",
        );
        return None;
    }
    if !configured.unwrap_or_else(|| listen.iter().any(|address| !address.ip().is_loopback())) {
        warn_of_unused_files(merged);
        return None;
    }
    let path = |merged: &MergedSettings, key| merged.text(key).map(PathBuf::from);
    let source = match (path(merged, "tls.cert_file"), path(merged, "tls.key_file")) {
        (Some(certificate), Some(key)) => Some(CertificateSource::Files { certificate, key }),
        (None, None) if hosts.len() > MAX_HOSTS && is_required => {
            let problem = format!("gives the API {} hosts, but a certificate has at most {MAX_HOSTS}", hosts.len());
            merged.reject("http_allowed_hosts", problem);
            None
        }
        (None, None) => Some(CertificateSource::BuiltIn { hosts }),
        (Some(_), None) | (None, Some(_)) => {
            merged.reject(
                "tls.http",
                "needs both `cert_file` and `key_file` in the same block, or neither: then the cluster issues the certificate",
            );
            None
        }
    };
    let authorities = path(merged, "tls.ca_file");
    if verify && authorities.is_none() {
        merged
            .reject("tls.verify_https_client", "needs `ca_file`, the authority that signs the certificates of clients");
    }
    let min_version = parsed(merged, "tls.tls_min_version", MinVersion::parse);
    let cipher_suites = parsed(merged, "tls.tls_cipher_suites", CipherSuites::parse);
    let handshake_timeout = merged.duration("limits.https_handshake_timeout").unwrap_or(DEFAULT_HANDSHAKE_TIMEOUT);
    Some(HttpsConfig {
        files: HttpsFiles {
            source: source?,
            client_authorities: authorities.filter(|_| verify),
            min_version,
            cipher_suites,
        },
        is_required,
        handshake_timeout: Some(handshake_timeout).filter(|timeout| !timeout.is_zero()),
    })
}

/// The files for connections between agents; `None` if the cluster issues their certificates.
pub(crate) fn build_rpc(merged: &mut MergedSettings, https: Option<&HttpsConfig>) -> Option<RpcFiles> {
    if !merged.bool("tls.rpc").unwrap_or(false) {
        for key in ["tls.verify_server_hostname", "tls.rpc_upgrade_mode"] {
            if merged.bool(key) == Some(true) {
                merged.warnings.push(format!("`{key}` has no effect without `rpc = true` in the same block"));
            }
        }
        return None;
    }
    let path = |key| merged.text(key).map(PathBuf::from);
    let files = (path("tls.ca_file"), path("tls.cert_file"), path("tls.key_file"));
    let (Some(authorities), Some(certificate), Some(key)) = files else {
        merged.reject(
            "tls.rpc",
            "needs `ca_file`, `cert_file` and `key_file` in the same block, such as those that `orch tls ca create` and \
             `orch tls cert create` make; without `rpc`, the cluster issues certificates itself",
        );
        return None;
    };
    // Otherwise warnings about these keys would appear twice.
    let (min_version, cipher_suites) = match https {
        Some(https) => (https.files.min_version, https.files.cipher_suites.clone()),
        None => (
            parsed(merged, "tls.tls_min_version", MinVersion::parse),
            parsed(merged, "tls.tls_cipher_suites", CipherSuites::parse),
        ),
    };
    Some(RpcFiles {
        authorities,
        certificate,
        key,
        verify_server_name: merged.bool("tls.verify_server_hostname").unwrap_or(false),
        accepts_cluster_certificates: merged.bool("tls.rpc_upgrade_mode").unwrap_or(false),
        min_version,
        cipher_suites,
    })
}

/// Parses the value of `path`, and records its error or warning.
fn parsed<T: Default>(
    merged: &mut MergedSettings,
    path: &str,
    parse: impl Fn(&str) -> Result<(T, Option<String>), String>,
) -> T {
    match merged.text(path).map(parse) {
        None => T::default(),
        Some(Ok((value, warning))) => {
            merged.warnings.extend(warning.map(|warning| format!("`{path}`: {warning}")));
            value
        }
        Some(Err(message)) => {
            merged.reject(path, message);
            T::default()
        }
    }
}

fn warn_of_unused_files(merged: &mut MergedSettings) {
    let is_used = merged.bool("tls.rpc").unwrap_or(false);
    if !is_used && merged.text("tls.cert_file").is_some() {
        merged.warnings.push(
            "`tls.cert_file` has no effect: set `http = true` in the `tls` block to serve the API with HTTPS"
                .to_owned(),
        );
    }
}
