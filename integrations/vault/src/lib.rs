//! A client of Vault and OpenBao: logins with workload identities, tokens and secrets.
//!
//! [`VaultClient`] sends one request for each call, and retries nothing. Its errors say whether a retry may help.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod client;
mod double;
mod error;
mod settings;
mod tokens;

pub use orch_http_client::{InvalidSettings, TlsSettings};

pub use self::client::{Health, VaultClient};
pub use self::double::VaultDouble;
pub use self::error::VaultError;
pub use self::settings::VaultSettings;
pub use self::tokens::VaultToken;

#[cfg(test)]
mod tests;
