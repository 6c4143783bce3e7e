//! Tokens: from a login, renewed, checked and revoked.

use std::time::Duration;

use http::Method;
use orch_model::ids::Secret;
use serde_json::{Value, json};

use crate::{VaultClient, VaultError};

/// A token that Vault has issued or renewed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultToken {
    pub text: Secret<String>,
    /// Time until it expires; zero if it never does.
    pub lease: Duration,
    pub is_renewable: bool,
}

impl VaultClient {
    /// Logs in with a signed identity at the auth method of the settings. An empty `role` leaves the choice to Vault.
    pub async fn login(&self, role: &str, jwt: &Secret<String>) -> Result<VaultToken, VaultError> {
        let mut body = json!({ "jwt": jwt.reveal() });
        if !role.is_empty() {
            body["role"] = role.into();
        }
        let path = format!("auth/{}/login", self.settings().auth_path);
        token(&self.call(Method::POST, &path, None, Some(&body)).await?)
    }

    /// Extends the life of a token.
    pub async fn renew_token(&self, current: &Secret<String>) -> Result<VaultToken, VaultError> {
        token(&self.call(Method::POST, "auth/token/renew-self", Some(current), Some(&json!({}))).await?)
    }

    /// Checks whether a token is still valid.
    pub async fn check_token(&self, token: &Secret<String>) -> Result<(), VaultError> {
        self.call(Method::GET, "auth/token/lookup-self", Some(token), None).await.map(drop)
    }

    /// Ends a token, with the leases that it has created.
    pub async fn revoke_token(&self, token: &Secret<String>) -> Result<(), VaultError> {
        self.call(Method::POST, "auth/token/revoke-self", Some(token), Some(&json!({}))).await.map(drop)
    }

    /// Extends the lease of a secret. Returns its new duration.
    pub async fn renew_lease(&self, id: &str, token: &Secret<String>) -> Result<Duration, VaultError> {
        let body = json!({ "lease_id": id });
        let renewed = self.call(Method::PUT, "sys/leases/renew", Some(token), Some(&body)).await?;
        Ok(Duration::from_secs(renewed.get("lease_duration").and_then(Value::as_u64).unwrap_or_default()))
    }
}

fn token(response: &Value) -> Result<VaultToken, VaultError> {
    let auth = response.get("auth").unwrap_or(&Value::Null);
    let text = auth.get("client_token").and_then(Value::as_str).filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| VaultError::Unavailable("Vault's response has no token".into()))?;
    Ok(VaultToken {
        text: Secret::new(text.to_owned()),
        lease: Duration::from_secs(auth.get("lease_duration").and_then(Value::as_u64).unwrap_or_default()),
        is_renewable: auth.get("renewable").and_then(Value::as_bool).unwrap_or(false),
    })
}
