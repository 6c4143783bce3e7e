//! Documents of identity providers: their configuration and public keys.

use std::collections::HashMap;
use std::time::Duration;

use jsonwebtoken::jwk::JwkSet;
use orch_failure::ErrorChain;
use orch_model::acl_login::AuthMethodConfig;
use parking_lot::Mutex;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Response, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::LoginError;

/// Timeout for an answer of a provider.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit of an answer.
const MAX_BYTES: usize = 1 << 20;
/// Maximum number of redirects that are followed to a public document.
const MAX_REDIRECTS: usize = 5;
/// How long descriptions and keys are cached.
const KEYS_TTL: Duration = Duration::from_secs(300);
/// Shortest time between two requests for keys, so that wrong tokens do not cause a request each.
const KEYS_PAUSE: Duration = Duration::from_secs(5);

/// The discovery document of an OpenID Connect provider.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Discovery {
    pub(crate) issuer: String,
    pub(crate) jwks_uri: String,
    #[serde(default)]
    pub(crate) authorization_endpoint: String,
    #[serde(default)]
    pub(crate) token_endpoint: String,
    #[serde(default)]
    pub(crate) userinfo_endpoint: String,
}

/// The identity providers that this server has asked, with their keys.
#[derive(Debug, Default)]
pub struct Providers {
    descriptions: Mutex<HashMap<String, (Instant, Discovery)>>,
    keys: Mutex<HashMap<String, (Instant, JwkSet)>>,
}

fn unavailable(what: &str, error: &reqwest::Error) -> LoginError {
    // The chain says whether the name, the connection or the certificate was the problem.
    let reason = ErrorChain(error);
    LoginError::Unavailable(format!("cannot ask the identity provider for {what}: {reason}"))
}

/// A client for servers with these certificates. It follows no redirects, which could take credentials elsewhere.
pub(crate) fn client(authorities: &[String]) -> Result<Client, LoginError> {
    client_with(authorities, Policy::none())
}

/// Fetches a document that needs no credentials, and may be behind redirects.
async fn public_document<T: DeserializeOwned>(what: &str, url: &str, authorities: &[String]) -> Result<T, LoginError> {
    let redirects = Policy::custom(|attempt| match refusal_of_redirect(attempt.previous(), attempt.url()) {
        Some(reason) => attempt.error(reason),
        None => attempt.follow(),
    });
    document(what, client_with(authorities, redirects)?.get(url).send().await).await
}

pub(crate) fn refusal_of_redirect(previous: &[Url], next: &Url) -> Option<&'static str> {
    if next.scheme() != "https" && previous.iter().any(|url| url.scheme() == "https") {
        return Some("a redirect from HTTPS to HTTP is not followed");
    }
    (previous.len() > MAX_REDIRECTS).then_some("too many redirects")
}

fn client_with(authorities: &[String], redirects: Policy) -> Result<Client, LoginError> {
    let mut builder = Client::builder().timeout(TIMEOUT).redirect(redirects);
    for pem in authorities {
        let certificates = Certificate::from_pem_bundle(pem.trim_start_matches('\u{feff}').as_bytes());
        let certificates = certificates.map_err(|error| unavailable("its certificate", &error))?;
        builder = certificates.into_iter().fold(builder, reqwest::ClientBuilder::add_root_certificate);
    }
    builder.build().map_err(|error| unavailable("anything", &error))
}

/// The JSON document in an answer.
pub(crate) async fn document<T: DeserializeOwned>(
    what: &str,
    answer: reqwest::Result<Response>,
) -> Result<T, LoginError> {
    parse(what, &body(what, answer).await?)
}

pub(crate) fn parse<T: DeserializeOwned>(what: &str, body: &[u8]) -> Result<T, LoginError> {
    let malformed = |_| LoginError::Unavailable(format!("the identity provider's answer for {what} is malformed"));
    serde_json::from_slice(body).map_err(malformed)
}

/// The body of a successful answer.
pub(crate) async fn body(what: &str, answer: reqwest::Result<Response>) -> Result<Vec<u8>, LoginError> {
    let mut response = answer.map_err(|error| unavailable(what, &error))?;
    let mut body = Vec::new();
    while let Some(part) = response.chunk().await.map_err(|error| unavailable(what, &error))? {
        if body.len() + part.len() > MAX_BYTES {
            return Err(LoginError::Unavailable(format!("the identity provider's answer for {what} is too large")));
        }
        body.extend_from_slice(&part);
    }
    if !response.status().is_success() {
        // OAuth errors name their cause; everything else may contain secrets.
        let error = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
        let text = |name: &str| error[name].as_str().unwrap_or_default().chars().take(200).collect::<String>();
        return Err(LoginError::Refused(format!(
            "the identity provider refuses {what}: {} {} {}",
            response.status(),
            text("error"),
            text("error_description")
        )));
    }
    Ok(body)
}

async fn discover(config: &AuthMethodConfig) -> Result<Discovery, LoginError> {
    let url = format!("{}/.well-known/openid-configuration", config.discovery_url.trim_end_matches('/'));
    let found: Discovery = public_document("its configuration", &url, &config.discovery_ca).await?;
    if found.issuer.trim_end_matches('/') != config.discovery_url.trim_end_matches('/') {
        let given = &config.discovery_url;
        let named = &found.issuer;
        return Err(LoginError::Refused(format!("the provider at {given} names another issuer: {named}")));
    }
    Ok(found)
}

impl Providers {
    /// The description of the provider that an auth method names.
    pub(crate) async fn discover(&self, config: &AuthMethodConfig) -> Result<Discovery, LoginError> {
        let known = self.descriptions.lock().get(&config.discovery_url).cloned();
        if let Some((_, description)) = known.filter(|(asked, _)| asked.elapsed() < KEYS_TTL) {
            return Ok(description);
        }
        let found = discover(config).await?;
        self.descriptions.lock().insert(config.discovery_url.clone(), (Instant::now(), found.clone()));
        Ok(found)
    }

    /// The keys at `url`; they are fetched again if the cached keys lack `kid`.
    pub(crate) async fn keys(
        &self,
        url: &str,
        authorities: &[String],
        kid: Option<&str>,
    ) -> Result<JwkSet, LoginError> {
        let known = self.keys.lock().get(url).cloned();
        if let Some((asked, keys)) = known {
            let has_key = kid.is_none_or(|kid| keys.find(kid).is_some());
            if asked.elapsed() < if has_key { KEYS_TTL } else { KEYS_PAUSE } {
                return Ok(keys);
            }
        }
        let keys: JwkSet = public_document("its keys", url, authorities).await?;
        self.keys.lock().insert(url.to_owned(), (Instant::now(), keys.clone()));
        Ok(keys)
    }
}
