//! Builds the settings of the ACME CA, which issues certificates for services.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orch_acme::{AccountBinding, ChallengeKind, DEFAULT_DIRECTORY, Settings};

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
        binding: binding(merged),
        challenge,
        domains: merged.list("server.acme.domains").iter().map(|domain| domain.to_ascii_lowercase()).collect(),
    })
}

fn binding(merged: &mut MergedSettings) -> Option<AccountBinding> {
    const KEY_ID: &str = "server.acme.eab_key_id";
    const HMAC_KEY: &str = "server.acme.eab_hmac_key";
    let text = |key| merged.text(key).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let (key, problem) = match (text(KEY_ID), text(HMAC_KEY)) {
        (None, None) => return None,
        (Some(_), None) => (KEY_ID, "needs `eab_hmac_key`"),
        (None, Some(_)) => (HMAC_KEY, "needs `eab_key_id`"),
        (Some(key_id), Some(encoded)) => {
            // CAs hand the key out in both alphabets, with and without padding.
            match URL_SAFE_NO_PAD.decode(encoded.trim_end_matches('=').replace('+', "-").replace('/', "_")) {
                Ok(hmac_key) => return Some(AccountBinding { key_id, hmac_key }),
                Err(_) => (HMAC_KEY, "must be in base64, as the certificate authority shows it"),
            }
        }
    };
    merged.reject(key, problem);
    None
}
