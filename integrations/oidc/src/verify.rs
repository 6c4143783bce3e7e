//! Verifying tokens that an identity provider has signed.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use orch_model::Nanos;
use orch_model::acl_login::AuthMethodConfig;
use serde_json::Value;

use crate::LoginError;
use crate::provider::Providers;

/// How long an expired token, or one that begins later, is accepted by default, in seconds.
const DEFAULT_LEEWAY: i64 = 150;
/// The default allowance for clock skew, in seconds.
const DEFAULT_CLOCK_SKEW: i64 = 60;

fn refused(reason: impl ToString) -> LoginError {
    LoginError::Refused(reason.to_string())
}

/// Zero stands for the default, and a negative value for none.
fn seconds(configured: Nanos, default: i64) -> u64 {
    let seconds = if configured == Nanos::ZERO { default } else { configured.0 / 1_000_000_000 };
    u64::try_from(seconds).unwrap_or(0)
}

/// The claims that a token must have, besides a valid signature.
#[derive(Debug)]
pub(crate) struct Expected<'a> {
    pub(crate) kind: TokenKind,
    /// The audiences of which the token must name one; any if there are none.
    pub(crate) audiences: &'a [String],
    pub(crate) issuers: Vec<String>,
}

/// The purpose of a token, which decides the claims that it may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// The token of a program. Without `exp`, it is valid for the leeway after `iat` or `nbf`.
    Program,
    /// The ID token of a person.
    Id,
    /// Signed user info. It comes straight from the provider, and `exp`, `iss` and `aud` are optional.
    UserInfo,
}

impl Providers {
    /// The claims of a program's token, if the auth method accepts it.
    pub async fn verify(&self, config: &AuthMethodConfig, token: &str) -> Result<Value, LoginError> {
        let mut expected = Expected {
            kind: TokenKind::Program,
            audiences: &config.bound_audiences,
            issuers: config.bound_issuers.clone(),
        };
        let header = header(config, token)?;
        let keys = if !config.public_keys.is_empty() {
            config.public_keys.iter().map(|pem| public_key(pem, header.alg)).collect::<Result<Vec<_>, _>>()?
        } else if config.jwks_url.is_empty() {
            let provider = self.discover(config).await?;
            expected.issuers.push(provider.issuer);
            let keys = self.keys(&provider.jwks_uri, &config.discovery_ca, header.kid.as_deref()).await?;
            keys_for(&keys, &header)
        } else {
            let authority = Some(config.jwks_ca.clone()).filter(|pem| !pem.is_empty());
            let authority: Vec<_> = authority.into_iter().collect();
            keys_for(&self.keys(&config.jwks_url, &authority, header.kid.as_deref()).await?, &header)
        };
        claims(config, token, &header, &keys, &expected)
    }
}

/// The header of a token, if its algorithm is accepted.
pub(crate) fn header(config: &AuthMethodConfig, token: &str) -> Result<Header, LoginError> {
    let header = jsonwebtoken::decode_header(token).map_err(|_| refused("the login token is not a JWT"))?;
    let accepted =
        if config.signing_algorithms.is_empty() { &["RS256".to_owned()][..] } else { &config.signing_algorithms };
    let name = format!("{:?}", header.alg);
    let is_symmetric = matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512);
    if is_symmetric || !accepted.contains(&name) {
        return Err(refused(format!(
            "the login token is signed with {name}: the auth method accepts {}",
            accepted.join(", ")
        )));
    }
    Ok(header)
}

fn public_key(pem: &str, algorithm: Algorithm) -> Result<DecodingKey, LoginError> {
    let pem = pem.as_bytes();
    let key = match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(pem),
        Algorithm::EdDSA => DecodingKey::from_ed_pem(pem),
        _ => DecodingKey::from_rsa_pem(pem),
    };
    key.map_err(|_| refused(format!("a key in JWTValidationPubKeys is not one for {algorithm:?}")))
}

