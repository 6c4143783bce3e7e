//! Logging in with the tokens of other issuers: JWT from programs, and OpenID Connect for people.
//!
//! This crate speaks with identity providers and verifies what they sign. What a login permits is up to the servers.
//!
//! Reading order: [`claims`], `provider`, `verify`, `code_flow`, [`assertion`].

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod assertion;
pub mod claims;

mod code_flow;
mod provider;
#[cfg(test)]
mod tests;
mod verify;

pub use claims::MappedClaims;
pub use code_flow::{ClientProof, CodeFlow, PendingLogin};
pub use provider::Providers;
pub use verify::is_public_key;

/// Why a login has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The token is not accepted.
    #[error("{0}")]
    Refused(String),
    /// The provider is unavailable.
    #[error("{0}")]
    Unavailable(String),
}
