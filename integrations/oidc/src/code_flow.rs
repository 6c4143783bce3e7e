//! Logging people in by way of a browser: OpenID Connect's authorization code flow.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orch_model::acl_login::AuthMethodConfig;
use reqwest::Client;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::LoginError;
use crate::provider::{Discovery, Providers, body, client, document, parse};
use crate::verify::{Expected, TokenKind, claims, header, keys_for};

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
    /// A public client, which relies on PKCE alone.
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
        let method = method.to_owned();
        let redirect_uri = redirect_uri.to_owned();
        let nonce = nonce.to_owned();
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
        let tokens = self.tokens(&http, &provider.token_endpoint, self.token_request(login, code)).await?;
        let mut found = self.verified(providers, &provider, &tokens.id_token, TokenKind::Id).await?;
        if found["nonce"] != login.nonce.as_str() {
            return Err(LoginError::Refused("the identity provider's token belongs to another login".into()));
        }
        if !self.config.skips_userinfo && !provider.userinfo_endpoint.is_empty() {
            let more = self.user_info(&http, providers, &provider, &tokens.access_token).await?;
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

    /// Sends the token request. A secret goes by `client_secret_basic` and then by `client_secret_post`: providers
    /// announce both, but may accept only the method that the client was registered with.
    async fn tokens(&self, http: &Client, endpoint: &str, form: String) -> Result<Tokens, LoginError> {
        const WHAT: &str = "a token for the code";
        let post =
            |form: String| http.post(endpoint).header("content-type", "application/x-www-form-urlencoded").body(form);
        let ClientProof::Secret(secret) = &self.proof else { return document(WHAT, post(form).send().await).await };
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let id = encode(&self.config.client_id);
        let secret = encode(secret);
        let first = match document(WHAT, post(form.clone()).basic_auth(&id, Some(&secret)).send().await).await {
            Err(LoginError::Refused(reason)) => reason,
            answer => return answer,
        };
        match document(WHAT, post(format!("{form}&client_id={id}&client_secret={secret}")).send().await).await {
            // Either error may name the real cause.
            Err(LoginError::Refused(second)) if second != first => {
                Err(LoginError::Refused(format!("{first}; with client_secret_post, {second}")))
            }
            answer => answer,
        }
    }

    /// The claims at the user info endpoint, in JSON or as a signed token.
    async fn user_info(
        &self,
        http: &Client,
        providers: &Providers,
        provider: &Discovery,
        access_token: &str,
    ) -> Result<Value, LoginError> {
        const WHAT: &str = "the person's claims";
        let answer = http.get(&provider.userinfo_endpoint).bearer_auth(access_token).send().await;
        let media_type = answer.as_ref().ok().and_then(|answer| answer.headers().get("content-type")?.to_str().ok());
        let is_signed = media_type.is_some_and(|text| text.to_ascii_lowercase().starts_with("application/jwt"));
        let body = body(WHAT, answer).await?;
        if !is_signed {
            return parse(WHAT, &body);
        }
        let token = String::from_utf8_lossy(&body);
        self.verified(providers, provider, token.trim(), TokenKind::UserInfo).await.map_err(|error| match error {
            LoginError::Refused(reason) => {
                LoginError::Refused(format!("the signed user info is not accepted: {reason}"))
            }
            LoginError::Unavailable(_) => error,
        })
    }

    /// The claims of a token that the provider has signed for this cluster.
    async fn verified(
        &self,
        providers: &Providers,
        provider: &Discovery,
        token: &str,
        kind: TokenKind,
    ) -> Result<Value, LoginError> {
        let header = header(self.config, token)?;
        let keys = providers.keys(&provider.jwks_uri, &self.config.discovery_ca, header.kid.as_deref()).await?;
        let mut audiences = self.config.bound_audiences.clone();
        if audiences.is_empty() || kind == TokenKind::UserInfo {
            audiences.push(self.config.client_id.clone());
        }
        let expected = Expected { kind, audiences: &audiences, issuers: vec![provider.issuer.clone()] };
        claims(self.config, token, &header, &keys_for(&keys, &header), &expected)
    }
}
