//! Signing and verifying tokens.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{EncodingKey, Header, Validation};
use orch_model::identity::{API_AUDIENCE, SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use serde::Serialize;
use zeroize::Zeroizing;

use crate::claims::Claims;
use crate::keys::{KeyError, algorithm, decoding_key};

/// A key that is ready to sign.
pub struct Signer {
    header: Header,
    key: EncodingKey,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({:?})", self.header.kid)
    }
}

impl Signer {
    /// Reads the decrypted private half of `key`.
    pub fn new(key: &SigningKey, private: &[u8]) -> Result<Self, KeyError> {
        let failed = |_| KeyError("read");
        let encoding_key = match key.algorithm {
            SigningAlgorithm::EdDsa => EncodingKey::from_ed_der(private),
            // The library takes PKCS#8 for RSA as text only.
            SigningAlgorithm::Rs256 => {
                let body = Zeroizing::new(STANDARD.encode(private));
                let pem = format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", *body);
                EncodingKey::from_rsa_pem(Zeroizing::new(pem).as_bytes()).map_err(failed)?
            }
        };
        let header = Header { kid: Some(key.id.to_string()), ..Header::new(algorithm(key.algorithm)) };
        Ok(Self { header, key: encoding_key })
    }

    pub fn sign(&self, claims: &Claims) -> Result<String, KeyError> {
        jsonwebtoken::encode(&self.header, claims, &self.key).map_err(|_| KeyError("sign with"))
    }

    /// Signs claims that are meant for others, with a header that `adapt` has changed.
    pub fn sign_for_others(
        &self,
        claims: &impl Serialize,
        adapt: impl FnOnce(&mut Header),
    ) -> Result<String, KeyError> {
        let mut header = self.header.clone();
        adapt(&mut header);
        jsonwebtoken::encode(&header, claims, &self.key).map_err(|_| KeyError("sign with"))
    }
}

/// Whether a secret has the form of a signed token, unlike the secrets of ACL tokens.
pub fn looks_like_token(secret: &str) -> bool {
    secret.split('.').count() == 3
}

/// Why a token is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    #[error("the identity token has expired")]
    Expired,
    #[error("the identity token is for another audience: this API accepts \"{API_AUDIENCE}\"")]
    OtherAudience,
    #[error("the identity token is not from this cluster, or damaged")]
    Foreign,
}

/// The claims of a token for the API, if one of the cluster's keys has signed it and it has not expired.
///
/// What its allocation is up to, the caller must check.
pub fn verify(token: &str, key: impl FnOnce(&SigningKeyId) -> Option<Arc<SigningKey>>) -> Result<Claims, InvalidToken> {
    let header = jsonwebtoken::decode_header(token).map_err(|_| InvalidToken::Foreign)?;
    let id = header.kid.and_then(|id| id.parse().ok()).ok_or(InvalidToken::Foreign)?;
    let key = key(&id).ok_or(InvalidToken::Foreign)?;
    let mut validation = Validation::new(algorithm(key.algorithm));
    validation.required_spec_claims.clear();
    validation.leeway = 0;
    // Claims without an audience are accepted, so it is checked below.
    validation.validate_aud = false;
    let claims = jsonwebtoken::decode::<Claims>(token, &decoding_key(&key), &validation);
    let claims = claims.map_err(|error| match error.kind() {
        ErrorKind::ExpiredSignature => InvalidToken::Expired,
        _ => InvalidToken::Foreign,
    })?;
    if claims.claims.aud.includes(API_AUDIENCE) { Ok(claims.claims) } else { Err(InvalidToken::OtherAudience) }
}

#[cfg(test)]
mod tests;
