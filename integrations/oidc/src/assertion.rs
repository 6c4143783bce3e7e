//! Client assertions: signed tokens by which this cluster proves its identity to a provider (RFC 7523).

use std::collections::BTreeMap;
use std::fs;
use std::str::FromStr as _;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use orch_model::acl_login::{AssertionKeySource, AuthMethodConfig, ClientAssertion};
use serde::Serialize;

use crate::LoginError;

/// Lifetime of an assertion, in seconds.
const TTL: u64 = 300;

/// The claims of an assertion.
#[derive(Debug, Serialize)]
pub struct AssertionClaims<'a> {
    iss: &'a str,
    sub: &'a str,
    aud: Vec<&'a str>,
    /// Providers accept each assertion once.
    jti: String,
    iat: u64,
    nbf: u64,
    exp: u64,
}

fn refused(reason: impl Into<String>) -> LoginError {
    LoginError::Refused(reason.into())
}

impl<'a> AssertionClaims<'a> {
    pub fn new(config: &'a AuthMethodConfig, assertion: &'a ClientAssertion) -> Result<Self, LoginError> {
        let now = jsonwebtoken::get_current_timestamp();
        let audiences = match &assertion.audiences[..] {
            [] => vec![config.discovery_url.as_str()],
            named => named.iter().map(String::as_str).collect(),
        };
        let iss = config.client_id.as_str();
        let jti = crate::code_flow::random_text()?;
        Ok(Self { iss, sub: iss, aud: audiences, jti, iat: now, nbf: now, exp: now + TTL })
    }
}

fn read(path: &str) -> Result<String, LoginError> {
    fs::read_to_string(path).map_err(|error| refused(format!("cannot read {path}: {error}")))
}

/// The hash of a certificate as `x5t` and `x5t#S256` contain it.
fn thumbprint(pem: &str, algorithm: &'static aws_lc_rs::digest::Algorithm) -> Result<String, LoginError> {
    let body = pem.split_once("-----BEGIN CERTIFICATE-----").and_then(|(_, rest)| rest.split_once("-----END"));
    let der = body.and_then(|(body, _)| STANDARD.decode(body.split_whitespace().collect::<String>()).ok());
    let der = der.ok_or_else(|| refused("the certificate of the client assertion is not one in PEM"))?;
    Ok(URL_SAFE_NO_PAD.encode(digest(algorithm, &der)))
}

/// Adds the configured fields to the header of an assertion.
pub fn add_headers(header: &mut Header, more: &BTreeMap<String, String>) {
    for (name, value) in more {
        // A field that the library also writes would appear twice.
        match name.as_str() {
            "kid" => header.kid = Some(value.clone()),
            "typ" => header.typ = Some(value.clone()),
            _ => header.extras.insert(name, value),
        }
    }
}

fn header(assertion: &ClientAssertion, algorithm: Algorithm) -> Result<Header, LoginError> {
    let mut header = Header::new(algorithm);
    let certificate = || match assertion.certificate.as_str() {
        "" => read(&assertion.certificate_file),
        pem => Ok(pem.to_owned()),
    };
    match assertion.key_id_header.as_str() {
        "x5t" => header.x5t = Some(thumbprint(&certificate()?, &SHA1_FOR_LEGACY_USE_ONLY)?),
        "x5t#S256" => header.x5t_s256 = Some(thumbprint(&certificate()?, &SHA256)?),
        _ => header.kid = Some(assertion.key_id.clone()).filter(|id| !id.is_empty()),
    }
    add_headers(&mut header, &assertion.headers);
    Ok(header)
}

/// Signs an assertion with the client secret or the private key that an auth method stores or names.
///
/// The third source, the key of workload identities, is not known here.
pub fn sign(
    config: &AuthMethodConfig,
    assertion: &ClientAssertion,
    secret: Option<&str>,
) -> Result<String, LoginError> {
    let is_symmetric = assertion.key_source == AssertionKeySource::ClientSecret;
    let name = match assertion.algorithm.as_str() {
        "" if is_symmetric => "HS256",
        "" => "RS256",
        name => name,
    };
    let unknown = || refused(format!("{name:?} is not an algorithm for client assertions"));
    let algorithm = Algorithm::from_str(name).map_err(|_| unknown())?;
    let missing = || refused("the client assertion has no key");
    let key = if is_symmetric {
        EncodingKey::from_secret(secret.ok_or_else(missing)?.as_bytes()).map_err(|_| missing())?
    } else {
        let pem = match secret {
            Some(stored) => stored.to_owned(),
            None if assertion.key_file.is_empty() => return Err(missing()),
            None => read(&assertion.key_file)?,
        };
        let key = match algorithm {
            Algorithm::ES256 | Algorithm::ES384 => EncodingKey::from_ec_pem(pem.as_bytes()),
            Algorithm::EdDSA => EncodingKey::from_ed_pem(pem.as_bytes()),
            _ => EncodingKey::from_rsa_pem(pem.as_bytes()),
        };
        key.map_err(|_| refused(format!("the private key of the client assertion is not one in PEM for {name}")))?
    };
    let claims = AssertionClaims::new(config, assertion)?;
    jsonwebtoken::encode(&header(assertion, algorithm)?, &claims, &key)
        .map_err(|_| refused(format!("the key of the client assertion cannot sign with {name}")))
}
