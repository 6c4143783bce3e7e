//! Azure Key Vault.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use orch_model::ids::Secret;
use serde_json::{Value, json};

use crate::http_client::{Call, HttpClient, text};
use crate::{InvalidSettings, KmsSettings};

const API_VERSION: &str = "7.4";

/// The algorithm for the RSA keys that a vault can hold.
const ALGORITHM: &str = "RSA-OAEP-256";

pub(crate) struct KeyVault {
    /// Where tokens are issued.
    login: String,
    /// Address of the vault.
    vault: String,
    resource: String,
    tenant_id: String,
    client_id: String,
    client_secret: Secret<String>,
    vault_name: String,
    key_name: String,
}

impl KeyVault {
    pub(crate) fn open(settings: &KmsSettings) -> Result<Self, InvalidSettings> {
        let environment = settings.get("environment").unwrap_or("AZUREPUBLICCLOUD").to_ascii_uppercase();
        let (login, domain) = match environment.as_str() {
            "AZUREPUBLICCLOUD" | "AZURECLOUD" => ("login.microsoftonline.com", "vault.azure.net"),
            "AZUREUSGOVERNMENT" | "AZUREUSGOVERNMENTCLOUD" => ("login.microsoftonline.us", "vault.usgovcloudapi.net"),
            "AZURECHINACLOUD" => ("login.chinacloudapi.cn", "vault.azure.cn"),
            other => {
                return Err(InvalidSettings(format!(
                    "has the unknown `environment` {other:?}: use AZUREPUBLICCLOUD, AZUREUSGOVERNMENTCLOUD or AZURECHINACLOUD"
                )));
            }
        };
        let resource = settings.get("resource").unwrap_or(domain).trim_start_matches("https://").trim_matches('/');
        let vault_name = name(settings, "vault_name")?;
        Ok(Self {
            login: format!("https://{login}"),
            vault: format!("https://{vault_name}.{resource}"),
            resource: resource.to_owned(),
            tenant_id: name(settings, "tenant_id")?,
            client_id: settings.required("client_id")?,
            client_secret: settings.secret("client_secret")?,
            vault_name,
            key_name: name(settings, "key_name")?,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.vault
    }

    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.vault_name, self.key_name)
    }

    /// Encrypts with the newest version of the key, whose name stands before the ciphertext.
    pub(crate) async fn encrypt(&self, client: &HttpClient, plain: &[u8]) -> Result<Vec<u8>, String> {
        let response = self.wrap(client, "wrapkey", URL_SAFE_NO_PAD.encode(plain)).await?;
        let key = text(&response, "/kid")?;
        let version = key.rsplit('/').next().unwrap_or_default();
        Ok(format!("{version}.{}", text(&response, "/value")?).into_bytes())
    }

    pub(crate) async fn decrypt(&self, client: &HttpClient, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        let encrypted = String::from_utf8_lossy(encrypted);
        let (version, value) = encrypted.split_once('.').ok_or("the ciphertext names no version of the key")?;
        if !version.chars().all(|c| c.is_ascii_alphanumeric()) {
            return Err("the ciphertext names no version of the key".into());
        }
        let response = self.wrap(client, &format!("{version}/unwrapkey"), value.to_owned()).await?;
        URL_SAFE_NO_PAD.decode(text(&response, "/value")?.trim_end_matches('=')).map_err(|error| error.to_string())
    }

    async fn wrap(&self, client: &HttpClient, action: &str, value: String) -> Result<Value, String> {
        let token = self.token(client).await?;
        let url = format!("{}/keys/{}/{action}?api-version={API_VERSION}", self.vault, self.key_name);
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, token);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let body = json!({ "alg": ALGORITHM, "value": value }).to_string().into_bytes();
        client.post(Call { url: &url, headers, body }).await
    }

    async fn token(&self, client: &HttpClient) -> Result<HeaderValue, String> {
        let body = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &self.client_id)
            .append_pair("client_secret", self.client_secret.reveal())
            .append_pair("scope", &format!("https://{}/.default", self.resource))
            .finish();
        bearer_token(client, &format!("{}/{}/oauth2/v2.0/token", self.login, self.tenant_id), body).await
    }
}

