//! Connections to the HTTP APIs of other programs, such as Vault and key management services.
//!
//! [`builder`] has the settings that all of them share, and [`connect`] adds the TLS settings of an operator.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod guarded;
mod standby;
mod tls;

use std::net::IpAddr;
use std::time::Duration;

pub use reqwest::Url;
use reqwest::{Client, ClientBuilder, redirect};

pub use self::guarded::{AddressGuard, Proxy};
pub use self::standby::StandbyRedirects;
pub use self::tls::{Endpoint, TlsSettings, connect, connect_with};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of a connection are wrong.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSettings(pub String);

/// The URL of an API.
pub fn parse_url(address: &str) -> Result<Url, InvalidSettings> {
    let url = Url::parse(address).ok().filter(|url| ["http", "https"].contains(&url.scheme()) && url.has_host());
    url.ok_or_else(|| {
        InvalidSettings(format!("the address must be a URL like https://vault.example.org:8200, not {address:?}"))
    })
}

/// A client for requests to `url`, each of which may take as long as `timeout`.
pub fn builder(url: &Url, timeout: Duration) -> ClientBuilder {
    // A redirect could send credentials elsewhere.
    let builder =
        Client::builder().redirect(redirect::Policy::none()).connect_timeout(CONNECT_TIMEOUT).timeout(timeout);
    if url.host_str().is_some_and(is_loopback) { builder.no_proxy() } else { builder }
}

fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The innermost cause, without the URL: it is what an operator can act on.
pub fn cause(error: &reqwest::Error) -> String {
    let mut innermost: &dyn std::error::Error = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    if error.is_timeout() { "timeout".to_owned() } else { innermost.to_string() }
}
