//! Builds the settings of the ACME CA, which issues certificates for services.

use orch_acme::{ChallengeKind, DEFAULT_DIRECTORY, Settings};

use crate::merged::MergedSettings;

/// The ACME settings; `None` without a `server.acme` block.
pub(crate) fn build(merged: &mut MergedSettings) -> Option<Settings> {
    if !merged.has_block("server.acme") {
        return None;
    }
    let hook = merged.text("server.acme.dns_hook").map(Into::into);
    let challenge = match (merged.text("server.acme.challenge").map(str::to_owned).as_deref(), hook) {
        (None | Some("dns-01"), Some(hook)) => ChallengeKind::Dns { hook },
        (None | Some("http-01"), None) => ChallengeKind::Http,
        (Some("tls-alpn-01"), None) => ChallengeKind::Tls,
        (Some("dns-01"), None) => {
            merged.reject("server.acme.challenge", "needs `dns_hook`, a program that sets DNS records");
            return None;
        }
        (Some("http-01" | "tls-alpn-01"), Some(_)) => {
            merged.reject("server.acme.dns_hook", "is only used by the challenge dns-01");
            return None;
        }
        (Some(_), _) => {
            merged.reject("server.acme.challenge", "must be http-01, tls-alpn-01 or dns-01");
            return None;
        }
    };
    let directory = merged.text("server.acme.directory").unwrap_or(DEFAULT_DIRECTORY).to_owned();
    if !directory.starts_with("https://") {
        merged.reject("server.acme.directory", "must begin with https://");
    }
    Some(Settings {
        directory,
        email: merged.text("server.acme.email").map(str::to_owned),
        ca_file: merged.text("server.acme.ca_file").map(Into::into),
        challenge,
        domains: merged.list("server.acme.domains").iter().map(|domain| domain.to_ascii_lowercase()).collect(),
    })
}