/// Asks an OAuth service for an access token.
pub(crate) async fn bearer_token(client: &HttpClient, url: &str, body: String) -> Result<HeaderValue, String> {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    let response = client.post(Call { url, headers, body: body.into_bytes() }).await?;
    let token = format!("Bearer {}", text(&response, "/access_token")?);
    let mut token = HeaderValue::from_str(&token).map_err(|_| "the access token is no line of text")?;
    token.set_sensitive(true);
    Ok(token)
}

/// A name that is safe in host and path of a URL.
fn name(settings: &KmsSettings, key: &str) -> Result<String, InvalidSettings> {
    let name = settings.required(key)?;
    let is_safe = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    if is_safe { Ok(name) } else { Err(InvalidSettings(format!("has the invalid `{key}` {name:?}"))) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fake, settings};
    use crate::{KmsKey, Provider, Service};

    const KEYS: [(&str, &str); 5] = [
        ("tenant_id", "tenant"),
        ("client_id", "app"),
        ("client_secret", "s3cret&"),
        ("vault_name", "ops"),
        ("key_name", "orch"),
    ];

    /// A key whose service is `fake`.
    fn key(fake: &Fake) -> KmsKey {
        let mut azure = KeyVault::open(&settings(Provider::AzureKeyVault, &KEYS)).unwrap();
        assert_eq!(
            (azure.login.as_str(), azure.url()),
            ("https://login.microsoftonline.com", "https://ops.vault.azure.net")
        );
        (azure.login, azure.vault) = (fake.url.clone(), fake.url.clone());
        let client = HttpClient::new(azure.url()).unwrap();
        KmsKey { id: azure.key(), client, service: Service::Azure(azure) }
    }

    #[tokio::test]
    async fn wraps_with_the_newest_version_and_unwraps_with_that_of_the_ciphertext() {
        let token = json!({ "token_type": "Bearer", "expires_in": 3599, "access_token": "t0ken" });
        let fake = Fake::start([
            token.clone(),
            json!({ "kid": "https://ops.vault.azure.net/keys/orch/0f1e", "value": "AQID" }),
            token,
            json!({ "kid": "https://ops.vault.azure.net/keys/orch/0f1e", "value": "c2VjcmV0" }),
        ])
        .await;
        let key = key(&fake);
        let encrypted = key.encrypt(b"secret").await.unwrap();
        assert_eq!(encrypted, b"0f1e.AQID");
        assert_eq!(&key.decrypt(&encrypted).await.unwrap()[..], b"secret");
        let [login, wrap, _, unwrap] = &fake.requests()[..] else { panic!("four requests") };
        assert_eq!(login.path, "/tenant/oauth2/v2.0/token");
        let form = "grant_type=client_credentials&client_id=app&client_secret=s3cret%26&scope=https%3A%2F%2Fvault.azure.net%2F.default";
        assert_eq!(login.body, form.as_bytes());
        assert_eq!(
            (wrap.path.as_str(), wrap.header("authorization")),
            ("/keys/orch/wrapkey?api-version=7.4", "Bearer t0ken")
        );
        assert_eq!(wrap.json(), json!({ "alg": "RSA-OAEP-256", "value": "c2VjcmV0" }));
        assert_eq!(unwrap.path, "/keys/orch/0f1e/unwrapkey?api-version=7.4");
        assert_eq!(unwrap.json(), json!({ "alg": "RSA-OAEP-256", "value": "AQID" }));
    }

    #[tokio::test]
    async fn a_refused_login_is_reported_without_the_secret() {
        let fake = Fake::start([]).await;
        let error = key(&fake).encrypt(b"secret").await.unwrap_err().to_string();
        assert!(error.contains("status 403") && !error.contains("s3cret"), "{error}");
    }

    #[test]
    fn environment_and_resource_choose_the_hosts() {
        for (key, expected) in [
            (("environment", "AzureChinaCloud"), ("https://login.chinacloudapi.cn", "https://ops.vault.azure.cn")),
            (("resource", "hsm.example"), ("https://login.microsoftonline.com", "https://ops.hsm.example")),
        ] {
            let azure = KeyVault::open(&settings(Provider::AzureKeyVault, &[&KEYS[..], &[key]].concat())).unwrap();
            assert_eq!((azure.login.as_str(), azure.url()), expected);
        }
    }
}
