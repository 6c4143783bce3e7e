//! The transit engine of Vault and OpenBao.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue};
use orch_http_client::{Endpoint, StandbyRedirects, TlsSettings};
use orch_model::ids::Secret;
use serde_json::{Value, json};

use crate::http_client::{Call, HttpClient, TIMEOUT, text};
use crate::{InvalidSettings, KmsSettings};

/// The shortest pause between two renewals of a token.
const MIN_RENEWAL: Duration = Duration::from_secs(5);

pub(crate) struct Transit {
    /// Base URL of the API, which ends with `/v1`.
    base: String,
    mount: String,
    key: String,
    key_id_prefix: String,
    headers: HeaderMap,
    renews: bool,
}

impl Transit {
    pub(crate) fn open(settings: &KmsSettings) -> Result<(Self, HttpClient), InvalidSettings> {
        let address = settings.required("address")?;
        let token = settings.secret("token")?;
        let key = path_part(settings.required("key_name")?, "key_name")?;
        let mount = settings.get("mount_path").unwrap_or("transit").trim_matches('/').to_owned();
        let mount = path_part(mount, "mount_path")?;
        let tls = tls_settings(settings);
        let Endpoint { http, url, mut headers } = orch_http_client::connect(&address, &tls, TIMEOUT)
            .map_err(|error| InvalidSettings(format!("cannot be used: {error}")))?;
        headers.insert("x-vault-token", header(&token, "token")?);
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        if let Some(namespace) = settings.get("namespace") {
            headers.insert("x-vault-namespace", header(&Secret::new(namespace.to_owned()), "namespace")?);
        }
        let transit = Self {
            base: format!("{}/v1", url.as_str().trim_end_matches('/')),
            mount,
            key,
            key_id_prefix: settings.get("key_id_prefix").unwrap_or_default().to_owned(),
            headers,
            renews: !settings.flag("disable_renewal"),
        };
        Ok((transit, HttpClient { http, redirects: Some(StandbyRedirects::new(tls, TIMEOUT)) }))
    }

    pub(crate) fn key(&self) -> String {
        format!("{}{}/{}", self.key_id_prefix, self.mount, self.key)
    }

    pub(crate) async fn encrypt(&self, client: &HttpClient, plain: &[u8]) -> Result<Vec<u8>, String> {
        let url = format!("{}/{}/encrypt/{}", self.base, self.mount, self.key);
        let response = self.post(client, &url, &json!({ "plaintext": STANDARD.encode(plain) })).await?;
        text(&response, "/data/ciphertext").map(String::into_bytes)
    }

    pub(crate) async fn decrypt(&self, client: &HttpClient, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        let url = format!("{}/{}/decrypt/{}", self.base, self.mount, self.key);
        let ciphertext = String::from_utf8_lossy(encrypted);
        let response = self.post(client, &url, &json!({ "ciphertext": ciphertext })).await?;
        STANDARD.decode(text(&response, "/data/plaintext")?).map_err(|error| error.to_string())
    }

    /// Renews the token at half of its TTL.
    pub(crate) async fn renew_token(&self, client: &HttpClient) -> Result<Option<Duration>, String> {
        if !self.renews {
            return Ok(None);
        }
        let response = match self.post(client, &format!("{}/auth/token/renew-self", self.base), &json!({})).await {
            // The token cannot be extended, or has no lease at all, like Vault's initial root token.
            Err(problem) if problem.contains("not renewable") || problem.contains("invalid lease ID") => {
                return Ok(None);
            }
            response => response?,
        };
        let lease = response.pointer("/auth/lease_duration").and_then(Value::as_u64).unwrap_or_default();
        let is_renewable = response.pointer("/auth/renewable").and_then(Value::as_bool).unwrap_or(false);
        Ok((is_renewable && lease > 0).then(|| Duration::from_secs(lease / 2).max(MIN_RENEWAL)))
    }

    async fn post(&self, client: &HttpClient, url: &str, body: &Value) -> Result<Value, String> {
        client.post(Call { url, headers: self.headers.clone(), body: body.to_string().into_bytes() }).await
    }
}

/// A name that is safe in the path of a URL.
fn path_part(name: String, key: &str) -> Result<String, InvalidSettings> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    let is_safe = !name.is_empty() && name.chars().all(is_plain) && !name.split('/').any(|part| part == "..");
    if is_safe { Ok(name) } else { Err(InvalidSettings(format!("has the invalid `{key}` {name:?}"))) }
}

fn header(value: &Secret<String>, key: &str) -> Result<HeaderValue, InvalidSettings> {
    let mut header = HeaderValue::from_str(value.reveal().trim())
        .map_err(|_| InvalidSettings(format!("has a `{key}` that is no line of text")))?;
    header.set_sensitive(true);
    Ok(header)
}

