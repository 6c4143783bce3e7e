//! Workload identities: signed tokens (JWT) by which a task proves which job it belongs to.
//!
//! Everything here is a pure function of keys, claims and the clock. The servers store the keys and decide who gets a token.
//!
//! Reading order: [`claims`], `extra_claims`, `keys`, `tokens`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod claims;

mod extra_claims;
mod keys;
mod tokens;

pub use claims::{Claims, Holder, WorkloadClaims, claims_of};
pub use extra_claims::{Workload, extra_claims};
pub use keys::{KeyError, KeyPair, key_set};
pub use tokens::{InvalidToken, Signer, looks_like_token, verify};