/// Whether a text is a public key in PEM that can verify tokens.
pub fn is_public_key(pem: &str) -> bool {
    [Algorithm::RS256, Algorithm::ES256, Algorithm::EdDSA].into_iter().any(|kind| public_key(pem, kind).is_ok())
}

/// The keys that may have signed a token.
pub(crate) fn keys_for(keys: &JwkSet, header: &Header) -> Vec<DecodingKey> {
    let named = header.kid.as_deref().map(|kid| keys.find(kid).into_iter().collect::<Vec<_>>());
    let candidates = named.unwrap_or_else(|| keys.keys.iter().collect());
    candidates.into_iter().filter_map(|key| DecodingKey::from_jwk(key).ok()).collect()
}

/// Accepts a token without `exp` for `max_age` seconds after it was issued.
fn check_age(claims: &Value, skew: u64, max_age: u64) -> Result<(), LoginError> {
    let issued = ["iat", "nbf"].into_iter().filter_map(|name| claims[name].as_f64()).reduce(f64::max);
    let issued = issued.ok_or_else(|| refused("the login token has none of the claims exp, iat and nbf"))?;
    let age = jsonwebtoken::get_current_timestamp() as f64 - issued;
    if -age > skew as f64 {
        return Err(refused("the login token is not valid yet"));
    }
    if age > max_age as f64 {
        return Err(refused("the login token has expired"));
    }
    Ok(())
}

pub(crate) fn claims(
    config: &AuthMethodConfig,
    token: &str,
    header: &Header,
    keys: &[DecodingKey],
    expected: &Expected<'_>,
) -> Result<Value, LoginError> {
    let mut validation = Validation::new(header.alg);
    let skew = seconds(config.clock_skew_leeway, DEFAULT_CLOCK_SKEW);
    validation.leeway = skew + seconds(config.expiration_leeway, DEFAULT_LEEWAY);
    let begin = jsonwebtoken::get_current_timestamp() + skew + seconds(config.not_before_leeway, DEFAULT_LEEWAY);
    validation.validate_aud = !expected.audiences.is_empty();
    if validation.validate_aud {
        validation.set_audience(expected.audiences);
        validation.required_spec_claims.insert("aud".into());
    }
    if !expected.issuers.is_empty() {
        validation.set_issuer(&expected.issuers);
        validation.required_spec_claims.insert("iss".into());
    }
    match expected.kind {
        TokenKind::Program => validation.required_spec_claims.retain(|name| name != "exp"),
        TokenKind::Id => {}
        TokenKind::UserInfo => validation.required_spec_claims.clear(),
    }
    let mut last = refused("no key of the identity provider fits the login token");
    for key in keys {
        match jsonwebtoken::decode::<Value>(token, key, &validation) {
            Ok(decoded) if decoded.claims["nbf"].as_f64().is_some_and(|nbf| nbf > begin as f64) => {
                return Err(refused("the login token is not valid yet"));
            }
            Ok(decoded) if expected.kind == TokenKind::Program && decoded.claims["exp"].is_null() => {
                return check_age(&decoded.claims, skew, validation.leeway).map(|()| decoded.claims);
            }
            Ok(decoded) => return Ok(decoded.claims),
            Err(error) => {
                last = refused(match error.kind() {
                    ErrorKind::ExpiredSignature => "the login token has expired".into(),
                    ErrorKind::InvalidAudience => {
                        format!("the login token is for another audience than {}", expected.audiences.join(", "))
                    }
                    ErrorKind::InvalidIssuer => {
                        format!("the login token has another issuer than {}", expected.issuers.join(", "))
                    }
                    ErrorKind::MissingRequiredClaim(name) => format!("the login token lacks the claim {name}"),
                    _ => "the signature of the login token is not valid".into(),
                });
                if !matches!(error.kind(), ErrorKind::InvalidSignature) {
                    return Err(last);
                }
            }
        }
    }
    Err(last)
}
