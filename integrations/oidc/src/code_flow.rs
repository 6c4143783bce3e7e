//! Logging people in by way of a browser: OpenID Connect's authorization code flow.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orch_model::acl_login::AuthMethodConfig;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::LoginError;
use crate::provider::{Providers, client, document};
use crate::verify::{Expected, claims, header, keys_for};

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// What a server must remember between the two halves of a login. It is encrypted and travels with the browser, so that any
/// server can complete the login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingLogin {
    pub method: String,
    pub redirect_uri: String,
    /// The secret of the program that has begun the login.
    pub nonce: String,
    /// Proves to the provider that both halves belong together (PKCE).
    pub verifier: String,
    /// Seconds since 1970.
    pub expires: i64,
}

/// Proves to a provider that a request is from this cluster.
pub enum ClientProof {
    /// PKCE has to do.
    None,
    Secret(String),
    /// A signed token.
    Assertion(String),
}

impl fmt::Debug for ClientProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientProof")
    }
}

/// A login at the provider of an auth method.
#[derive(Debug)]
pub struct CodeFlow<'a> {
    pub config: &'a AuthMethodConfig,
    pub proof: ClientProof,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    #[serde(default)]
    access_token: String,
}

/// A random secret for [`PendingLogin::verifier`].
pub(crate) fn random_text() -> Result<String, LoginError> {
    let mut bytes = [0; 32];
    let failed = |_| LoginError::Unavailable("the random number generator of the system failed".into());
    aws_lc_rs::rand::fill(&mut bytes).map_err(failed)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

impl PendingLogin {
    pub fn new(method: &str, redirect_uri: &str, nonce: &str, expires: i64) -> Result<Self, LoginError> {
        let (method, redirect_uri, nonce) = (method.to_owned(), redirect_uri.to_owned(), nonce.to_owned());
        Ok(Self { method, redirect_uri, nonce, verifier: random_text()?, expires })
    }
}

impl CodeFlow<'_> {
    /// The address at which the person logs in. `state` comes back with the answer.
    pub async fn url(&self, providers: &Providers, login: &PendingLogin, state: &str) -> Result<String, LoginError> {
        let provider = providers.discover(self.config).await?;
        let mut scopes = vec!["openid"];
        scopes.extend(self.config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        let mut query = form_urlencoded::Serializer::new(String::new());
        query
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", &login.redirect_uri)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", state)
            .append_pair("nonce", &login.nonce);
        if self.config.uses_pkce {
            let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, login.verifier.as_bytes()));
            query.append_pair("code_challenge", &challenge).append_pair("code_challenge_method", "S256");
        }
        let separator = if provider.authorization_endpoint.contains('?') { '&' } else { '?' };
        Ok(format!("{}{separator}{}", provider.authorization_endpoint, query.finish()))
    }

    /// The form that asks for a token.
    fn token_request(&self, login: &PendingLogin, code: &str) -> String {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &login.redirect_uri);
        if self.config.uses_pkce {
            form.append_pair("code_verifier", &login.verifier);
        }
        match &self.proof {
            ClientProof::Secret(_) => &mut form,
            ClientProof::None => form.append_pair("client_id", &self.config.client_id),
            ClientProof::Assertion(token) => form
                .append_pair("client_id", &self.config.client_id)
                .append_pair("client_assertion_type", ASSERTION_TYPE)
                .append_pair("client_assertion", token),
        };
        form.finish()
    }

    /// Exchanges the code that the browser has brought for the person's claims.
    pub async fn complete(&self, providers: &Providers, login: &PendingLogin, code: &str) -> Result<Value, LoginError> {
        let provider = providers.discover(self.config).await?;
        let http = client(&self.config.discovery_ca)?;
        let request = http
            .post(&provider.token_endpoint)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(self.token_request(login, code));
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let request = match &self.proof {
            ClientProof::Secret(secret) => request.basic_auth(encode(&self.config.client_id), Some(encode(secret))),
            ClientProof::None | ClientProof::Assertion(_) => request,
        };
        let tokens: Tokens = document("a token for the code", request.send().await).await?;
        let header = header(self.config, &tokens.id_token)?;
        let keys = providers.keys(&provider.jwks_uri, &self.config.discovery_ca, header.kid.as_deref()).await?;
        let own = [self.config.client_id.clone()];
        let audiences = if self.config.bound_audiences.is_empty() { &own[..] } else { &self.config.bound_audiences };
        let expected = Expected { audiences, issuers: vec![provider.issuer] };
        let mut found = claims(self.config, &tokens.id_token, &header, &keys_for(&keys, &header), &expected)?;
        if found["nonce"] != login.nonce.as_str() {
            return Err(LoginError::Refused("the identity provider's token belongs to another login".into()));
        }
        if !self.config.skips_userinfo && !provider.userinfo_endpoint.is_empty() {
            let asked = http.get(&provider.userinfo_endpoint).bearer_auth(&tokens.access_token).send().await;
            let more: Value = document("the person's claims", asked).await?;
            if more["sub"] != found["sub"] {
                return Err(LoginError::Refused("the identity provider describes another person".into()));
            }
            if let (Value::Object(found), Value::Object(more)) = (&mut found, more) {
                more.into_iter().for_each(|(name, value)| {
                    found.entry(name).or_insert(value);
                });
            }
        }
        Ok(found)
    }
}