fn tls_settings(settings: &KmsSettings) -> TlsSettings {
    let path = |key: &str| settings.get(key).map(Into::into);
    TlsSettings {
        ca_file: path("tls_ca_cert"),
        ca_path: None,
        cert_file: path("tls_client_cert"),
        key_file: path("tls_client_key"),
        server_name: settings.get("tls_server_name").map(str::to_owned),
        skip_verify: settings.flag("tls_skip_verify"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fake, open, settings};
    use crate::{KmsKey, Provider};

    fn key(fake: &Fake) -> KmsKey {
        let keys = [("address", fake.url.as_str()), ("token", "t0ken"), ("key_name", "orch"), ("namespace", "ops")];
        open(Provider::Transit, &keys)
    }

    #[tokio::test]
    async fn encrypts_and_decrypts_as_openbao_does() {
        let fake = Fake::start([
            json!({ "data": { "ciphertext": "vault:v1:AAAA", "key_version": 1 } }),
            json!({ "data": { "plaintext": "c2VjcmV0" } }),
        ])
        .await;
        let key = key(&fake);
        assert_eq!(key.id(), "transit:transit/orch");
        assert_eq!(key.encrypt(b"secret").await.unwrap(), b"vault:v1:AAAA");
        assert_eq!(&key.decrypt(b"vault:v1:AAAA").await.unwrap()[..], b"secret");
        let [encrypt, decrypt] = &fake.requests()[..] else { panic!("two requests") };
        assert_eq!(
            (encrypt.path.as_str(), encrypt.json()),
            ("/v1/transit/encrypt/orch", json!({ "plaintext": "c2VjcmV0" }))
        );
        assert_eq!((encrypt.header("x-vault-token"), encrypt.header("x-vault-namespace")), ("t0ken", "ops"));
        let body = json!({ "ciphertext": "vault:v1:AAAA" });
        assert_eq!((decrypt.path.as_str(), decrypt.json()), ("/v1/transit/decrypt/orch", body));
    }

    #[tokio::test]
    async fn the_redirect_of_a_standby_is_followed() {
        let active = Fake::start([json!({ "data": { "ciphertext": "vault:v1:AAAA" } })]).await;
        assert_eq!(key(&active.standby().await).encrypt(b"secret").await.unwrap(), b"vault:v1:AAAA");
        let [request] = &active.requests()[..] else { panic!("one request") };
        assert_eq!((request.header("x-vault-token"), request.json()), ("t0ken", json!({ "plaintext": "c2VjcmV0" })));
    }

    #[tokio::test]
    async fn a_refusal_names_key_and_reason_but_no_secret() {
        let fake = Fake::start([]).await;
        let error = key(&fake).encrypt(b"secret").await.unwrap_err().to_string();
        assert_eq!(error, "transit:transit/orch: 127.0.0.1 answered with status 403: permission denied");
    }

    #[tokio::test]
    async fn a_token_is_renewed_at_half_of_its_life() {
        let renewed = json!({ "auth": { "lease_duration": 600, "renewable": true } });
        let fake = Fake::start([renewed, json!({ "auth": { "lease_duration": 0, "renewable": false } })]).await;
        let key = key(&fake);
        assert_eq!(key.renew_token().await.unwrap(), Some(Duration::from_secs(300)));
        assert_eq!(key.renew_token().await.unwrap(), None);
        assert_eq!(fake.requests()[0].path, "/v1/auth/token/renew-self");
    }

    #[test]
    fn settings_that_leave_the_path_of_the_key_are_refused() {
        let keys = [("address", "http://127.0.0.1:1"), ("token", "t"), ("key_name", "../../sys/seal")];
        let error = KmsKey::open(&settings(Provider::Transit, &keys)).unwrap_err().to_string();
        assert!(error.contains("invalid `key_name`"), "{error}");
    }

    #[tokio::test]
    async fn mount_path_prefix_and_disabled_renewal_apply() {
        let fake = Fake::start([json!({ "data": { "ciphertext": "vault:v1:AAAA" } })]).await;
        let usual = [("address", fake.url.as_str()), ("token", "t0ken"), ("key_name", "orch")];
        let rare = [("mount_path", "keys/"), ("key_id_prefix", "eu-"), ("disable_renewal", "true")];
        let key = open(Provider::Transit, &[usual, rare].concat());
        assert!(key.id().contains("eu-"), "{}", key.id());
        key.encrypt(b"secret").await.unwrap();
        assert_eq!(key.renew_token().await.unwrap(), None);
        let paths: Vec<_> = fake.requests().into_iter().map(|request| request.path).collect();
        assert_eq!(paths, ["/v1/keys/encrypt/orch"]);
    }

    #[test]
    fn each_key_for_the_tls_of_transit_sets_its_own_field() {
        let usual = [("address", "https://a"), ("token", "t"), ("key_name", "k"), ("tls_skip_verify", "true")];
        let tls = [("tls_ca_cert", "a"), ("tls_client_cert", "b"), ("tls_client_key", "c"), ("tls_server_name", "d")];
        let [ca_file, cert_file, key_file] = ["a", "b", "c"].map(|path| Some(path.into()));
        let server_name = Some("d".into());
        let expected = TlsSettings { ca_file, ca_path: None, cert_file, key_file, server_name, skip_verify: true };
        assert_eq!(tls_settings(&settings(Provider::Transit, &[usual, tls].concat())), expected);
    }
}
